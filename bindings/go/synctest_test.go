package ticketing_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	"github.com/ticketing-lock/ticketing/bindings/go/ticketingtest"
)

// loseLock waits for a loss on a derived context, whose channel and timer belong to the caller's bubble.
func loseLock(t *testing.T, broker *ticketing.Broker) {
	expect(t, broker.Hold(t.Context(), t.Name(), func(ctx context.Context, ticket *ticketing.Ticket) error {
		derived, cancel := context.WithCancel(ctx)
		defer cancel()
		expect(t, broker.Release(t.Name(), ticket.Token()), nil)
		expect(t, ticket.Renew(t.Context(), time.Minute), ticketing.ErrNotHeld)
		<-derived.Done()
		return derived.Err()
	}, longLease), ticketing.ErrLost)
}

func TestBubblesCanShareAClientFromOutside(t *testing.T) {
	t.Parallel()
	broker := must(ticketing.Connect(ticketingtest.Start(t).Address))
	t.Cleanup(func() { broker.Close() })
	for _, name := range []string{"first", "second", "third"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				lead := func(ctx context.Context, _ *ticketing.Ticket) error { time.Sleep(time.Hour); return ctx.Err() }
				expect(t, broker.Hold(t.Context(), name, lead, longLease), nil)
				loseLock(t, broker)

				elector := must(broker.Elector(name, "value", leadUntilStopped, longLease))
				expect(t, elector.Start(), nil)
				synctest.Wait()
				if !elector.IsLeader() {
					t.Error("the bubble is idle before the election")
				}
				expect(t, elector.Stop(t.Context()), nil)
			})
			expect(t, must(broker.Acquire(t.Context(), name, longLease)).Release(), nil)
		})
	}
}

// Not parallel, so that the bubble has the first and the last client of the process.
func TestClientsCanBeCreatedInBubbles(t *testing.T) {
	server := ticketingtest.Start(t)
	for range 2 {
		synctest.Test(t, func(t *testing.T) { loseLock(t, server.Connect(t)) })
	}

	// The log reader must not keep the bubble running for another client.
	opened := make(chan struct{})
	outside := make(chan *ticketing.Broker)
	go func() { <-opened; outside <- must(ticketing.Connect(server.Address)) }()
	var other *ticketing.Broker
	synctest.Test(t, func(t *testing.T) {
		server.Connect(t)
		close(opened)
		other = <-outside
	})
	expect(t, other.Close(), nil)
}
