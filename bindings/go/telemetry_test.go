package ticketing_test

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	"github.com/ticketing-lock/ticketing/bindings/go/ticketingtest"
)

func TestEveryAcquireEventHasTheCallersContext(t *testing.T) {
	t.Parallel()
	type caller struct{}
	broker := ticketingtest.Start(t).Connect(t)
	ctx, events := context.WithValue(t.Context(), caller{}, true), make(chan ticketing.Event, 16)
	must(broker.Subscribe(func(ctx context.Context, event ticketing.Event) {
		if event.Kind == ticketing.EventAcquire {
			if ctx.Value(caller{}) == nil || ctx.Err() != nil {
				event.Mode += " without its context"
			}
			events <- event
		}
	}))
	expectEvent := func(mode, outcome string, keys ...string) {
		t.Helper()
		if event := <-events; event.Mode != mode || event.Outcome != outcome || !slices.Equal(event.Keys, keys) {
			t.Fatalf("got %+v, want %s, %s, %v", event, mode, outcome, keys)
		}
	}

	grant := must(must(broker.Acquire(ctx, "a", longLease)).Detach())
	expectEvent("exclusive", "acquired", "a")
	defer must(broker.Adopt(ctx, grant, 250*time.Second)).Release()
	expectEvent("adopted", "acquired", "a")
	defer must(broker.AcquireAll(ctx, []string{"c", "b"}, longLease)).Release()
	expectEvent("multi", "acquired", "b", "c")

	waiting, cancel := context.WithCancel(ctx)
	waiter := must(broker.Enqueue(waiting, "a", ticketing.Shared(), longWait, longLease))
	eventually(t, "the acquire is queued", func() bool { return must(waiter.Position(ctx)).Place == 1 })
	cancel()
	expectEvent("shared", "cancelled", "a")

	lead := func(context.Context, *ticketing.Ticket) error { return nil }
	expect(t, broker.Campaign(ctx, "leader", "host", lead), nil)
	expectEvent("election", "acquired", "leader")
}

func TestFaultySubscribersAffectNoLock(t *testing.T) {
	logs, broker := captureLogs(t), ticketingtest.Start(t).Connect(t)
	var releases atomic.Int32
	must(broker.Subscribe(func(context.Context, ticketing.Event) { <-t.Context().Done() }))
	stop := must(broker.Subscribe(func(_ context.Context, event ticketing.Event) {
		if event.Kind == ticketing.EventRelease {
			releases.Add(1)
		}
		panic("injected")
	}))
	for range 3 {
		expect(t, must(broker.Acquire(t.Context(), "key", longLease)).Release(), nil)
	}
	stop()
	expect(t, must(broker.Acquire(t.Context(), "key", longLease)).Release(), nil)
	expect(t, broker.Close(), nil)
	eventually(t, "the events are delivered", func() bool { return releases.Load() == 3 && logs.contains("injected") })

	_, err := broker.Subscribe(func(context.Context, ticketing.Event) {})
	expect(t, err, ticketing.ErrClosed)
	_, err = broker.Subscribe(nil)
	expect(t, err, ticketing.ErrInvalidInput, "nil")
}

func TestLossOfAHungBlockIsReportedBeforeItsExit(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	var isLost atomic.Bool
	must(broker.Subscribe(func(_ context.Context, event ticketing.Event) {
		if event.Kind == ticketing.EventLoss {
			isLost.Store(true)
		}
	}))
	expect(t, broker.Hold(context.Background(), "key", func(context.Context, *ticketing.Ticket) error {
		eventually(t, "the loss is reported", isLost.Load)
		return nil
	}, ticketing.Lease(3*time.Second), ticketing.Keep(0)), ticketing.ErrLost)
}
