package ticketing_test

import (
	"context"
	"io"
	"runtime"
	"testing"
	"time"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	"github.com/ticketing-lock/ticketing/bindings/go/ticketingtest"
)

func TestCancellationHidesNoLoss(t *testing.T) {
	t.Parallel()
	type held interface {
		LossContext() context.Context
		Renew(context.Context, time.Duration) error
	}
	broker := ticketingtest.Start(t).Connect(t)
	for _, form := range []string{"Hold", "HoldAll", "Campaign"} {
		for _, isWatched := range []bool{false, true} {
			ctx, cancel := context.WithCancel(t.Context())
			var ticket held
			drain := func(locks held, token uint64) error {
				ticket = locks
				cancel()
				if isWatched {
					loss := ticket.LossContext()
					expect(t, loss.Err(), nil)
					defer func() { <-loss.Done() }()
				}
				expect(t, broker.Release(form, token), nil)
				expect(t, ticket.Renew(t.Context(), time.Minute), ticketing.ErrNotHeld)
				return io.EOF
			}
			one := func(_ context.Context, ticket *ticketing.Ticket) error { return drain(ticket, ticket.Token()) }
			all := func(_ context.Context, tickets *ticketing.Tickets) error { return drain(tickets, tickets.Token(form)) }
			var err error
			switch form {
			case "Hold":
				err = broker.Hold(ctx, form, one, longLease)
			case "HoldAll":
				err = broker.HoldAll(ctx, []string{form}, all, longLease)
			case "Campaign":
				err = broker.Campaign(ctx, form, "value", one, longLease)
			}
			expect(t, err, io.EOF)
			expect(t, err, ticketing.ErrLost)
			expect(t, context.Cause(ticket.LossContext()), ticketing.ErrLost)
		}
	}
}

func TestStopAndReleaseAreNotLosses(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	watched, unwatched := must(broker.Acquire(t.Context(), "a", longLease)), must(broker.Acquire(t.Context(), "b", longLease))
	watched.RequestStop()
	expect(t, watched.Context().Err(), context.Canceled)
	expect(t, watched.LossContext().Err(), nil)
	for _, ticket := range []*ticketing.Ticket{watched, unwatched} {
		expect(t, ticket.Release(), nil)
		expect(t, context.Cause(ticket.LossContext()), context.Canceled)
	}
}

func TestFirstReadOfABlockContextShowsAnEarlierLoss(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	for _, readsInBlock := range []bool{true, false} {
		var saved context.Context
		expect(t, broker.Hold(context.Background(), "key", func(ctx context.Context, ticket *ticketing.Ticket) error {
			saved = ctx
			expect(t, broker.Release("key", ticket.Token()), nil)
			expect(t, ticket.Renew(t.Context(), time.Minute), ticketing.ErrNotHeld)
			if readsInBlock {
				expect(t, ctx.Err(), context.Canceled)
			}
			return nil
		}), ticketing.ErrLost)
		expect(t, context.Cause(saved), ticketing.ErrLost)
	}
}

func TestFailureAndEndOfTermSignalAGoroutineInItsOwnBlock(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t, ticketing.WithDrainTimeout(0))
	for name, exit := range map[string]func() error{
		"error":  func() error { return io.EOF },
		"panic":  func() error { panic(io.EOF) },
		"Goexit": func() error { runtime.Goexit(); return nil },
		"term":   func() error { return nil },
	} {
		tickets := make(chan *ticketing.Ticket, 1)
		work := func(_ context.Context, ticket *ticketing.Ticket) error {
			if ticket.Enter() == nil {
				tickets <- ticket
			}
			return exit()
		}
		if name == "term" {
			expect(t, must(broker.Elector(name, "value", work, longLease)).Start(), nil)
		} else {
			go func() {
				defer func() { _ = recover() }()
				_ = broker.Hold(context.Background(), name, work, longLease)
			}()
		}
		ticket := <-tickets
		eventually(t, name+" signals the goroutine", func() bool { return ticket.Context().Err() != nil })
		expect(t, errorOf(broker.TryAcquire(t.Context(), name, longLease)), ticketing.ErrTimeout)
	}
}

func TestLossStaysTheCauseAfterACancellation(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	parent, cancel := context.WithCancel(t.Context())
	defer cancel()
	expect(t, broker.Hold(parent, "key", func(ctx context.Context, ticket *ticketing.Ticket) error {
		expect(t, broker.Release("key", ticket.Token()), nil)
		expect(t, ticket.Renew(t.Context(), time.Minute), ticketing.ErrNotHeld)
		// Results arrive in order, so the loss is delivered within this round trip.
		expect(t, must(broker.Acquire(t.Context(), "other", longLease)).Release(), nil)
		cancel()
		expect(t, context.Cause(ctx), ticketing.ErrLost)
		return nil
	}), ticketing.ErrLost)
}
