package ticketing

import (
	"context"
	"sync"
	"time"
)

// lossSignal is the state of [Ticket.LossContext].
type lossSignal struct {
	ctx    context.Context
	cancel context.CancelCauseFunc
	watch  sync.Once
}

func (h *holding) Context() context.Context {
	if h == nil {
		return nilTicketContext()
	}
	// A ticket outside a block rarely needs its signals.
	h.watch.Do(h.subscribe)
	return (*ticketContext)(h)
}

func (h *holding) LossContext() context.Context {
	if h == nil {
		return nilTicketContext()
	}
	s := h.lossSignal()
	s.watch.Do(func() {
		h.subscribe()
		hasEnded := h.Remaining() == 0
		if h.pollLoss(); hasEnded {
			s.cancel(nil)
		}
	})
	h.pollLoss()
	return (*lossContext)(h)
}

func (h *holding) RequestStop() {
	if h == nil {
		return
	}
	h.stopWork()
	h.ticket.RequestStop()
}

// stopWork cancels the ticket's context. An earlier signal stays the cause.
func (h *holding) stopWork() {
	h.pollSignals()
	h.cancel(nil)
}

// subscribe makes the reader deliver the ticket's signals. Until a loss or the end, that keeps h reachable.
func (h *holding) subscribe() {
	// The claim has subscribed a block.
	if h.listen(time.Now()) && !h.isHold && !h.hasWork {
		h.ticket.Subscribe()
	}
}

// listen sets the listener, and reports whether this is the first call.
func (h *holding) listen(now time.Time) (isFirst bool) {
	if isBubbleTime(now) && !h.broker.isBubbled {
		h.isFromBubble.Store(true)
	}
	if h.isListening.Swap(true) {
		return false
	}
	h.ticket.Listen(h)
	return true
}

// Signal is called on the reader when the ticket may have a stop request or a loss.
func (h *holding) Signal() {
	// First, so that the poll cannot miss a loss for which this removes the listener.
	isLost := h.ticket.Signal(true) != nil
	// A reader outside a bubble must not close its channels. The timer of watchDone does that instead.
	if !h.isFromBubble.Load() {
		h.pollSignals()
	}
	if isLost {
		h.ticket.Listen(nil)
	}
}

// pollSignals is like pollLoss, but also reports a stop request.
func (h *holding) pollSignals() {
	if signal := h.ticket.Signal(false); signal != nil {
		// First, so that code that wakes on h.ctx cannot mistake a loss for a stop request.
		h.pollLoss()
		h.cancel(newError(signal))
	}
}

// pollLoss cancels both contexts if the lock is lost. It reads the clock, so it is correct after a process pause.
func (h *holding) pollLoss() {
	if loss := h.ticket.Signal(true); loss != nil {
		err := newError(loss)
		h.lossSignal().cancel(err)
		h.cancel(err)
	}
}

// cancelContexts precedes a release, so that the work is signalled before another client can hold the lock.
func (h *holding) cancelContexts() {
	// A signal that is still undelivered must become the cause. A function that has run briefly saves this check: its
	// lease cannot have expired, and any other signal is racing its return. The wall clock also counts a suspend.
	isBrief := h.hasWork && time.Now().Round(0).Sub(h.claimedAt) < firstPollDelay && !h.isFromBubble.Load()
	// Once this is set, no later call can add a listener, which would keep h reachable forever.
	if wasListening := h.isListening.Swap(true); !isBrief && (h.isHold || wasListening) {
		h.pollSignals()
	}
	h.cancel(nil)
	h.cancelLossContext()
	if timer := h.timer.Load(); timer != nil {
		timer.Stop()
	}
	h.ticket.Listen(nil)
}

func (h *holding) cancelLossContext() {
	if s := h.loss.Load(); s != nil {
		s.cancel(nil)
	}
}

func (h *holding) lossSignal() *lossSignal {
	if h.loss.Load() == nil {
		s := new(lossSignal)
		s.ctx, s.cancel = context.WithCancelCause(context.WithoutCancel(h.parent))
		h.loss.CompareAndSwap(nil, s)
	}
	return h.loss.Load()
}

func nilTicketContext() context.Context {
	ctx, cancel := context.WithCancelCause(context.Background())
	cancel(errNilTicket())
	return ctx
}
