package ticketing

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/ticketing-lock/ticketing/bindings/go/internal/native"
)

// Hold runs work under the lock of key, and fails if the lock was lost. By default, it waits
// up to 60 s, resolves an acquire that gets no response, and auto-renews a 30 s lease while work runs. Work that hangs
// therefore keeps the lock, until [Keep] or the server's --max-hold has elapsed. To lock and unlock in separate
// functions, use [AsHold].
//
// A loss cancels the context of work, as does [Broker.Close]; see [Ticket.Context]. After a loss, the error matches
// [ErrNotHeld] and [ErrLost] and has a [LossReason], even if work returned nil. The work may have committed. The same
// applies if work fails after Close has cancelled its context. The error always matches that of work, too.
//
// The client never releases the lock while work runs, and cancels that context before the release. After a loss, it
// lets the lease expire, because goroutines that work started may still be stopping. A failed release that is not a
// loss is only logged.
//
// Hold fails before it calls work with the errors of [Broker.Acquire], or with [ErrUnsupported] if the server does not
// renew leases, unless [Keep] is within the lease.
func (b *Broker) Hold(ctx context.Context, key string, work func(context.Context, *Ticket) error, options ...AcquireOption) error {
	_, err := acquireAndRun(ctx, b, &native.Request{Op: native.OpAcquire, Key: key, IsHold: true}, work, options)
	return err
}

// TryHold is like [Broker.Hold], but the [Wait] defaults to 0. It reports whether work ran. If the lock is held, it
// returns false and no error. An outage is an error, and so is an [ErrTimeout] that work returns.
// With [HoldAtLeast], a job that several hosts schedule runs once.
func (b *Broker) TryHold(
	ctx context.Context, key string, work func(context.Context, *Ticket) error, options ...AcquireOption,
) (ran bool, err error) {
	request := &native.Request{Op: native.OpAcquire, Mode: native.SkipIfHeld, Key: key, IsHold: true}
	return acquireAndRun(ctx, b, request, work, append([]AcquireOption{Wait(0)}, options...))
}

// HoldAll is like [Broker.Hold] for 1 to 256 distinct keys. It acquires all of them or none, in an order that cannot
// deadlock, and ignores duplicates. Free keys take one round trip together, and the [Wait] applies to the whole call.
// The locks are exclusive, so [Shared] and [Limit] are invalid.
func (b *Broker) HoldAll(ctx context.Context, keys []string, work func(context.Context, *Tickets) error, options ...AcquireOption) error {
	_, err := acquireAndRun(ctx, b, &native.Request{Op: native.OpAcquireAll, Keys: keys, IsHold: true}, work, options)
	return err
}

// AsHold makes [Broker.Acquire], [Broker.TryAcquire], [Broker.AcquireAll] or [Broker.Enqueue] return an unscoped hold,
// for a program that locks in one function and unlocks in another. It has the defaults, options, auto-renewal and
// resolution of [Broker.Hold]. With a [Wait] of 0, a held lock is [ErrTimeout].
//
// The context of the call governs only the wait. [Ticket.Context] reports a loss or a stop request.
//
// [Ticket.Exit] ends the hold, from any goroutine. After a loss, its error matches [ErrNotHeld] and [ErrLost], and
// the work may have committed. Any other failed release is only logged. [Ticket.Release] returns that failure instead.
//
// A hold that is never released is like a function that hangs. Even if its ticket is unreachable, it is renewed until
// [Keep] or the server's --max-hold has elapsed. [Broker.Close] waits for it until the drain timeout, and then lets its
// lease expire.
func AsHold() AcquireOption {
	return func(a *acquisition) { a.isHold = true }
}

// acquireAndRun runs work in a block, and reports whether it did.
func acquireAndRun[T Ticket | Tickets](
	ctx context.Context, b *Broker, request *native.Request, work func(context.Context, *T) error, options []AcquireOption,
) (ran bool, err error) {
	if work == nil {
		return false, invalid("work is nil")
	}
	a, err := b.newAcquisition(ctx, request, options)
	if err != nil {
		return false, err
	}
	a.hasWork = true
	h, err := a.run(ctx, request)
	if h == nil {
		return false, err
	}
	return true, runBlock(h, work)
}

// runBlock calls work, and reports to the library how it has ended. The claim has already entered the block.
func runBlock[T Ticket | Tickets](h *holding, work func(context.Context, *T) error) (err error) {
	// This stands if work panics or exits its goroutine.
	ending, outerSignal := native.EndFailed, error(nil)
	defer func() {
		if ending != native.EndReturned {
			// The end does not signal a goroutine that is in a block of its own.
			h.stopWork()
		}
		err = blockOutcome(err, cmp.Or(h.endWork(ending), outerSignal))
	}()
	if err = work((*ticketContext)(h), &T{h}); err == nil {
		ending = native.EndReturned
	} else if signal, ok := errors.AsType[*Error](context.Cause((*ticketContext)(h))); ok && signal.LossReason != "" {
		if errors.Is(context.Cause(h.parent), signal) {
			// The library does not associate an enclosing lock with this one. The signal of a close is ErrClosed,
			// which from the acquire would mean that the work has not started.
			notHeld := *signal
			notHeld.Kind, outerSignal = ErrNotHeld, &notHeld
		} else {
			ending = native.EndCancelled
		}
	}
	return err
}

// blockOutcome combines the errors of a block's function and of its exit.
func blockOutcome(workErr, exitErr error) error {
	switch {
	case exitErr == nil || errors.Is(workErr, exitErr):
		return workErr
	case workErr == nil:
		return exitErr
	default:
		return fmt.Errorf("%w: %w", workErr, exitErr)
	}
}
