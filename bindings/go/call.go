package ticketing

import (
	"context"

	"github.com/ticketing-lock/ticketing/bindings/go/internal/native"
)

// call is a submitted request.
type call struct {
	handle native.Call
	inbox  *inbox
}

// inbox receives the result of one call at a time.
type inbox struct {
	result chan native.Result
	broker *Broker
	put    func(native.Result)
}

func (b *Broker) takeInbox() *inbox {
	if i, ok := b.inboxes.Get().(*inbox); ok {
		return i
	}
	i := &inbox{broker: b}
	outsideBubble(func() { i.result = make(chan native.Result, 1) })
	i.put = func(result native.Result) {
		b.queue.Waking()
		i.result <- result
	}
	return i
}

// run submits a request and waits for its result.
func (b *Broker) run(ctx context.Context, request *native.Request) (native.Result, error) {
	c, err := b.start(ctx, request)
	if err != nil {
		return native.Result{}, err
	}
	return c.wait(ctx)
}

func (b *Broker) start(ctx context.Context, request *native.Request) (call, error) {
	if !b.isOpened() {
		return call{}, errNotOpened()
	}
	if ctx == nil {
		return call{}, invalid("ctx is nil")
	}
	if err := ctx.Err(); err != nil {
		return call{}, err
	}
	request.Broker = b.handle
	inbox := b.takeInbox()
	done := b.subscribers.track(ctx, request, inbox.put)
	handle, failure := b.queue.Submit(request, done)
	if failure != nil {
		done(native.Result{}) // Ends the tracking.
		b.queue.Resumed()
		return call{}, rejection(request, failure)
	}
	return call{handle, inbox}, nil
}

// wait returns the result of the call, and cancels the call if ctx is done first. Call it only once.
func (c call) wait(ctx context.Context) (native.Result, error) {
	var result native.Result
	if done := ctx.Done(); done == nil {
		result = <-c.inbox.result
	} else {
		select {
		case result = <-c.inbox.result:
		case <-done:
			c.handle.Cancel()
			result = <-c.inbox.result
		}
	}
	c.inbox.broker.queue.Resumed()
	c.inbox.broker.inboxes.Put(c.inbox)
	switch {
	case result.Ticket != 0 && ctx.Err() != nil:
		// The grant overtook the cancellation.
		result.Ticket.Abandon()
		return native.Result{}, ctx.Err()
	case result.Failure == nil:
		return result, nil
	case result.Failure.Status == statusCancelled && ctx.Err() != nil:
		return result, ctx.Err()
	default:
		return result, newError(result.Failure)
	}
}

// rejection converts the failure of a request that did not start. The library reports a freed handle only as stale.
func rejection(request *native.Request, failure *native.Failure) *Error {
	switch {
	case failure.Status != statusStaleHandle:
		return newError(failure)
	case request.Ticket != 0 || request.Call != 0:
		return errFreed()
	default:
		return &Error{Kind: ErrClosed, Key: request.Key, message: "client is closed"}
	}
}
