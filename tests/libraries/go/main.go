// The arguments and the output of the programs in Go.  SPDX-License-Identifier: Apache-2.0
package main

import (
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"strings"
	"time"
)

const (
	keepAliveSec      = 10
	sessionExpirySec  = 3600
	reconnectDelayMax = 8 * time.Second
	publishInterval   = 500 * time.Millisecond
)

type program struct {
	role     string
	qos      byte
	clientID string
	topic    string
	urls     []string
}

func main() {
	qos, err := strconv.ParseUint(os.Args[3], 10, 8)
	must(err)
	p := program{role: os.Args[1], qos: byte(qos), clientID: os.Args[4], topic: os.Args[5], urls: strings.Split(os.Args[6], ",")}

	if version := os.Args[2]; version == "5" {
		runAutopaho(p)
	} else {
		runPaho(p)
	}
}

func (p program) publishForever(publish func(payload []byte) error) {
	for number := 0; ; number++ {
		payload := fmt.Sprintf("%s %d", p.clientID, number)
		if err := publish([]byte(payload)); err != nil {
			log.Printf("publish %d: %v", number, err)
		} else {
			fmt.Println(payload)
		}
		time.Sleep(publishInterval)
	}
}

func awaitEndOfInput() {
	_, err := io.ReadAll(os.Stdin)
	must(err)
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
