package ticketing_test

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	"github.com/ticketing-lock/ticketing/bindings/go/ticketingtest"
)

func TestEveryBlockReportsALossHoweverWorkEnds(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	type work = func(context.Context, *ticketing.Ticket) error
	for form, block := range map[string]func(string, work) error{
		"Hold":     func(key string, work work) error { return broker.Hold(t.Context(), key, work, longLease) },
		"Campaign": func(key string, work work) error { return broker.Campaign(t.Context(), key, "value", work, longLease) },
		"Enter": func(key string, work work) error {
			ticket := must(broker.Acquire(t.Context(), key, longLease))
			return errors.Join(ticket.Enter(), work(ticket.Context(), ticket), ticket.Exit())
		},
	} {
		t.Run(form, func(t *testing.T) { testLossIsReported(t, broker, form == "Hold", block) })
	}
}

func testLossIsReported(t *testing.T, broker *ticketing.Broker, isHold bool, block func(string, func(context.Context, *ticketing.Ticket) error) error) {
	for name, c := range map[string]struct {
		end         func(context.Context, *ticketing.Ticket) error
		own         error
		needsSignal bool // the server is not contacted at the end
	}{
		"nil":     {end: func(context.Context, *ticketing.Ticket) error { return nil }},
		"error":   {end: func(context.Context, *ticketing.Ticket) error { return io.EOF }, own: io.EOF},
		"release": {end: func(_ context.Context, ticket *ticketing.Ticket) error { _ = ticket.Release(); return nil }},
		"stop":    {end: func(_ context.Context, ticket *ticketing.Ticket) error { ticket.RequestStop(); return nil }},
		"context": {func(ctx context.Context, _ *ticketing.Ticket) error { return ctx.Err() }, context.Canceled, true},
		"detach":  {func(_ context.Context, ticket *ticketing.Ticket) error { _, _ = ticket.Detach(); return nil }, nil, !isHold},
		"nested":  {func(context.Context, *ticketing.Ticket) error { return nil }, nil, !isHold},
		"nested-release": {end: func(_ context.Context, ticket *ticketing.Ticket) error {
			_, _ = ticket.Release(), ticket.Exit()
			return nil
		}},
	} {
		for _, isSignalled := range slices.Compact([]bool{true, c.needsSignal}) {
			err := block(name, func(ctx context.Context, ticket *ticketing.Ticket) error {
				if strings.HasPrefix(name, "nested") {
					expect(t, ticket.Enter(), nil)
					t.Cleanup(func() { _ = ticket.Exit() })
				}
				expect(t, broker.Release(name, ticket.Token()), nil)
				if isSignalled {
					expect(t, ticket.Renew(t.Context(), time.Minute), ticketing.ErrNotHeld)
				}
				return c.end(ctx, ticket)
			})
			if !errors.Is(err, ticketing.ErrNotHeld) || !errors.Is(err, ticketing.ErrLost) || c.own != nil && !errors.Is(err, c.own) {
				t.Errorf("%s, signalled %v: got %v", name, isSignalled, err)
			}
		}
	}
}

func TestNestedHoldReportsTheLockThatWasLost(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	for _, lost := range []string{"outer", "inner"} {
		for _, end := range []func(context.Context) error{context.Context.Err, context.Cause} {
			var signal *ticketing.Error
			var innerErr error
			outerErr := broker.Hold(t.Context(), "outer", func(ctx context.Context, outer *ticketing.Ticket) error {
				innerErr = broker.Hold(ctx, "inner", func(ctx context.Context, ticket *ticketing.Ticket) error {
					if lost == "outer" {
						ticket = outer
					}
					expect(t, broker.Release(lost, ticket.Token()), nil)
					expect(t, ticket.Renew(t.Context(), time.Minute), ticketing.ErrNotHeld)
					<-ctx.Done()
					signal, _ = errors.AsType[*ticketing.Error](context.Cause(ctx))
					return end(ctx)
				}, longLease)
				return innerErr
			}, longLease)
			for _, err := range []error{innerErr, outerErr} {
				got, ok := errors.AsType[*ticketing.Error](err)
				if !ok || got.Kind != ticketing.ErrNotHeld || got.Key != lost || got.LossReason != signal.LossReason {
					t.Errorf("%s lost: got %v; want %v", lost, err, signal)
				}
			}
		}
	}
}

func TestHoldWithoutALossReturnsTheResultOfWork(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	expect(t, broker.WaitReady(t.Context(), time.Minute), nil)
	for _, own := range []error{nil, io.EOF, ticketing.ErrTimeout} {
		for _, releases := range []bool{false, true} {
			ran, err := broker.TryHold(t.Context(), "key", func(_ context.Context, ticket *ticketing.Ticket) error {
				expect(t, ticket.Exit(), ticketing.ErrInvalidInput)
				expect(t, errorOf(ticket.Detach()), ticketing.ErrInvalidInput, "cannot detach")
				expect(t, ticket.Context().Err(), nil)
				if releases {
					expect(t, ticket.Release(), nil)
					expect(t, ticket.Release(), ticketing.ErrNotHeld)
				}
				return own
			}, longLease)
			if !ran || err != own {
				t.Errorf("got %v, %v; want true, %v", ran, err, own)
			}
		}
	}
}

func TestHoldThatACloseCancelsIsNotHeld(t *testing.T) {
	t.Parallel()
	for _, releases := range []bool{false, true} {
		broker := ticketingtest.Start(t).Connect(t, ticketing.WithDrainTimeout(time.Hour))
		err := broker.Hold(t.Context(), "key", func(ctx context.Context, ticket *ticketing.Ticket) error {
			go broker.Close()
			<-ctx.Done()
			if releases {
				expect(t, ticket.Release(), nil)
			}
			return ctx.Err()
		}, longLease)
		expect(t, err, ticketing.ErrNotHeld)
		expectLoss(t, err, ticketing.LossClosed)
	}
}

func TestHoldThatDoesNotStartLeavesNoLock(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	never := func(context.Context, *ticketing.Ticket) error { panic("the work must not run") }
	for _, option := range []ticketing.AcquireOption{ticketing.Keep(-1), nil} {
		expect(t, broker.Hold(t.Context(), "key", never, option, longLease), ticketing.ErrInvalidInput)
	}
	expect(t, broker.Hold(t.Context(), "key", nil), ticketing.ErrInvalidInput)
	// The library has entered the block of a grant that overtakes a cancellation.
	expect(t, broker.Hold(&cancelledLate{Context: context.Background()}, "key", never, longLease), context.Canceled)
	expect(t, must(broker.Acquire(t.Context(), "key", longLease)).Release(), nil)
}

// cancelledLate passes the check before a request, and then reports a cancellation without closing its channel.
type cancelledLate struct {
	context.Context
	wasChecked bool
}

func (c *cancelledLate) Err() error {
	if c.wasChecked {
		return context.Canceled
	}
	c.wasChecked = true
	return nil
}

func TestFromEnv(t *testing.T) {
	broker := must(ticketing.FromEnv(ticketing.WithMaxPending(1), ticketing.WithOnlyConfigured()))
	defer broker.Close()
	expect(t, broker.WaitReady(t.Context(), time.Minute), nil)
	expect(t, errorOf(ticketing.FromEnv(ticketing.WithDrainTimeout(-1))), ticketing.ErrInvalidInput, "WithDrainTimeout")
	expect(t, errorOf(ticketing.FromEnv(ticketing.WithTLS(ticketing.TLSConfig{}))), ticketing.ErrInvalidInput, "TLS")
}
