package ticketing

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/ticketing-lock/ticketing/bindings/go/internal/native"
)

// Elector campaigns until it is stopped, and calls a function during each term as the leader. Create one with
// [Broker.Elector]. It can be started once.
type Elector struct {
	// OnRejected, if it is set before the start, receives the errors that an operator has to fix, such as [ErrAuth] and
	// [ErrUnsupported]. The elector also logs them, and retries.
	OnRejected func(error)

	acquisition *acquisition
	handle      native.Elector
	name        string
	lead        func(context.Context, *Ticket) error
	stopped     atomic.Bool
	callback    callbackGoroutine // runs lead or OnRejected

	mu   sync.Mutex
	done chan struct{} // nil before the start; closed after the last term
}

// termKey marks the contexts of an elector's terms, and those derived from them.
type termKey struct{ elector *Elector }

// Elector creates a candidate with the arguments of [Broker.Campaign]. Start it with [Elector.Run] or [Elector.Start].
//
// Each call of lead is a block like [Broker.Hold], and calls never overlap. When lead returns or panics, the elector logs
// any failure, resigns and campaigns again. It also campaigns through outages and rejections, with backoff, so [Wait]
// has no effect and [Deadline] is invalid.
//
// It fails with [ErrInvalidInput] or [ErrClosed].
func (b *Broker) Elector(
	name, value string, lead func(context.Context, *Ticket) error, options ...AcquireOption,
) (*Elector, error) {
	if !b.isOpened() {
		return nil, errNotOpened()
	}
	if lead == nil {
		return nil, invalid("lead is nil")
	}
	request := &native.Request{Op: native.OpElectorOpen, Broker: b.handle, Key: name, Value: value}
	a, err := b.newAcquisition(context.Background(), request, append(slices.Clip(options), ignoreValidWait))
	if err != nil {
		return nil, err
	}
	result := request.Execute()
	if result.Failure != nil {
		return nil, rejection(request, result.Failure)
	}
	a.hasWork = true
	e := &Elector{acquisition: a, handle: result.Elector, name: name, lead: lead}
	runtime.AddCleanup(e, native.Elector.Free, e.handle)
	return e, nil
}

func ignoreValidWait(a *acquisition) {
	if wait, _ := a.options["wait"].(float64); wait >= 0 {
		delete(a.options, "wait")
	}
}

// Start starts to campaign in the background. It fails with [ErrInvalidInput] if the elector was already started or
// stopped, and with [ErrClosed].
func (e *Elector) Start() error { return e.start(context.Background()) }

// Run is like [Elector.Start], but blocks until the elector has stopped and resigned. The context passed to lead is
// derived from ctx. When ctx is done, Run stops the elector, waits for lead however long that takes, and returns
// ctx.Err(). It returns nil after [Elector.Stop], and [ErrClosed] after [Broker.Close].
func (e *Elector) Run(ctx context.Context) error {
	if err := e.start(ctx); err != nil {
		return err
	}
	select {
	case <-e.done:
	case <-ctx.Done():
		if !e.stopped.Swap(true) {
			e.handle.Stop()
		}
		<-e.done
	}
	if ctx.Err() == nil && !e.stopped.Load() {
		return &Error{Kind: ErrClosed, Key: e.name, message: "client is closed"}
	}
	return ctx.Err()
}

// Stop cancels the context of lead, waits for lead while the lease is renewed, and resigns. A standby stops
// immediately. If ctx is done first, the stop continues and the error matches ctx.Err().
//
// Stop does not wait if ctx is derived from a context of the term, or if lead itself calls it. With any other context,
// a goroutine that lead waits for would wait for itself. To end only the current term, use [Ticket.StepDown].
//
// A second Stop, or one before the start, logs a warning.
//
// For a function that may hang, rely on the time limit of [Broker.Close] instead.
func (e *Elector) Stop(ctx context.Context) error {
	if err := e.check(ctx); err != nil {
		return err
	}
	e.mu.Lock()
	e.stopped.Store(true)
	e.handle.Stop()
	done := e.done
	e.mu.Unlock()
	if done == nil || ctx.Value(termKey{e}) != nil || e.callback.isCurrent() {
		return nil
	}
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		const format = "ticketing: elector %q has not stopped yet; its lease is renewed until its function returns: %w"
		return fmt.Errorf(format, e.name, ctx.Err())
	}
}

// Token returns the fencing token of the current term, or 0 unless this candidate is the leader.
func (e *Elector) Token() uint64 {
	if e == nil {
		return 0
	}
	return e.handle.Token()
}

// IsLeader reports whether this candidate is the leader. The result can be outdated, so fence writes with the token.
func (e *Elector) IsLeader() bool { return e.Token() != 0 }

func (e *Elector) check(ctx context.Context) error {
	if e == nil || e.handle == 0 {
		return invalid("the Elector is nil or zero: create it with Broker.Elector")
	}
	if ctx == nil {
		return invalid("ctx is nil")
	}
	return nil
}

func (e *Elector) start(ctx context.Context) error {
	if err := e.check(ctx); err != nil {
		return err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	request := native.Request{Op: native.OpElectorStart, Elector: e.handle}
	if failure := request.Execute().Failure; failure != nil {
		return newError(failure)
	}
	e.acquisition.parent, e.done = context.WithValue(ctx, termKey{e}, true), make(chan struct{})
	go e.campaign(ctx)
	return nil
}

// campaign is the elector's loop. The library logs failed campaigns, and backs off.
func (e *Elector) campaign(ctx context.Context) {
	defer close(e.done)
	for ctx.Err() == nil {
		h, err := e.acquisition.run(ctx, &native.Request{Op: native.OpElectorNext, Elector: e.handle, Key: e.name})
		failure, failed := errors.AsType[*Error](err)
		switch {
		case h != nil:
			e.call(func() { e.runTerm(h) })
		case err == nil:
			return
		case e.OnRejected != nil && failed && !failure.Transient && failure.Kind != ErrClosed:
			e.call(func() { e.OnRejected(err) })
		}
	}
}

func (e *Elector) runTerm(h *holding) {
	err := runBlock(h, func(ctx context.Context, ticket *Ticket) error {
		// A goroutine that lead started may still be in a block of its own.
		defer h.RequestStop()
		err := e.lead(ctx, ticket)
		if err != nil && !errors.Is(err, ctx.Err()) && !errors.Is(err, context.Cause(ctx)) {
			logger().Error("election function failed; resigning", "name", e.name, "error", err)
		}
		return nil
	})
	if errors.Is(err, ErrLost) {
		logger().Warn("leadership was lost during the term", "name", e.name, "error", err)
	}
}

// call runs the user's code in its own goroutine, so that neither a panic nor runtime.Goexit ends the loop.
func (e *Elector) call(function func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer func() {
			if value := recover(); value != nil {
				logger().Error("election function panicked", "name", e.name, "panic", value, "stack", string(debug.Stack()))
			}
		}()
		e.callback.setCurrent()
		function()
	}()
	<-done
}
