// Package ticketing is the client for Ticketing, a distributed lock service with FIFO queues, leases and
// fencing tokens.
//
// Create one [Broker] per process with [FromEnv], and run critical sections with [Broker.Hold]. All methods are safe
// for concurrent use. Every error is an [*Error], the error of a context, or one that the caller's function returned.
//
// To lock and unlock in separate functions, use [AsHold]. For a comparison of the calls, see
// https://github.com/ticketing-lock/ticketing/blob/main/docs/sdks/languages.md#choosing-a-call.
//
// With [testing/synctest], create the client outside the bubble. The fake clock then stands still only during a call,
// and leases always use real time. Inside the bubble, a signal arrives when you check the ticket's context or the clock
// advances. A client that is created inside stops the clock until it is closed, like any open network connection.
//
// The package links the Rust client statically through cgo. On Windows, each client occupies one more thread. For
// installation, see
// https://github.com/ticketing-lock/ticketing/blob/main/docs/sdks/go.md.
package ticketing

import (
	"context"
	"encoding/json"
	"sync"
	"time"

	"github.com/ticketing-lock/ticketing/bindings/go/internal/native"
)

// Broker is a client. It shares its connections among goroutines, reconnects, and follows leader changes.
// Create one with [FromEnv] or [Connect].
type Broker struct {
	handle native.Broker
	slots  *native.Slots
	close  sync.Once

	subscribers subscriberList
	isBubbled   bool // whether the reader runs in a testing/synctest bubble
}

// Connect creates a client for a comma-separated list of "host:port" addresses. List every node of a cluster.
// It returns immediately and connects in the background; see [Broker.WaitReady]. Call [Broker.Close] when done.
//
// It fails with [ErrInvalidInput], with [ErrTLS] for unusable certificates, or with [ErrClientCapacity].
// [ErrUnsupported] means that the program was linked with a native library of another version.
//
// TLS and name resolution run in the Rust client, not in crypto/tls or net. The C library's resolver reads the
// environment without a lock, so call [os.Setenv] only before you create a client.
func Connect(addresses string, options ...Option) (*Broker, error) {
	return open(&config{Addresses: addresses}, options)
}

// FromEnv is like [Connect], but reads the addresses, the secret, the TLS settings, the expected domain and the client
// name from TICKETING_SERVERS and the other TICKETING_ variables. It accepts only the options that have no variable:
// [WithDrainTimeout], [WithMaxPending] and [WithOnlyConfigured].
//
// A missing server list, or an empty or misspelled variable, is [ErrInvalidInput], whose message names the variable.
func FromEnv(options ...Option) (*Broker, error) {
	return open(&config{FromEnv: true}, options)
}

func open(base *config, options []Option) (*Broker, error) {
	if err := native.CheckVersion(); err != nil {
		return nil, &Error{Kind: ErrUnsupported, message: err.Error()}
	}
	config, err := base.apply(options)
	if err != nil {
		return nil, err
	}
	slots, err := native.OpenSlots(newChannel)
	if err == nil {
		if err = logs.retain(); err != nil {
			slots.Close()
		}
	}
	if err != nil {
		return nil, &Error{Kind: ErrClientCapacity, Transient: true, message: "cannot create a client: " + err.Error()}
	}
	handle, failure := native.Open(config)
	b := &Broker{handle: handle, slots: slots, isBubbled: inBubble()}
	if failure != nil {
		b.Close()
		return nil, newError(failure)
	}
	return b, nil
}

// isOpened reports whether b came from Connect.
func (b *Broker) isOpened() bool { return b != nil && b.slots != nil }

func errNotOpened() error { return invalid("the Broker is nil or zero: create it with Connect") }

// Close fails the pending calls, releases the locks of all tickets, and waits up to 5 s for confirmation.
//
// It never releases the lock of a running block; see [Broker.Hold] and [AsHold]. It cancels that context and
// waits for the block to end, for 5 s or [WithDrainTimeout], while auto-renewal continues. After that, the block gets a
// loss, and its lease is left to expire. The same applies to the function of an [Elector].
//
// Close is idempotent, and fails only for a nil or zero Broker.
//
// Close leaves no goroutine, socket or thread of the client behind. A process can also exit at any time without it.
// Its locks are then held until their leases expire.
func (b *Broker) Close() error {
	if !b.isOpened() {
		return errNotOpened()
	}
	b.close.Do(func() {
		b.handle.Free()
		b.slots.Close()
		flush(b.subscribers.get()...)
		logs.release()
	})
	return nil
}

// WaitReady waits up to timeout for a usable connection. It fails with [ErrNotConnected], or as soon as every
// connection has failed with [ErrAuth], [ErrTLS] or [ErrWrongDomain].
func (b *Broker) WaitReady(ctx context.Context, timeout time.Duration) error {
	_, err := b.run(ctx, &native.Request{Op: native.OpWaitReady, Duration: timeout})
	return err
}

// Release releases a lock by key and fencing token, whichever client acquired it. See [Ticket.Release].
func (b *Broker) Release(key string, token uint64) error {
	_, err := b.run(context.Background(), &native.Request{Op: native.OpReleaseToken, Key: key, Token: token})
	return err
}

// ConnectionStatus describes one connection.
type ConnectionStatus struct {
	Address   string `json:"address"`
	Open      bool   `json:"open"`        // whether a session is open
	Domain    string `json:"domain"`      // the server's fencing domain; empty if unknown
	Node      uint64 `json:"node,string"` // the server's node ID; 0 if unknown
	Leader    *bool  `json:"leads"`       // whether the server is the leader; nil if unknown
	Extension bool   `json:"extension"`   // whether protocol extension 1 is in use
	LastError string `json:"last_error"`  // why no session is open
}

// Connections returns the status of each connection, in address order. It returns nil after [Broker.Close].
func (b *Broker) Connections() []ConnectionStatus {
	var connections []ConnectionStatus
	if !b.isOpened() || json.Unmarshal(b.handle.Connections(), &connections) != nil {
		return nil
	}
	return connections
}
