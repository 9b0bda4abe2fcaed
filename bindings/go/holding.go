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

	mu         sync.Mutex // keeps the blocks in the library unchanged between the query and the exit
	hasEntered bool       // whether Enter has succeeded
	inWork     bool       // whether the function of runBlock is running
	isFreed    bool       // whether a release or the last exit has freed the handle
	outcome    error      // of that exit
}

// leak identifies the locks of a ticket that was garbage-collected.
type leak struct {
	handle native.Ticket
	count  int
	isHold bool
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
	h.cleanup = runtime.AddCleanup(h, leak.collect, leak{h.handle, len(h.locks), a.isHold})
	h.ctx, h.cancel = context.WithCancelCause(a.parent)
	return h
}

// collect does not release the locks, because work can still be running after its last use of the ticket.
func (l leak) collect() {
	defer l.handle.Collected()
	// No time remains after a release, which closing the client also does.
	if grants := l.handle.Grants(l.count, false); !l.isHold && grants != nil && grants[0].Remaining > 0 {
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
	defer runtime.KeepAlive(h)
	return h.handle.Remaining()
}

func (h *holding) Renew(ctx context.Context, lease time.Duration) error {
	if h == nil {
		return errNilTicket()
	}
	if err := checkUnit("lease", lease); err != nil {
		return err
	}
	defer runtime.KeepAlive(h)
	_, err := h.broker.run(ctx, &native.Request{Op: native.OpRenew, Ticket: h.handle, Duration: lease})
	return err
}

func (h *holding) Keep(upTo time.Duration) error {
	if h == nil {
		return errNilTicket()
	}
	if err := checkUnit("upTo", upTo); err != nil {
		return err
	}
	return h.monitor(&h.keepWait, &native.Request{Op: native.OpKeep, Duration: upTo})
}

func (h *holding) Release() error {
	if h == nil {
		return errNilTicket()
	}
	h.mu.Lock()
	h.end()
	if h.hasWork || h.hasEntered {
		// The exit needs the handle, because the outcome of this release can be the only sign of a loss.
		return h.unlockAndRun(native.OpReleaseInBlock)
	}
	h.markFreed()
	return h.unlockAndRun(native.OpRelease)
}

func (h *holding) Enter() error {
	if h == nil {
		return errNilTicket()
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	err := h.execute(native.OpEnter)
	if err == nil {
		h.hasEntered = true
	} else if !h.isHold && !h.hasEntered {
		// Outside a block, this failure ends the ticket.
		h.end()
		h.markFreed()
	}
	return err
}

func (h *holding) Exit() error {
	if h == nil {
		return errNilTicket()
	}
	return h.exit(false)
}

func (h *holding) exit(endsWork bool) error {
	h.mu.Lock()
	h.inWork = h.inWork && !endsWork
	if h.hasEntered && h.handle.IsNested() {
		return h.unlockAndRun(native.OpExit)
	}
	defer h.mu.Unlock()
	if h.inWork && !h.ended.Load() {
		return invalid("Exit has no matching Enter: a call that takes a function ends its own block")
	}
	// After a release within nested blocks, the first exit frees the handle, and the others repeat its outcome.
	if !h.isFreed {
		h.end()
		h.markFreed()
		_, h.outcome = h.broker.run(context.Background(), &native.Request{Op: native.OpExit, Ticket: h.handle})
	}
	return h.outcome
}

func (h *holding) markFreed() {
	h.isFreed = true
	h.cleanup.Stop()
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
	h.mu.Lock()
	defer h.mu.Unlock()
	h.end()
	// The exit of a block still needs the handle, to report a loss.
	inBlock := h.isHold || h.hasEntered
	if !inBlock {
		h.markFreed()
	}
	grants := h.handle.Grants(len(h.locks), !inBlock)
	if grants == nil || inBlock && h.execute(native.OpDetachInBlock) != nil {
		return nil, errFreed()
	}
	return convertGrants(grants), nil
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

func (h *holding) execute(op native.Op) error {
	request := native.Request{Op: op, Ticket: h.handle}
	if failure := request.Execute().Failure; failure != nil {
		return rejection(&request, failure)
	}
	return nil
}

// end cancels the contexts before the handle is freed.
func (h *holding) end() {
	if h.hasWork || h.isHold {
		// The monitor's result may still be in flight.
		h.pollSignals()
	} else if h.ctx.Err() != nil {
		// A loss after a stop request must stay visible without the handle.
		h.pollLoss()
	}
	h.cancel(nil)
	h.ended.Store(true)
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
}

func errNilTicket() error {
	return invalid("the ticket is nil or zero: check the error of the acquire")
}
