package ticketing

import (
	"context"
	"errors"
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
	ticket    native.Ticket
	locks     []Grant // never empty; without Remaining
	claimedAt time.Time
	ctx       context.Context
	cancel    context.CancelCauseFunc
	watch     sync.Once
	loss      atomic.Pointer[lossSignal] // created on first use
	timer     atomic.Pointer[time.Timer] // see watchDone
	cleanup   runtime.Cleanup            // not set in a call that takes a function

	isListening  atomic.Bool // whether the program has requested a signal, or the ticket has ended
	isFromBubble atomic.Bool // whether it did so in a testing/synctest bubble that the reader is not in

	mu       sync.Mutex // keeps the blocks in the library unchanged between the query and the end
	inWork   bool       // whether the function of runBlock is running
	isShared bool       // whether Enter was called. Until then, no block can overlap, which saves that query.
}

// leak identifies the locks of a ticket that was garbage-collected.
type leak struct {
	ticket native.Ticket
	key    string
	isHold bool
}

func newHolding(a *acquisition, result native.Result, key string) *holding {
	h := &holding{acquisition: a, ticket: result.Ticket, claimedAt: time.Now(), inWork: a.hasWork}
	if key != "" {
		result.First.Key = key
		h.locks = []Grant{convertGrant(result.First)}
	} else {
		grants, _ := h.ticket.Grants(result.LockCount, false)
		h.locks = convertGrants(grants)
		for i := range h.locks {
			h.locks[i].Remaining = 0
		}
	}
	h.ctx, h.cancel = context.WithCancelCause(a.parent)
	if a.hasWork {
		h.listen(h.claimedAt)
	} else {
		h.cleanup = h.freeWhenUnreachable()
	}
	return h
}

func (h *holding) freeWhenUnreachable() runtime.Cleanup {
	return runtime.AddCleanup(h, leak.collect, leak{h.ticket, h.locks[0].Key, h.isHold})
}

// collect does not release the locks, because work can still be running after its last use of the ticket.
func (l leak) collect() {
	defer l.ticket.Free()
	// No time remains after a release, which closing the client also does.
	if !l.isHold && l.ticket.Remaining() > 0 {
		logger().Warn("ticket was garbage-collected without a release; its lease is left to expire; use Hold or AsHold", "key", l.key)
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
	return h.ticket.Remaining()
}

func (h *holding) Renew(ctx context.Context, lease time.Duration) error {
	if h == nil {
		return errNilTicket()
	}
	if err := checkUnit("lease", lease); err != nil {
		return err
	}
	defer runtime.KeepAlive(h)
	_, err := h.broker.run(ctx, &native.Request{Op: native.OpRenew, Target: h.ticket.Name, Duration: lease})
	return err
}

func (h *holding) Keep(upTo time.Duration) error {
	if h == nil {
		return errNilTicket()
	}
	if err := checkUnit("upTo", upTo); err != nil {
		return err
	}
	if err := asError(h.ticket.Keep(upTo)); err != nil {
		return err
	}
	// Until the time limit, this keeps h reachable, and therefore renewed.
	h.subscribe()
	return nil
}

func (h *holding) Release() error {
	if h == nil {
		return errNilTicket()
	}
	h.mu.Lock()
	_, err := h.unlockAndEnd(native.EndRelease, true)
	return err
}

func (h *holding) Enter() error {
	if h == nil {
		return errNilTicket()
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.isShared = true
	err := asError(h.ticket.Enter())
	// Outside a block, this failure ends the ticket.
	if err != nil && h.ticket.Scopes() == 0 {
		h.cancelContexts()
	}
	return err
}

func (h *holding) Exit() error {
	if h == nil {
		return errNilTicket()
	}
	h.mu.Lock()
	scopes := 0
	if h.isShared || h.inWork {
		scopes = h.ticket.Scopes()
	}
	if h.inWork && scopes == 1 {
		h.mu.Unlock()
		return invalid("Exit has no matching Enter: a call that takes a function ends its own block")
	}
	_, err := h.unlockAndEnd(native.EndReturned, scopes <= 1)
	return err
}

// endWork ends the block of runBlock.
func (h *holding) endWork(ending native.Mode) error {
	h.mu.Lock()
	h.inWork = false
	isFreed, err := h.unlockAndEnd(ending, !h.isShared || h.ticket.Scopes() <= 1)
	if !isFreed {
		// The program can still read the loss, or end a block of its own.
		h.freeWhenUnreachable()
	}
	return err
}

// unlockAndEnd submits an end under h.mu, and waits for the library's outcome without it. isLast says whether it
// ends the locks, and not only one of their blocks.
func (h *holding) unlockAndEnd(ending native.Mode, isLast bool) (isFreed bool, err error) {
	if isLast {
		h.cancelContexts()
	}
	c, err := h.broker.start(context.Background(), &native.Request{Op: native.OpEnd, Mode: ending, Target: h.ticket.Name})
	h.mu.Unlock()
	if isLast {
		// A LossContext that started after the first call has found the locks still held.
		h.cancelLossContext()
	}
	if err != nil {
		return false, err
	}
	result, err := c.wait(context.Background(), false)
	if result.IsEnded {
		h.cleanup.Stop()
	}
	runtime.KeepAlive(h)
	return result.IsEnded, err
}

func (h *holding) detach() ([]Grant, error) {
	if h == nil {
		return nil, errNilTicket()
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	grants, failure := h.ticket.Grants(len(h.locks), true)
	if err := asError(failure); errors.Is(err, ErrInvalidInput) {
		// The library's advice names Acquire, which in Go also returns a hold.
		return nil, invalid("cannot detach the ticket of a hold, which must report a loss: use Acquire without AsHold")
	} else if err != nil {
		return nil, err
	}
	h.cancelContexts()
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
	defer runtime.KeepAlive(h)
	if grants, _ := h.ticket.Grants(len(h.locks), false); grants != nil {
		return convertGrants(grants)
	}
	return slices.Clone(h.locks)
}

func errNilTicket() error {
	return invalid("the ticket is nil or zero: check the error of the acquire")
}
