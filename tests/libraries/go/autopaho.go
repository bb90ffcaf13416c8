// paho.golang with autopaho, for MQTT 5.  SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"fmt"
	"log"
	"net/url"

	"github.com/eclipse/paho.golang/autopaho"
	"github.com/eclipse/paho.golang/paho"
)

func runAutopaho(p program) {
	config := autopaho.ClientConfig{
		KeepAlive:                     keepAliveSec,
		CleanStartOnInitialConnection: p.role == "clean",
		OnConnectError:                func(err error) { log.Print("connect: ", err) },
		ClientID:                      p.clientID,
		OnClientError:                 func(err error) { log.Print("disconnected: ", err) },
	}
	for _, text := range p.urls {
		server, err := url.Parse(text)
		must(err)
		config.ServerUrls = append(config.ServerUrls, server)
	}
	if p.role != "clean" {
		config.SessionExpiryInterval = sessionExpirySec
	}
	if p.role != "publisher" {
		addSubscription(p, &config)
	}

	ctx := context.Background()
	connection, err := autopaho.NewConnection(ctx, config)
	must(err)
	must(connection.AwaitConnection(ctx))
	if p.role == "publisher" {
		p.publishForever(func(payload []byte) error {
			_, err := connection.Publish(ctx, &paho.Publish{Topic: p.topic, QoS: p.qos, Payload: payload})
			return err
		})
	}

	awaitEndOfInput()
	must(connection.Disconnect(ctx))
}

func addSubscription(p program, config *autopaho.ClientConfig) {
	router := paho.NewStandardRouter()
	router.RegisterHandler(p.topic, func(message *paho.Publish) { fmt.Println(string(message.Payload)) })
	config.OnPublishReceived = append(config.OnPublishReceived, func(received paho.PublishReceived) (bool, error) {
		router.Route(received.Packet.Packet())
		return true, nil
	})

	config.OnConnectionUp = func(connection *autopaho.ConnectionManager, _ *paho.Connack) {
		request := &paho.Subscribe{Subscriptions: []paho.SubscribeOptions{{Topic: p.topic, QoS: p.qos}}}
		if _, err := connection.Subscribe(context.Background(), request); err != nil {
			log.Print("subscribe: ", err)
		}
	}
}
