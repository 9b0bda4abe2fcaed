package ticketing

import (
	"context"
	"slices"
	"time"

	"github.com/ticketing-lock/ticketing/bindings/go/internal/native"
)

// Acquire returns a lock with a fixed lease, and reports an acquire that gets no response as [ErrIndeterminate].
// Prefer [Broker.Hold], or pass [AsHold] to lock and unlock separately.
//
// A fixed lease expires under work that outlasts it, so the call has no default. Without [Lease], a positive [Keep] or AsHold,
// it fails with [ErrInvalidInput].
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

// TryAcquire is like [Broker.Acquire], but never queues. It fails with [ErrTimeout] if the lock is held.
// A positive [Wait] is [ErrInvalidInput].
func (b *Broker) TryAcquire(ctx context.Context, key string, options ...AcquireOption) (*Ticket, error) {
	return b.Acquire(ctx, key, append(slices.Clip(options), tryOnce)...)
}

// tryOnce must be the last option.
func tryOnce(a *acquisition) {
	if wait, _ := a.options["wait"].(float64); wait > 0 {
		a.err = invalid("invalid option Wait: TryAcquire never waits; remove the option, or use Acquire")
	}
	a.options["wait"] = 0.0
}

// AcquireAll is like [Broker.Acquire], for the keys that [Broker.HoldAll] accepts.
func (b *Broker) AcquireAll(ctx context.Context, keys []string, options ...AcquireOption) (*Tickets, error) {
	return asTickets(b.acquire(ctx, context.Background(), &native.Request{Op: native.OpAcquireAll, Keys: keys}, options))
}

// acquisition holds what is needed to turn a grant into a ticket.
type acquisition struct {
	broker  *Broker
	parent  context.Context // of the ticket's context
	options native.Options
	keep    time.Duration
	isHold  bool
	hasWork bool  // whether the call takes a function, which runs in a block
	err     error // of an invalid option
}

// newAcquisition applies the options, and stores them in request.
func (b *Broker) newAcquisition(parent context.Context, request *native.Request, options []AcquireOption) (*acquisition, error) {
	a := &acquisition{broker: b, parent: parent, options: native.Options{}, isHold: request.IsHold}
	for i, option := range options {
		if option == nil {
			return nil, invalid("option %d is nil", i)
		}
		option(a)
	}
	if a.err != nil {
		return nil, a.err
	}
	if !a.isHold && !request.Op.IsElection() && a.options["lease"] == nil && a.keep == 0 {
		return nil, invalid("the lock needs a lifetime: use Hold, or pass AsHold to renew it until Exit, " +
			"Keep to renew it for a limited time, or Lease to let it expire")
	}
	if !a.isHold && a.keep >= 0 {
		// The library would also renew a grant that no code receives, so deliver starts this renewal.
		delete(a.options, "keep")
	}
	request.IsHold = a.isHold
	if !request.SetOptions(a.options) || request.Op.IsElection() && (a.isHold || a.keep != 0) {
		return nil, invalid("invalid option: an election accepts only Wait, Lease and Deadline")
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

// run returns the ticket of a request. It is nil if a try-lock has skipped, or an elector is stopped.
func (a *acquisition) run(ctx context.Context, request *native.Request) (*holding, error) {
	c, err := a.broker.start(ctx, request)
	if err != nil {
		return nil, err
	}
	result, err := a.receive(ctx, c)
	if err != nil || result.LockCount == 0 {
		return nil, err
	}
	return a.deliver(result, request.Key)
}

// receive waits for the grant, and claims it. A hold has then started.
func (a *acquisition) receive(ctx context.Context, c call) (native.Result, error) {
	result, err := c.wait(ctx, a.isHold || a.hasWork)
	if e, ok := err.(*Error); ok && e.Kind == ErrIndeterminate {
		e.acquisition = *a
	}
	return result, err
}

// deliver turns a grant into a ticket, just before the caller gets it. key is empty unless the call is for a single key.
func (a *acquisition) deliver(result native.Result, key string) (*holding, error) {
	h := newHolding(a, result, key)
	if !a.isHold && a.keep > 0 {
		if err := h.Keep(a.keep); err != nil {
			h.ticket.Abandon()
			return nil, err
		}
	}
	return h, nil
}
