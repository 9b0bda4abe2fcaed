package ticketing

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ticketing-lock/ticketing/bindings/go/internal/native"
)

// Acquire differs from [Broker.Hold] in that it returns the lock, and by default neither renews it nor resolves an
// acquire that gets no response. Prefer Hold, or pass [AsHold] to lock and unlock separately.
//
// It waits in the key's FIFO queue. Release the lock with [Ticket.Release].
// A key is 1 to 128 bytes of UTF-8 without a space, CR or LF; see [KeyFor]. Locks are not reentrant.
//
// ctx governs only the wait. If it is done first, the client leaves the queue, releases a grant that still arrives,
// and returns ctx.Err(). If the [Wait] elapses first, the error is [ErrTimeout]. After any error except
// [ErrIndeterminate], the lock is not held.
//
// A waiting goroutine occupies no thread. Without AsHold or [Ticket.Enter], [Broker.Close] releases the ticket even if
// a goroutine is still using it, as after an http.Server.Shutdown that timed out.
func (b *Broker) Acquire(ctx context.Context, key string, options ...AcquireOption) (*Ticket, error) {
	return asTicket(b.acquire(ctx, context.Background(), &native.Request{Op: native.OpAcquire, Key: key}, options))
}

// TryAcquire differs from [Broker.TryHold] in that it returns the lock, and does not renew it by default; see [AsHold].
// It is like [Broker.Acquire], but never queues. It fails with [ErrTimeout] if the lock is held.
func (b *Broker) TryAcquire(ctx context.Context, key string, options ...AcquireOption) (*Ticket, error) {
	return b.Acquire(ctx, key, append(slices.Clip(options), Wait(0))...)
}

// AcquireAll differs from [Broker.HoldAll] in that it returns the locks, and does not renew them by default; see
// [AsHold]. It is like [Broker.Acquire], for the keys that HoldAll accepts.
func (b *Broker) AcquireAll(ctx context.Context, keys []string, options ...AcquireOption) (*Tickets, error) {
	return asTickets(b.acquire(ctx, context.Background(), &native.Request{Op: native.OpAcquireAll, Keys: keys}, options))
}

// Do differs from [Broker.Hold] in that it does not renew the lease by default, and can return nil after a loss.
// Prefer Hold. Do acquires a lock like [Broker.Acquire], calls work, and releases the lock however work exits.
//
// The context passed to work is derived from ctx, and is also cancelled when the work must stop; see
// [Ticket.Context]. The client never releases the lock while work runs, and cancels that context before the release.
// After a loss, it lets the lease expire, because goroutines that work started may still be stopping.
//
// Do returns the error of the acquire or of work. If work fails after a loss, the error also matches [ErrLost].
// A failed release is only logged, unless [ReportReleaseErrors] is set.
//
// If work outlasts the lease and returns nil, Do returns nil.
func (b *Broker) Do(ctx context.Context, key string, work func(context.Context, *Ticket) error, options ...AcquireOption) error {
	return do(ctx, b, &native.Request{Op: native.OpAcquire, Key: key}, work, options)
}

// TryDo differs from [Broker.TryHold] in that it does not renew the lease by default, and can succeed after a loss.
//
// It is like [Broker.Do], but never queues. It reports whether work ran. If the lock is held, it returns false and
// no error, whereas an [ErrTimeout] that work returns, as from a nested lock, stays an error.
func (b *Broker) TryDo(
	ctx context.Context, key string, work func(context.Context, *Ticket) error, options ...AcquireOption,
) (ran bool, err error) {
	return tryDo(ctx, b, &native.Request{Op: native.OpAcquire, Key: key}, work, append(slices.Clip(options), Wait(0)))
}

func tryDo(
	ctx context.Context, b *Broker, request *native.Request, work func(context.Context, *Ticket) error, options []AcquireOption,
) (ran bool, err error) {
	if work == nil {
		return false, invalid("work is nil")
	}
	err = do(ctx, b, request, func(ctx context.Context, ticket *Ticket) error {
		ran = true
		return work(ctx, ticket)
	}, options)
	if !ran && errors.Is(err, ErrTimeout) {
		return false, nil
	}
	return ran, err
}

// DoAll differs from [Broker.HoldAll] in that it does not renew the leases by default, and can return nil after a loss.
// It is like [Broker.Do], for the keys that HoldAll accepts.
func (b *Broker) DoAll(ctx context.Context, keys []string, work func(context.Context, *Tickets) error, options ...AcquireOption) error {
	return do(ctx, b, &native.Request{Op: native.OpAcquireAll, Keys: keys}, work, options)
}

func do[T Ticket | Tickets](
	ctx context.Context, b *Broker, request *native.Request, work func(context.Context, *T) error, options []AcquireOption,
) error {
	if work == nil {
		return invalid("work is nil")
	}
	h, err := b.acquire(ctx, ctx, request, options)
	if err != nil {
		return err
	}
	return runBlock(h, work)
}

// runBlock calls work, and ends the block however work exits.
func runBlock[T Ticket | Tickets](h *holding, work func(context.Context, *T) error) (err error) {
	if !h.isHold {
		if err := h.Enter(); err != nil {
			return err
		}
	}
	h.inDo, h.hasWork = true, true
	hasSucceeded := false
	defer func() {
		if !hasSucceeded {
			// The exit does not signal a goroutine that is in a block of its own.
			h.RequestStop()
		}
		if h.isHold {
			err = holdOutcome(err, h.exitHold(err != nil))
		} else if failed := h.exit(native.OpExit, true); failed != nil && h.reportRelease {
			err = errors.Join(err, failed)
		} else if failed != nil {
			logger().Warn("release at the end of a block failed", "key", h.locks[0].Key, "error", failed)
		}
	}()
	err = work(h.Context(), &T{h})
	if hasSucceeded = err == nil; hasSucceeded || h.isHold || errors.Is(err, ErrLost) {
		return err
	}
	h.pollSignals()
	if cause := h.lostCause(); cause != nil {
		return fmt.Errorf("%w: %w", err, cause)
	}
	return err
}

// exitHold ends the block of a hold. If its work has failed after a signal, the error describes that signal.
func (h *holding) exitHold(hasFailed bool) error {
	if !hasFailed {
		return h.exit(native.OpExit, true)
	}
	var signal, inherited *Error
	if !errors.As(h.lostCause(), &signal) {
		return h.exit(native.OpExit, true)
	}
	if !errors.As(context.Cause(h.parent), &inherited) || inherited != signal {
		return h.exit(native.OpExitCancelled, true)
	}
	// The signal is that of an enclosing lock, which the library does not associate with this one.
	if err := h.exit(native.OpExit, true); errors.Is(err, ErrLost) {
		return err
	}
	// The signal of a close is ErrClosed, which from the acquire means that the work has not started.
	notHeld := *signal
	notHeld.Kind = ErrNotHeld
	return &notHeld
}

// acquisition holds what is needed to turn a grant into a ticket.
type acquisition struct {
	broker        *Broker
	parent        context.Context // of the ticket's context
	options       native.Options
	keep          time.Duration
	hasKeep       bool
	reportRelease bool
	isHold        bool
	isUnscoped    bool // a hold whose ticket the caller may drop
}

// newAcquisition applies the options, and stores those that the library reads in request.
func (b *Broker) newAcquisition(parent context.Context, request *native.Request, options []AcquireOption) (*acquisition, error) {
	a := &acquisition{broker: b, parent: parent, options: native.Options{}, isHold: request.IsHold}
	for i, option := range options {
		if option == nil {
			return nil, invalid("option %d is nil", i)
		}
		option(a)
	}
	// The library would reject this only after the lock is acquired.
	if a.keep < 0 {
		return nil, invalid("invalid keep %v: must not be negative", a.keep)
	}
	if a.isHold && (a.reportRelease || a.options["resolve"] != nil) {
		return nil, invalid("invalid option: Resolve and ReportReleaseErrors do not apply to a hold, which always resolves and reports a loss")
	}
	request.IsHold = a.isHold
	if !request.SetOptions(a.options) || request.Op.IsElection() && (a.keep != 0 || a.isHold) {
		return nil, invalid("invalid option: an election accepts only Wait, Lease, Deadline and ReportReleaseErrors")
	}
	return a, nil
}

func (b *Broker) acquire(ctx, parent context.Context, request *native.Request, options []AcquireOption) (*holding, error) {
	a, err := b.newAcquisition(parent, request, options)
	if err != nil {
		return nil, err
	}
	return a.run(ctx, request)
}

func (a *acquisition) run(ctx context.Context, request *native.Request) (*holding, error) {
	c, err := a.broker.start(ctx, request)
	if err != nil {
		return nil, err
	}
	return deliver(a.receive(ctx, c, request.Key))
}

// receive waits for the grant. key is empty unless the call is for a single key.
func (a *acquisition) receive(ctx context.Context, c call, key string) (*holding, error) {
	result, err := c.wait(ctx)
	if e, ok := err.(*Error); ok && e.Kind == ErrIndeterminate {
		e.acquisition = *a
	}
	if err != nil {
		return nil, err
	}
	return newHolding(a, result, key), nil
}

// deliver runs just before the caller gets the grant, so that a grant that no code receives is never renewed. The
// exception is a hold, which the library renews from the grant on.
func deliver(h *holding, err error) (*holding, error) {
	if err != nil {
		return nil, err
	}
	// The lease has been running since the grant arrived.
	err = h.require(native.OpCheck)
	if err == nil && (h.keep > 0 || h.isHold && h.hasKeep) {
		err = h.Keep(h.keep)
	}
	if err == nil && h.isUnscoped {
		// The wait keeps h reachable until the release or the loss.
		err = h.watchLoss()
	}
	if err != nil {
		h.end()
		h.handle.Abandon()
		return nil, err
	}
	return h, nil
}
