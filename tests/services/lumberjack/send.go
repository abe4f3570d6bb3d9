package main

import (
	"crypto/tls"
	"fmt"
	"net"
	"time"

	client "github.com/elastic/go-lumber/client/v2"
)

const batchSize = 50

// Sends batches as Filebeat does: each one again until it is acknowledged. Every other connection compresses.
func send(address string, hasTLS bool) {
	dial := net.Dial
	if hasTLS {
		dial = func(network, address string) (net.Conn, error) {
			return tls.Dial(network, address, &tls.Config{InsecureSkipVerify: true})
		}
	}

	acknowledged, level := 0, 0
	fmt.Println("sending")
	for ; ; time.Sleep(20 * time.Millisecond) {
		sender, err := client.SyncDialWith(dial, address, client.CompressionLevel(level), client.Timeout(time.Minute))
		if err != nil {
			continue
		}
		for err == nil {
			if _, err = sender.Send(batch(acknowledged)); err == nil {
				acknowledged += batchSize
				fmt.Println(acknowledged)
			}
		}
		sender.Close()
		level = 3 - level
	}
}

func batch(first int) (events []any) {
	for number := first; number < first+batchSize; number++ {
		events = append(events, map[string]any{
			"@timestamp": "2026-01-27T16:47:00.123Z",
			"message":    fmt.Sprintf("WARNING tool_call: search <<n-%d>>", number),
			"log":        map[string]any{"offset": number, "file": map[string]any{"path": "/var/log/shop.log"}},
		})
	}
	return events
}
