package main

import (
	"bufio"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"io"
	"log"
	"net"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
)

// A wire is a bare wire client: one pipelined connection, without renewal or failover. Each caller must have its own key.
type wire struct {
	conn            net.Conn
	owners, callers atomic.Int64

	mu      sync.Mutex
	output  []byte
	pending map[string]chan uint64
}

func connectWire(address string, _ int) client {
	conn, err := net.Dial("tcp", address)
	check(err)
	input := bufio.NewReader(conn)
	greeting, err := input.ReadString('\n')
	check(err)
	digest := sha256.Sum256([]byte(strings.Fields(greeting)[1]))
	_, err = io.WriteString(conn, base64.RawURLEncoding.EncodeToString(digest[:])+"\n")
	check(err)
	w := &wire{conn: conn, pending: map[string]chan uint64{}}
	go w.read(input)
	return client{"protocol 1", w.hold}
}

func (w *wire) hold(key string, work func()) {
	w.callers.Add(1)
	defer w.callers.Add(-1)
	response := make(chan uint64, 1)
	// No wait, and a lease of 60 s.
	w.send("A\x00\x3c", uint64(w.owners.Add(1)), key, response)
	token := <-response
	work()
	w.send("R", token, key, response)
	<-response
}

// The first caller of a batch lets the other runnable callers add their requests, and then writes them all.
func (w *wire) send(prefix string, id uint64, key string, response chan uint64) {
	w.mu.Lock()
	isFirst := len(w.output) == 0
	w.output = append(append(binary.BigEndian.AppendUint64(append(w.output, prefix...), id), key...), '\n')
	w.pending[key] = response
	w.mu.Unlock()
	if !isFirst {
		return
	}
	if w.callers.Load() > 1 {
		runtime.Gosched()
	}
	w.mu.Lock()
	batch := w.output
	w.output = nil
	w.mu.Unlock()
	_, err := w.conn.Write(batch)
	check(err)
}

func (w *wire) read(input *bufio.Reader) {
	var header [16]byte
	for {
		op, err := input.ReadByte()
		check(err)
		switch op {
		case '\n':
			continue
		case 'L':
			_, err = input.ReadSlice('\n')
			check(err)
			continue
		case 'A':
			_, err = io.ReadFull(input, header[:])
		case 'R':
			_, err = io.ReadFull(input, header[:8])
		default:
			log.Fatalf("unexpected response: %c", op)
		}
		check(err)
		line, err := input.ReadSlice('\n')
		check(err)
		w.mu.Lock()
		response := w.pending[string(line[:len(line)-1])]
		w.mu.Unlock()
		response <- binary.BigEndian.Uint64(header[:])
	}
}
