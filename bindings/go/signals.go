package ticketing

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/ticketing-lock/ticketing/bindings/go/internal/native"
)

// lossSignal is the state of [Ticket.LossContext].
type lossSignal struct {
	ctx    context.Context
	cancel context.CancelCauseFunc
	watch  sync.Once
}

// ticketContext is the context of a ticket. Done and Err read the clock, because the monitor's result is late in a
// paused or busy process.
type ticketContext holding

func (c *ticketContext) Deadline() (time.Time, bool) { return c.ctx.Deadline() }
func (c *ticketContext) Done() <-chan struct{}       { return c.current().Done() }
func (c *ticketContext) Err() error                  { return c.current().Err() }
func (c *ticketContext) Value(key any) any           { return c.ctx.Value(key) }

func (c *ticketContext) current() context.Context {
	if c.ctx.Err() == nil {
		(*holding)(c).pollSignals()
	}
	return c.ctx
}

// String keeps a formatter from reading fields that other goroutines write.
func (c *ticketContext) String() string { return fmt.Sprint(c.ctx) }

func (h *holding) Context() context.Context {
	if h == nil {
		return nilTicketContext()
	}
	// Monitoring costs a request, which a ticket outside a block rarely needs.
	h.watch.Do(func() {
		if err := h.monitor(&native.Request{Op: native.OpWaitLost}); err != nil {
			h.pollLoss()
			h.cancel(err)
		}
		// The monitor reports an earlier signal only asynchronously.
		h.pollSignals()
	})
	return (*ticketContext)(h)
}

func (h *holding) LossContext() context.Context {
	if h == nil {
		return nilTicketContext()
	}
	s := h.lossSignal()
	s.watch.Do(func() {
		// This fails only after a release or a close, which end and pollLoss report.
		_ = h.monitor(&native.Request{Op: native.OpWaitLossOnly})
	})
	h.pollLoss()
	return s.ctx
}

func (h *holding) RequestStop() {
	if h == nil {
		return
	}
	if h.hasWork {
		// An earlier signal stays the cause.
		h.pollSignals()
	}
	h.cancel(nil)
}

// monitor submits a request that completes with the loss or the release. Until then, the queue keeps h reachable.
func (h *holding) monitor(request *native.Request) error {
	request.Ticket = h.handle
	_, failure := h.broker.queue.Submit(request, func(result native.Result) {
		if result.Failure != nil {
			// First, so that code that wakes on h.ctx cannot mistake a loss for a stop request.
			h.pollLoss()
			h.cancel(newError(result.Failure))
		}
	})
	if failure != nil {
		return rejection(request, failure)
	}
	return nil
}

// pollSignals is like pollLoss, but also reports a stop request to the work of a block.
func (h *holding) pollSignals() {
	if !h.hasWork {
		h.pollLoss()
		return
	}
	request := native.Request{Op: native.OpIsLost, Ticket: h.handle}
	if failure := request.Execute().Failure; failure != nil && failure.Status == statusLost {
		h.pollLoss()
		h.cancel(newError(failure))
	}
}

// pollLoss cancels both contexts if the lock is lost. It reads the clock, so it is correct after a process pause.
func (h *holding) pollLoss() {
	request := native.Request{Op: native.OpLossOnly, Ticket: h.handle}
	if failure := request.Execute().Failure; failure != nil && failure.Status == statusLost {
		err := newError(failure)
		h.lossSignal().cancel(err)
		h.cancel(err)
	}
}

func (h *holding) lossSignal() *lossSignal {
	if h.loss.Load() == nil {
		s := new(lossSignal)
		s.ctx, s.cancel = context.WithCancelCause(context.WithoutCancel(h.parent))
		h.loss.CompareAndSwap(nil, s)
	}
	s := h.loss.Load()
	if h.ended.Load() {
		s.cancel(nil)
	}
	return s
}

func nilTicketContext() context.Context {
	ctx, cancel := context.WithCancelCause(context.Background())
	cancel(errNilTicket())
	return ctx
}
