package ticketing

import (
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
// Hold fails before it calls work with the errors of [Broker.Acquire], or with [ErrUnsupported] if the server does not
// renew leases. [Resolve] and [ReportReleaseErrors] are invalid. A failed release that is not a loss is only logged.
func (b *Broker) Hold(ctx context.Context, key string, work func(context.Context, *Ticket) error, options ...AcquireOption) error {
	return do(ctx, b, &native.Request{Op: native.OpAcquire, Key: key, IsHold: true}, work, options)
}

// TryHold is like [Broker.Hold], but the [Wait] defaults to 0. It reports whether work ran. If the lock is held, it
// returns false and no error. An outage is an error. With [HoldAtLeast], a job that several hosts schedule runs once.
func (b *Broker) TryHold(
	ctx context.Context, key string, work func(context.Context, *Ticket) error, options ...AcquireOption,
) (ran bool, err error) {
	options = append([]AcquireOption{Wait(0)}, options...)
	return tryDo(ctx, b, &native.Request{Op: native.OpAcquire, Key: key, IsHold: true}, work, options)
}

// HoldAll is like [Broker.Hold] for 1 to 256 distinct keys. It acquires all of them or none, in an order that cannot
// deadlock, and ignores duplicates. Each key costs a round trip and a commit, and the [Wait] applies to the whole call.
// The locks are exclusive, so [Shared] and [Limit] are invalid.
func (b *Broker) HoldAll(ctx context.Context, keys []string, work func(context.Context, *Tickets) error, options ...AcquireOption) error {
	return do(ctx, b, &native.Request{Op: native.OpAcquireAll, Keys: keys, IsHold: true}, work, options)
}

// AsHold makes [Broker.Acquire], [Broker.TryAcquire], [Broker.AcquireAll] or [Broker.Enqueue] return an unscoped hold,
// for a program that locks in one function and unlocks in another. It has the defaults, options, auto-renewal and
// resolution of [Broker.Hold]. With a [Wait] of 0, a held lock is [ErrTimeout].
//
// The context of the call governs only the wait. [Ticket.Context] reports a loss or a stop request.
//
// [Ticket.Release] ends the hold, from any goroutine. After a loss, its error matches [ErrNotHeld] and [ErrLost], and
// the work may have committed. Any other failed release is only logged. A second Release fails with ErrNotHeld alone.
//
// A hold that is never released is like a function that hangs. Even if its ticket is unreachable, it is renewed until
// [Keep] or the server's --max-hold has elapsed. [Broker.Close] waits for it until the drain timeout, and then lets its
// lease expire.
func AsHold() AcquireOption {
	return func(a *acquisition) { a.isHold, a.isUnscoped = true, true }
}

// holdOutcome combines the errors of a hold's function and of its exit.
func holdOutcome(workErr, exitErr error) error {
	switch {
	case exitErr == nil || errors.Is(workErr, exitErr):
		return workErr
	case workErr == nil:
		return exitErr
	default:
		return fmt.Errorf("%w: %w", workErr, exitErr)
	}
}
