package ticketing

import (
	"context"
	"errors"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/ticketing-lock/ticketing/bindings/go/internal/native"
)

// stallReader blocks the client's reader until the test ends, as busy goroutines do for seconds.
func stallReader(t *testing.T, b *Broker) {
	ticket, err := b.Acquire(t.Context(), t.Name()+"/stall", Lease(250*time.Second))
	if err != nil {
		t.Fatal(err)
	}
	stalled := make(chan struct{})
	ticket.holding.ticket.Listen(listenerFunc(sync.OnceFunc(func() { close(stalled); <-t.Context().Done() })))
	ticket.holding.ticket.Subscribe()
	ticket.holding.ticket.RequestStop()
	<-stalled
}

type listenerFunc func()

func (f listenerFunc) Signal() { f() }

func TestEveryContextReportsALossWithoutTheReader(t *testing.T) {
	t.Parallel()
	// Each function gets a ticket that expires, and returns a context of it.
	for name, contextOf := range map[string]func(*testing.T, *holding) context.Context{
		"Context":     func(_ *testing.T, h *holding) context.Context { return h.Context() },
		"LossContext": func(_ *testing.T, h *holding) context.Context { h.RequestStop(); return h.LossContext() },
		"nested block": func(t *testing.T, h *holding) context.Context {
			request := &native.Request{Op: native.OpAcquire, Key: t.Name() + "/inner"}
			inner, err := h.broker.acquire(t.Context(), h.Context(), request, []AcquireOption{Lease(250 * time.Second)})
			if err != nil {
				t.Fatal(err)
			}
			return inner.Context()
		},
	} {
		for _, check := range []string{"direct", "derived"} {
			t.Run(name+"/"+check, func(t *testing.T) {
				t.Parallel()
				broker, err := Connect(os.Getenv("TICKETING_SERVERS"))
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { broker.Close() })
				ticket, err := broker.Acquire(t.Context(), t.Name(), Lease(3*time.Second))
				if err != nil {
					t.Fatal(err)
				}
				ctx := contextOf(t, ticket.holding)
				derived, cancel := context.WithTimeout(ctx, time.Minute)
				defer cancel()
				stallReader(t, broker)
				if check == "derived" {
					<-derived.Done()
				} else {
					// A check must not need the timer either, which can be late after a pause.
					for ticket.Remaining() > 0 {
						if timer := ticket.holding.timer.Load(); timer != nil {
							timer.Stop()
						}
						time.Sleep(minPollDelay)
					}
					_ = ctx.Err()
				}
				if cause := context.Cause(derived); !errors.Is(cause, ErrLost) {
					t.Errorf("got the cause %v, want a loss", cause)
				}
			})
		}
	}
}
