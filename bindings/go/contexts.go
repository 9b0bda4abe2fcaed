package ticketing

import (
	"context"
	"fmt"
	"time"
)

const (
	// firstPollDelay is shorter than the notice of any loss, and longer than most blocks.
	firstPollDelay = 100 * time.Millisecond
	minPollDelay   = 10 * time.Millisecond
	// pollsPerLease makes the timer late by at most this fraction of a loss's notice.
	pollsPerLease = 8
)

// ticketContext is the context of a ticket. Done and Err read the clock, because the library's event is late in a
// paused or busy process. Value exposes the wrapped context, so such a check also cancels every derived context.
type ticketContext holding

// ticketKey finds the nearest ticketContext among the ancestors of a context.
type ticketKey struct{}

func (c *ticketContext) Deadline() (time.Time, bool) { return c.ctx.Deadline() }
func (c *ticketContext) Done() <-chan struct{}       { return (*holding)(c).watchDone(c.current()) }
func (c *ticketContext) Err() error                  { return c.current().Err() }

func (c *ticketContext) Value(key any) any {
	if key == (ticketKey{}) {
		return c
	}
	return c.ctx.Value(key)
}

// String keeps a formatter from reading fields that other goroutines write.
func (c *ticketContext) String() string { return fmt.Sprint(c.ctx) }

func (c *ticketContext) current() context.Context {
	if c.ctx.Err() == nil {
		(*holding)(c).pollSignals()
		// A nested block must also stop for the lock of an enclosing one.
		if outer, ok := c.parent.Value(ticketKey{}).(context.Context); ok {
			_ = outer.Err()
		}
	}
	return c.ctx
}

// lossContext is like ticketContext, for [Ticket.LossContext].
type lossContext holding

func (c *lossContext) Deadline() (time.Time, bool) { return time.Time{}, false }
func (c *lossContext) Done() <-chan struct{}       { return (*holding)(c).watchDone(c.current()) }
func (c *lossContext) Err() error                  { return c.current().Err() }
func (c *lossContext) String() string              { return fmt.Sprint(c.loss.Load().ctx) }

func (c *lossContext) Value(key any) any {
	if key == (ticketKey{}) {
		return c
	}
	return c.loss.Load().ctx.Value(key)
}

func (c *lossContext) current() context.Context {
	ctx := c.loss.Load().ctx
	if ctx.Err() == nil {
		(*holding)(c).pollLoss()
	}
	return ctx
}

// watchDone returns ctx.Done(), and polls for those who only watch that channel, such as derived contexts. In a busy
// process, the library's event waits behind every runnable goroutine, whereas the function of a timer runs next.
func (h *holding) watchDone(ctx context.Context) <-chan struct{} {
	if h.timer.Load() == nil && ctx.Err() == nil {
		if timer := time.AfterFunc(firstPollDelay, h.poll); !h.timer.CompareAndSwap(nil, timer) {
			timer.Stop()
		}
	}
	return ctx.Done()
}

// poll reads the clock, and repeats until the lock is no longer held.
func (h *holding) poll() {
	remaining := h.Remaining()
	h.pollSignals()
	if remaining > 0 {
		h.timer.Store(time.AfterFunc(max(remaining/pollsPerLease, minPollDelay), h.poll))
	}
}
