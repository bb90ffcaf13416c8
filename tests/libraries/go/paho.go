// paho.mqtt.golang, for MQTT 3.  SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"log"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
)

const disconnectTimeoutMsec = 1000

func runPaho(p program) {
	options := mqtt.NewClientOptions().
		SetClientID(p.clientID).
		SetCleanSession(p.role == "clean").
		SetKeepAlive(keepAliveSec * time.Second).
		SetMaxReconnectInterval(reconnectDelayMax).
		SetConnectionLostHandler(func(_ mqtt.Client, err error) { log.Print("disconnected: ", err) })
	for _, url := range p.urls {
		options.AddBroker(url)
	}

	handler := func(_ mqtt.Client, message mqtt.Message) { fmt.Println(string(message.Payload())) }
	if p.role == "worker" {
		options.SetDefaultPublishHandler(handler)
	}
	if p.role != "publisher" {
		options.SetOnConnectHandler(func(client mqtt.Client) {
			if err := await(client.Subscribe(p.topic, p.qos, handler)); err != nil {
				log.Print("subscribe: ", err)
			}
		})
	}

	client := mqtt.NewClient(options)
	must(await(client.Connect()))
	if p.role == "publisher" {
		p.publishForever(func(payload []byte) error { return await(client.Publish(p.topic, p.qos, false, payload)) })
	}

	awaitEndOfInput()
	client.Disconnect(disconnectTimeoutMsec)
}

func await(token mqtt.Token) error {
	token.Wait()
	return token.Error()
}
