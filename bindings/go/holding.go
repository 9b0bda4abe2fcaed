package ticketing

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ticketing-lock/ticketing/bindings/go/internal/native"
)

// holding implements what Ticket and Tickets have in common. They do not embed it, because a promoted method panics
// on a nil receiver.
type holding struct {
	*acquisition
	handle  native.Ticket
	locks   []Grant // never empty; without Remaining
	ctx     context.Context
	cancel  context.CancelCauseFunc
	watch   sync.Once
	loss    atomic.Pointer[lossSignal] // created on first use
	timer   atomic.Pointer[time.Timer] // see watchDone
	ended   atomic.Bool
	cleanup runtime.Cleanup
	hasWork bool // whether runBlock passes ctx to a function; set before the ticket is shared

	signalWait, lossWait, keepWait native.Wait

	mu     sync.Mutex // keeps blocks equal to the count in the library
	blocks int
	inDo   bool // one of the blocks belongs to Do
}

// leak identifies the locks of a ticket that was garbage-collected.
type leak struct {
	handle native.Ticket
	count  int
}

func newHolding(a *acquisition, result native.Result, key string) *holding {
	h := &holding{acquisition: a, handle: result.Ticket}
	if key != "" {
		result.First.Key = key
		h.locks = []Grant{convertGrant(result.First)}
	} else {
		h.locks = convertGrants(h.handle.Grants(result.LockCount, false))
		for i := range h.locks {
			h.locks[i].Remaining = 0
		}
	}
	if a.isHold {
		h.blocks = 1 // The library has entered it.
		// A hold is unreachable only if the caller never received it, or after a loss, when this just frees the handle.
		h.cleanup = runtime.AddCleanup(h, native.Ticket.Abandon, h.handle)
	} else {
		h.cleanup = runtime.AddCleanup(h, leak.expire, leak{h.handle, len(h.locks)})
	}
	h.ctx, h.cancel = context.WithCancelCause(a.parent)
	return h
}

// expire does not release the locks, because work can still be running after its last use of the ticket.
func (l leak) expire() {
	// No time remains if closing the client has released the locks.
	if grants := l.handle.Grants(l.count, true); grants != nil && grants[0].Remaining > 0 {
		logger().Warn("ticket was garbage-collected without a release; its lease is left to expire; use Hold or AsHold", "key", grants[0].Key)
	}
}

func asTicket(h *holding, err error) (*Ticket, error) {
	if err != nil {
		return nil, err
	}
	return &Ticket{h}, nil
}

func asTickets(h *holding, err error) (*Tickets, error) {
	if err != nil {
		return nil, err
	}
	return &Tickets{h}, nil
}

func (h *holding) Remaining() time.Duration {
	if h == nil {
		return 0
	}
	grants := h.grants()
	remaining := grants[0].Remaining
	for _, grant := range grants[1:] {
		remaining = min(remaining, grant.Remaining)
	}
	return remaining
}

func (h *holding) Renew(ctx context.Context, lease time.Duration) error {
	if h == nil {
		return errNilTicket()
	}
	defer runtime.KeepAlive(h)
	_, err := h.broker.run(ctx, &native.Request{Op: native.OpRenew, Ticket: h.handle, Duration: lease})
	return err
}

func (h *holding) Keep(upTo time.Duration) error {
	if h == nil {
		return errNilTicket()
	}
	return h.monitor(&h.keepWait, &native.Request{Op: native.OpKeep, Duration: upTo})
}

func (h *holding) Release() error {
	if h == nil {
		return errNilTicket()
	}
	h.mu.Lock()
	h.end()
	if h.isHold && h.inDo {
		// The exit needs the handle, because the outcome of this release can be the only sign of a loss.
		return h.unlockAndRun(native.OpReleaseInBlock)
	}
	return h.unlockAndRun(native.OpRelease)
}

func (h *holding) Enter() error {
	if h == nil {
		return errNilTicket()
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	err := h.require(native.OpEnter)
	if err == nil {
		h.blocks++
	}
	return err
}

func (h *holding) Exit() error {
	if h == nil {
		return errNilTicket()
	}
	return h.exit(native.OpExit, false)
}

func (h *holding) exit(op native.Op, endsDo bool) error {
	h.mu.Lock()
	if endsDo {
		h.inDo = false
	} else if h.inDo && h.blocks == 1 {
		h.mu.Unlock()
		return invalid("Exit has no matching Enter: Hold or Do ends its own block")
	}
	h.blocks = max(h.blocks-1, 0)
	hasEnded := h.ended.Load() || h.blocks == 0 && !h.end()
	if hasEnded && !(endsDo && h.isHold) {
		h.mu.Unlock()
		return nil
	}
	return h.unlockAndRun(op)
}

// unlockAndRun submits a release or an exit under h.mu, and waits for its result without it.
func (h *holding) unlockAndRun(op native.Op) error {
	c, err := h.broker.start(context.Background(), &native.Request{Op: op, Ticket: h.handle})
	h.mu.Unlock()
	if err == nil {
		_, err = c.wait(context.Background())
	}
	return err
}

func (h *holding) detach() ([]Grant, error) {
	if h == nil {
		return nil, errNilTicket()
	}
	// The library rejects this too, but only after end would have cancelled the contexts.
	if h.isHold && !h.ended.Load() {
		return nil, invalid("cannot detach the ticket of a hold, which must report a loss: use Acquire without AsHold")
	}
	h.end()
	if grants := h.handle.Grants(len(h.locks), true); grants != nil {
		return convertGrants(grants), nil
	}
	return nil, errFreed()
}

func (h *holding) first() Grant {
	if h == nil {
		return Grant{}
	}
	return h.locks[0]
}

func (h *holding) grants() []Grant {
	if h == nil {
		return nil
	}
	if grants := h.handle.Grants(len(h.locks), false); grants != nil {
		return convertGrants(grants)
	}
	return slices.Clone(h.locks)
}

// require runs a check that frees the ticket if it fails outside a block.
func (h *holding) require(op native.Op) error {
	request := native.Request{Op: op, Ticket: h.handle}
	if failure := request.Execute().Failure; failure != nil {
		if h.blocks == 0 {
			h.end()
		}
		return rejection(&request, failure)
	}
	return nil
}

// end cancels the contexts before the handle is freed, and reports whether this is the first time.
func (h *holding) end() bool {
	if h.hasWork || h.isHold {
		// The monitor's result may still be in flight. The library also needs the loss for the exit.
		h.pollSignals()
	} else if h.ctx.Err() != nil {
		// A loss after a stop request must stay visible without the handle.
		h.pollLoss()
	}
	h.cancel(nil)
	h.cleanup.Stop()
	isFirst := !h.ended.Swap(true)
	if s := h.loss.Load(); s != nil {
		s.cancel(nil)
	}
	if timer := h.timer.Load(); timer != nil {
		timer.Stop()
	}
	// The contexts are cancelled, so the waits have nothing left to report.
	for _, wait := range []*native.Wait{&h.signalWait, &h.lossWait, &h.keepWait} {
		h.broker.queue.Withdraw(wait)
	}
	return isFirst
}

func errNilTicket() error {
	return invalid("the ticket is nil or zero: check the error of the acquire")
}
