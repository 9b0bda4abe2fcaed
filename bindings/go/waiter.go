package ticketing

import (
	"context"
	"errors"
	"runtime"
	"sync"

	"github.com/ticketing-lock/ticketing/bindings/go/internal/native"
)

// Waiter is a pending acquire. See [Broker.Enqueue].
type Waiter struct {
	broker *Broker
	call   native.Name
	done   chan struct{}
	claim  func() (*Ticket, error)
}

// Position is the state of a key's queue, as seen by one waiter.
type Position struct {
	Place   int // 1 is the head of the queue; 0 means that the acquire is unsent or complete
	Waiters int // the length of the queue; 0 once the acquire is complete
}

// Enqueue starts [Broker.Acquire] without waiting, for a caller that shows its queue position or selects on
// several events. Unless it fails, always call [Waiter.Wait], even after cancelling ctx: the lock may be held by then.
//
// With [AsHold], the lease is renewed from the grant on. If ctx is done before the call of Wait, the lock is released.
func (b *Broker) Enqueue(ctx context.Context, key string, options ...AcquireOption) (*Waiter, error) {
	request := &native.Request{Op: native.OpAcquire, Key: key}
	a, err := b.newAcquisition(context.Background(), request, options)
	if err != nil {
		return nil, err
	}
	c, err := b.start(ctx, request)
	if err != nil {
		return nil, err
	}
	w := &Waiter{broker: b, call: c.Name, done: make(chan struct{})}
	go func() {
		defer close(w.done)
		result, err := a.receive(ctx, c)
		if err != nil {
			w.claim = func() (*Ticket, error) { return nil, err }
			return
		}
		// No work can rely on a grant that Wait has not returned.
		cleanup := runtime.AddCleanup(w, native.Ticket.Abandon, result.Ticket)
		take := func() bool { return true }
		if a.isHold {
			// The lease is already being renewed, so it would not expire if the caller has left.
			take = context.AfterFunc(ctx, result.Ticket.Abandon)
		}
		w.claim = sync.OnceValues(func() (*Ticket, error) {
			cleanup.Stop()
			if !take() {
				return nil, ctx.Err()
			}
			// The lease has been running since the claim.
			if err := asError(result.Ticket.Check()); err != nil {
				result.Ticket.Abandon()
				return nil, err
			}
			return asTicket(a.deliver(result, key))
		})
	}()
	return w, nil
}

// Done returns a channel that is closed when [Waiter.Wait] no longer blocks.
func (w *Waiter) Done() <-chan struct{} {
	if w.check() != nil {
		closed := make(chan struct{})
		close(closed)
		return closed
	}
	return w.done
}

// Wait returns the outcome of the acquire, as [Broker.Acquire] does. Every call returns the same values.
// The auto-renewal of [Keep] starts here.
func (w *Waiter) Wait() (*Ticket, error) {
	if err := w.check(); err != nil {
		return nil, err
	}
	defer runtime.KeepAlive(w)
	<-w.done
	return w.claim()
}

// Position queries the server for up to 5 s. It fails with [ErrUnsupported] if the server does not report positions.
func (w *Waiter) Position(ctx context.Context) (Position, error) {
	return w.query(ctx, &native.Request{Op: native.OpPlace})
}

// SetLimit changes the [Limit] of a waiting shared acquire to n (2 to 65,535), and returns its unchanged
// [Waiter.Position]. An increase takes effect once the holders with a lower limit have left.
func (w *Waiter) SetLimit(ctx context.Context, n int) (Position, error) {
	return w.query(ctx, &native.Request{Op: native.OpPlace, Mode: native.SetLimit, Limit: n})
}

func (w *Waiter) query(ctx context.Context, request *native.Request) (Position, error) {
	if err := w.check(); err != nil {
		return Position{}, err
	}
	request.Target = w.call
	result, err := w.broker.run(ctx, request)
	if errors.Is(err, ErrNotHeld) {
		// The acquire has completed.
		return Position{}, nil
	}
	return Position{Place: result.Place, Waiters: result.Waiters}, err
}

func (w *Waiter) check() error {
	if w == nil || w.done == nil {
		return invalid("the Waiter is nil or zero: create it with Enqueue")
	}
	return nil
}
