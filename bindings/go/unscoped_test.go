package ticketing_test

import (
	"context"
	"errors"
	"runtime"
	"strconv"
	"testing"
	"time"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	"github.com/ticketing-lock/ticketing/bindings/go/ticketingtest"
)

// collectUntilFree runs the garbage collector until the key has no holder.
func collectUntilFree(t *testing.T, broker *ticketing.Broker, key string) {
	t.Helper()
	eventually(t, key+" is free", func() bool {
		runtime.GC()
		time.Sleep(100 * time.Millisecond)
		return must(broker.Status(t.Context(), key)).Holders == 0
	})
}

func TestUnscopedHoldOutlastsItsContextAndItsReferences(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t, ticketing.WithDrainTimeout(0))
	ctx, cancel := context.WithCancel(t.Context())
	hold, lease := ticketing.AsHold(), ticketing.Lease(3*time.Second)
	referenced := must(broker.Acquire(ctx, "referenced", hold, lease))
	must(broker.Acquire(ctx, "one", lease, hold))
	must(broker.Acquire(ctx, "stopped", hold, lease)).RequestStop()
	must(broker.TryAcquire(ctx, "share", hold, lease, ticketing.Shared()))
	must(broker.AcquireAll(ctx, []string{"a", "b"}, hold, lease))
	must(must(broker.Enqueue(ctx, "queued", hold, lease)).Wait())
	must(broker.Acquire(ctx, "limited", hold, lease, ticketing.Keep(3*time.Second)))
	cancel()

	collectUntilFree(t, broker, "limited")
	for _, key := range []string{"one", "stopped", "share", "a", "b", "queued"} {
		expect(t, errorOf(broker.TryAcquire(t.Context(), key, hold)), ticketing.ErrTimeout)
	}
	expect(t, referenced.Context().Err(), nil)
	expect(t, referenced.Release(), nil)
}

func TestUnscopedHoldIsReleasedOnce(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	keys := make([]string, 256)
	for i := range keys {
		keys[i] = strconv.Itoa(i)
	}
	tickets := must(broker.AcquireAll(t.Context(), keys, ticketing.AsHold()))
	expect(t, errorOf(tickets.Detach()), ticketing.ErrInvalidInput, "AsHold")
	expect(t, errors.Join(tickets.Enter(), tickets.Exit(), tickets.Context().Err()), nil)
	results := make(chan error)
	for range 2 {
		go func() { results <- tickets.Release() }()
	}
	a, b := <-results, <-results
	if both := errors.Join(a, b); a != nil && b != nil || !errors.Is(both, ticketing.ErrNotHeld) || errors.Is(both, ticketing.ErrLost) {
		t.Errorf("got %v and %v, want one success and no loss", a, b)
	}
	expect(t, context.Cause(tickets.Context()), context.Canceled)
}

func TestUnscopedHoldThatIsNeverReceivedLeavesNoLock(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	options := []ticketing.AcquireOption{ticketing.AsHold(), ticketing.HoldAtLeast(250 * time.Second)}
	expect(t, errorOf(broker.Acquire(&cancelledLate{Context: context.Background()}, "late", options...)), context.Canceled)
	collectUntilFree(t, broker, "late")

	ctx, cancel := context.WithCancel(t.Context())
	waiter := must(broker.Enqueue(ctx, "cancelled", options...))
	<-waiter.Done()
	cancel()
	collectUntilFree(t, broker, "cancelled")
	expect(t, errorOf(waiter.Wait()), context.Canceled)

	<-must(broker.Enqueue(t.Context(), "dropped", options...)).Done()
	collectUntilFree(t, broker, "dropped")
}

func TestLostUnscopedHoldIsCollected(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t, ticketing.WithDrainTimeout(3*time.Minute))
	ticket := must(broker.Acquire(t.Context(), "key", ticketing.AsHold()))
	expect(t, broker.Release("key", ticket.Token()), nil)
	expect(t, ticket.Renew(t.Context(), time.Minute), ticketing.ErrNotHeld)
	closed := make(chan error, 1)
	go func() { closed <- broker.Close() }()
	eventually(t, "the client has no running block", func() bool { runtime.GC(); return len(closed) > 0 })
}
