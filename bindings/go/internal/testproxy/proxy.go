// Package testproxy injects a network fault for the tests of the adapters.
package testproxy

import (
	"bytes"
	"net"
	"sync/atomic"
	"testing"

	"github.com/ticketing-lock/ticketing/bindings/go/ticketingtest"
)

// DropResponse returns a proxy for server. After the first request for key, it closes that connection instead of
// forwarding the response.
func DropResponse(t *testing.T, server *ticketingtest.Server, key string) *ticketingtest.Server {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	var victim atomic.Value
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			upstream, err := net.Dial("tcp", server.Address)
			if err != nil {
				client.Close()
				return
			}
			go forward(upstream, client, func([]byte) bool { return victim.Load() != client })
			go forward(client, upstream, func(data []byte) bool {
				if bytes.Contains(data, []byte(key)) {
					victim.CompareAndSwap(nil, client)
				}
				return true
			})
		}
	}()
	return &ticketingtest.Server{Address: listener.Addr().String()}
}

func forward(from, to net.Conn, allow func([]byte) bool) {
	defer to.Close()
	for buffer := make([]byte, 4096); ; {
		n, err := from.Read(buffer)
		if err != nil || !allow(buffer[:n]) {
			return
		}
		if _, err := to.Write(buffer[:n]); err != nil {
			return
		}
	}
}
