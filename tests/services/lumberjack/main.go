// A Beats protocol receiver on Elastic's go-lumber. It prints its address, then each event before acknowledging it.
// With -send, it is a client instead.
package main

import (
	"crypto/tls"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"time"

	server "github.com/elastic/go-lumber/server/v2"
)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func main() {
	certificates := flag.String("tls", "", "use TLS with server.pem of this directory, and require a client certificate")
	delay := flag.Duration("delay", 0, "send keepalives for this time before each ack")
	address := flag.String("send", "", "send numbered events to this address, and print how many are acknowledged")
	flag.Parse()
	if *address != "" {
		send(*address, *certificates != "")
		return
	}
	log.SetOutput(io.Discard)

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(err)
	if *certificates != "" {
		pair, err := tls.LoadX509KeyPair(*certificates+"/server.pem", *certificates+"/server-key.pem")
		check(err)
		config := tls.Config{Certificates: []tls.Certificate{pair}, ClientAuth: tls.RequireAnyClientCert}
		listener = tls.NewListener(listener, &config)
	}
	receiver, err := server.NewWithListener(listener, server.Keepalive(5*time.Millisecond))
	check(err)
	fmt.Println(listener.Addr())

	out := json.NewEncoder(os.Stdout)
	for batch := range receiver.ReceiveChan() {
		for _, event := range batch.Events {
			check(out.Encode(event))
		}
		time.Sleep(*delay)
		batch.ACK()
	}
}
