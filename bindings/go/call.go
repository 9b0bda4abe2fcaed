package ticketing

import (
	"context"

	"github.com/ticketing-lock/ticketing/bindings/go/internal/native"
)

// call is a submitted request.
type call struct {
	native.Call
	untrack func()
}

// run submits a request and waits for its result.
func (b *Broker) run(ctx context.Context, request *native.Request) (native.Result, error) {
	c, err := b.start(ctx, request)
	if err != nil {
		return native.Result{}, err
	}
	return c.wait(ctx, false)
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
	untrack := b.subscribers.track(ctx, request)
	started, failure := b.slots.Start(request)
	if failure != nil {
		untrack()
		return call{}, rejection(request, failure)
	}
	return call{started, untrack}, nil
}

// wait returns the result of the call, and cancels the call if ctx is done first. Call it only once. With enters, a
// ticket arrives inside its block.
func (c call) wait(ctx context.Context, enters bool) (native.Result, error) {
	result := c.Wait(ctx, enters)
	c.untrack()
	switch {
	case result.Failure == nil:
		return result, nil
	case result.Failure.Status == statusCancelled && ctx.Err() != nil:
		return result, ctx.Err()
	default:
		return result, newError(result.Failure)
	}
}

// rejection converts the failure of a request that did not start. The library reports a freed client only as stale.
func rejection(request *native.Request, failure *native.Failure) *Error {
	if failure.Status == statusStaleHandle {
		return &Error{Kind: ErrClosed, Key: request.Key, message: "client is closed"}
	}
	return newError(failure)
}

// asError converts the failure of an operation on a ticket, if there is one.
func asError(failure *native.Failure) error {
	if failure == nil {
		return nil
	}
	return newError(failure)
}
