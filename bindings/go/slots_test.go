package ticketing_test

import (
	"context"
	"reflect"
	"runtime"
	"testing"
	"time"
	"weak"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	"github.com/ticketing-lock/ticketing/bindings/go/ticketingtest"
)

// A client with one caller reuses the same two slots, so every old ticket shares its slot with a later one.
func TestEndedBlockNeverAffectsTheNextCallerOfItsSlot(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	var ended []*ticketing.Ticket
	var waiters []*ticketing.Waiter
	cancelEnded := func() {}
	for range 6 {
		ctx, cancel := context.WithCancel(t.Context())
		expect(t, broker.Hold(ctx, "key", func(ctx context.Context, ticket *ticketing.Ticket) error {
			cancelEnded()
			for _, old := range ended {
				old.RequestStop()
				expect(t, old.Enter(), ticketing.ErrNotHeld)
				expect(t, old.Keep(time.Second), ticketing.ErrNotHeld)
				expect(t, old.Renew(ctx, time.Minute), ticketing.ErrNotHeld)
				expect(t, old.Release(), ticketing.ErrNotHeld)
				expect(t, old.Exit(), nil)
				expect(t, context.Cause(old.LossContext()), context.Canceled)
				if old.Remaining() != 0 || old.Grant().Token == ticket.Token() {
					t.Error("an ended ticket reports the lock of its successor")
				}
			}
			for _, old := range waiters {
				if position := must(old.Position(ctx)); position != (ticketing.Position{}) {
					t.Errorf("an ended waiter reports the position %v", position)
				}
			}
			runtime.GC()
			_, err := broker.TryAcquire(ctx, "key", longLease)
			expect(t, err, ticketing.ErrTimeout)
			// This stop request is still in flight when the next block starts.
			defer ticket.RequestStop()
			ended = append(ended, ticket)
			return ctx.Err()
		}, longLease), nil)
		waiter := must(broker.Enqueue(ctx, "other", ticketing.AsHold()))
		expect(t, must(waiter.Wait()).Exit(), nil)
		waiters, cancelEnded = append(waiters, waiter), cancel
	}
	cancelEnded()
}

func TestEndedTicketIsCollectedAlthoughItsContextIsReadLater(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	// A detached ticket keeps its slot until it is collected.
	ticket := must(broker.Acquire(t.Context(), "key", longLease))
	must(ticket.Detach())
	expect(t, ticket.Context().Err(), context.Canceled)
	state := weak.Make((*byte)(reflect.ValueOf(ticket.Context()).UnsafePointer()))
	eventually(t, "the ticket is collected", func() bool { runtime.GC(); return state.Value() == nil })
}

func TestUnscopedHoldReportsAnUnreadLossAsItsCause(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t, ticketing.WithDrainTimeout(0))
	ticket := must(broker.Acquire(t.Context(), "key", ticketing.AsHold()))
	expect(t, broker.Close(), nil)
	expect(t, ticket.Exit(), ticketing.ErrLost)
	expect(t, context.Cause(ticket.Context()), ticketing.ErrLost)
}
