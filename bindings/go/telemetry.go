package ticketing

import (
	"context"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ticketing-lock/ticketing/bindings/go/internal/native"
)

// flushTimeout limits the wait for the remaining events or log records, because their handler may be blocked.
const flushTimeout = time.Second

// maxCompletedCalls is the capacity of the library's event queue.
const maxCompletedCalls = 8192

// EventKind is the kind of an [Event]. Later versions may add kinds.
type EventKind string

const (
	EventAcquire    EventKind = "acquire"    // an acquire has finished, with any outcome
	EventRelease    EventKind = "release"    // a hold has ended; once per grant, even after a loss
	EventLoss       EventKind = "loss"       // a lock was lost; at most once per grant
	EventConnection EventKind = "connection" // the initial connection state, or a change of it
	EventDropped    EventKind = "dropped"    // the handler was too slow
)

// Event is a telemetry event; see [Broker.Subscribe]. Fields that do not apply are zero.
type Event struct {
	Kind  EventKind
	Keys  []string // never use them as metric labels
	Token uint64   // the fencing token of the first key
	Mode  string   // "exclusive", "shared", "multi", "election" or "adopted"
	// Outcome is "acquired", "cancelled" or an error kind such as "timeout" for an acquire, the reason for a loss,
	// and "connected" or "disconnected" for the connection.
	Outcome  string
	Start    time.Time     // of the wait, the hold or the connection state
	Duration time.Duration // of the wait or the hold
	Count    uint64        // of dropped events

	_ struct{}
}

// Subscribe passes the client's telemetry events to handle, in order, on a goroutine of its own. For an acquire, the
// context has the values of the caller's, such as its span.
//
// A handler that blocks or panics affects no lock. Up to 8,192 events wait for it, and further ones are counted in
// [EventDropped]. Both stop and [Broker.Close] end the subscription, and wait up to 1 s for its remaining events.
// Subscribe fails with [ErrInvalidInput] or [ErrClosed].
func (b *Broker) Subscribe(handle func(context.Context, Event)) (stop func(), err error) {
	if !b.isOpened() {
		return nil, errNotOpened()
	}
	if handle == nil {
		return nil, invalid("handle is nil")
	}
	subscription, ok := b.handle.Subscribe()
	if !ok {
		return nil, &Error{Kind: ErrClosed, message: "client is closed"}
	}
	s := &subscriber{handle: handle, done: make(chan struct{}), contexts: make(map[string]context.Context)}
	b.subscribers.set(s, true)
	go func() {
		defer close(s.done)
		subscription.Read(s.deliver)
	}()
	return sync.OnceFunc(func() {
		subscription.Close()
		b.subscribers.set(s, false)
		flush(s)
	}), nil
}

// subscriberList is copied on write, so that a call without subscribers costs one load.
type subscriberList struct {
	mu       sync.Mutex
	list     atomic.Pointer[[]*subscriber]
	lastCall atomic.Uint64
}

func (l *subscriberList) get() []*subscriber {
	if list := l.list.Load(); list != nil {
		return *list
	}
	return nil
}

func (l *subscriberList) set(s *subscriber, isMember bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	list := slices.DeleteFunc(slices.Clone(l.get()), func(other *subscriber) bool { return other == s })
	if isMember {
		list = append(list, s)
	}
	l.list.Store(&list)
}

// track stores ctx for the event of an acquire. Call the result once the call has completed.
func (l *subscriberList) track(ctx context.Context, request *native.Request) (untrack func()) {
	subscribers := l.get()
	if len(subscribers) == 0 || !request.Op.Acquires() {
		return func() {}
	}
	id := strconv.FormatUint(l.lastCall.Add(1), 10)
	request.Context = id
	for _, s := range subscribers {
		s.started(id, context.WithoutCancel(ctx))
	}
	return func() {
		for _, s := range subscribers {
			s.completed(id)
		}
	}
}

func flush(subscribers ...*subscriber) {
	ctx, cancel := context.WithTimeout(context.Background(), flushTimeout)
	defer cancel()
	for _, s := range subscribers {
		select {
		case <-s.done:
		case <-ctx.Done():
		}
	}
}

type subscriber struct {
	handle   func(context.Context, Event)
	done     chan struct{}
	logPanic sync.Once

	mu       sync.Mutex
	contexts map[string]context.Context // by call ID, until the event is delivered
	recent   []string                   // the IDs of the latest completed calls
}

func (s *subscriber) started(id string, ctx context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.contexts[id] = ctx
}

// completed bounds the contexts whose event never arrives, because it was dropped or the call was invalid.
func (s *subscriber) completed(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.recent = append(s.recent, id); len(s.recent) > maxCompletedCalls {
		delete(s.contexts, s.recent[0])
		s.recent = s.recent[1:]
	}
}

func (s *subscriber) takeContext(id string) context.Context {
	s.mu.Lock()
	defer s.mu.Unlock()
	ctx, ok := s.contexts[id]
	if !ok {
		return context.Background()
	}
	delete(s.contexts, id)
	return ctx
}

func (s *subscriber) deliver(r native.Record) {
	defer func() {
		if cause := recover(); cause != nil {
			s.logPanic.Do(func() {
				logger().Error("telemetry subscriber panicked; repetitions are not logged", "panic", cause, "stack", string(debug.Stack()))
			})
		}
	}()
	event := Event{
		Kind: EventKind(r.Kind), Token: r.Token, Mode: r.Mode, Outcome: r.Outcome,
		Start: r.Start, Duration: r.Duration, Count: r.Count,
	}
	if r.Keys != "" {
		event.Keys = strings.Split(r.Keys, " ")
	}
	s.handle(s.takeContext(r.Context), event)
}
