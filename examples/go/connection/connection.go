// SPDX-License-Identifier: Apache-2.0

// Package connection configures a client that tries all nodes of the cluster.
package connection

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log"
	"net"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/eclipse/paho.golang/autopaho"
	"github.com/eclipse/paho.golang/packets"
	"github.com/eclipse/paho.golang/paho"
)

// Config reads the settings from the environment, and ends the program if one is missing.
func Config() autopaho.ClientConfig {
	return autopaho.ClientConfig{
		ServerUrls:            nodes(),
		TlsCfg:                &tls.Config{RootCAs: authorities()},
		ConnectUsername:       setting("MQTT_USER"),
		ConnectPassword:       []byte(setting("MQTT_PASSWORD")),
		KeepAlive:             10,
		SessionExpiryInterval: 24 * 3600,
		ConnectTimeout:        5 * time.Second,
		ReconnectBackoff:      autopaho.NewExponentialBackoff(time.Second, 8*time.Second, 2*time.Second, 2),
		OnConnectError:        onConnectError,
		ClientID:              setting("MQTT_CLIENT_ID"),
		OnClientError:         func(err error) { log.Print("disconnected: ", err) },
		OnServerDisconnect:    onServerDisconnect,
	}
}

func onServerDisconnect(d *paho.Disconnect) {
	if d.ReasonCode == packets.DisconnectSessionTakenOver {
		log.Fatal("another program has the same MQTT_CLIENT_ID")
	}
	log.Print("disconnected: ", d.Packet().Reason())
}

func onConnectError(err error) {
	log.Print(err)

	var refusal *autopaho.ConnackError
	if !errors.As(err, &refusal) {
		return
	}
	switch refusal.ReasonCode {
	case packets.ConnackBadUsernameOrPassword, packets.ConnackNotAuthorized:
		log.Fatal("the cluster refuses the user name or password")
	}
}

func nodes() []*url.URL {
	var urls []*url.URL
	for node := range strings.SplitSeq(setting("MQTT_HOSTS"), ",") {
		address := &url.URL{Scheme: "tls", Host: strings.TrimSpace(node)}
		if address.Port() == "" {
			address.Host = net.JoinHostPort(address.Hostname(), "8883")
		}
		urls = append(urls, address)
	}
	return urls
}

// authorities returns nil for those of the system.
func authorities() *x509.CertPool {
	path := os.Getenv("MQTT_CA_FILE")
	if path == "" {
		return nil
	}

	pem, err := os.ReadFile(path)
	if err != nil {
		log.Fatal(err)
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(pem) {
		log.Fatalf("%s has no certificate", path)
	}
	return pool
}

func setting(name string) string {
	value := os.Getenv(name)
	if value == "" {
		log.Fatalf("%s is not set", name)
	}
	return value
}
