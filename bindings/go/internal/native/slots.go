package native

// #include <ticketing.h>
import "C"

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"
)

// Name identifies a call, and the ticket that it acquires. Its low bits are the index of a slot, and its high bits
// are that slot's generation. It is never reused, so a context or a timer that outlives its block cannot affect the
// slot's next caller.
type Name uint64

const generation Name = 1 << 28

// Listener receives the signals of a ticket.
type Listener interface {
	// Signal reports that the ticket may have a stop request or a loss. It runs on the reader, and must not block.
	Signal()
}

// slot receives the events of one call or ticket at a time.
type slot struct {
	isEnded chan bool // the completion of the call, and whether that has freed a ticket

	mu       sync.Mutex
	name     Name
	listener Listener
}

// Slots has the calls and tickets of one client. See TICKETING_OP_SLOTS_OPEN.
type Slots struct {
	handle     C.ticketing_slots
	queue      *Queue
	newChannel func() chan bool
	all        atomic.Pointer[[]*slot] // by index; written under mu
	isClosed   atomic.Bool             // written under mu
	completed  chan struct{}           // closed after the last call of closed slots

	mu      sync.Mutex
	unused  []Name // the next name of each unused slot
	pending int    // the library limits the number of calls
}

// OpenSlots creates the slots of a client, and their queue. newChannel returns a channel with a capacity of 1.
func OpenSlots(newChannel func() chan bool) (*Slots, error) {
	s := &Slots{newChannel: newChannel, completed: make(chan struct{})}
	s.all.Store(new([]*slot))
	open := func(queue C.ticketing_queue) {
		const borrows = 1
		request := C.ticketing_request{size: C.sizeof_ticketing_request, operation: C.TICKETING_OP_SLOTS_OPEN, queue: queue, mode: borrows}
		s.handle = execute(&request).slots
		// A ticket stays usable after Close, so only the garbage collector knows when the last one is gone.
		runtime.AddCleanup(s, freeSlots, s.handle)
	}
	var err error
	if s.queue, err = openQueue(open, s.receive); err != nil {
		return nil, err
	}
	return s, nil
}

func freeSlots(handle C.ticketing_slots) {
	execute(&C.ticketing_request{size: C.sizeof_ticketing_request, operation: C.TICKETING_OP_SLOTS_FREE, slots: handle})
}

// Close waits until every call has returned, and frees the queue. Free the client first.
func (s *Slots) Close() {
	s.mu.Lock()
	s.isClosed.Store(true)
	hasPending := s.pending > 0
	s.mu.Unlock()
	if hasPending {
		<-s.completed
	}
	s.queue.Close()
	// No further event can arrive, so the listeners need not stay reachable.
	for _, slot := range *s.all.Load() {
		slot.mu.Lock()
		slot.listener = nil
		slot.mu.Unlock()
	}
}

// Call is a started request. Unless Start has failed, call Wait exactly once.
type Call struct {
	Name   Name
	slots  *Slots
	ends   Name    // the ticket of an OpEnd
	result *Result // of a call that has run on the calling thread
}

// Start starts a request. It can yield to other goroutines, but never waits for the server.
func (s *Slots) Start(r *Request) (Call, *Failure) {
	call := Call{Name: s.startCall(), slots: s}
	if r.Op == OpEnd {
		call.ends = r.Target
	}
	if call.Name != 0 && s.queue.startBatch() {
		defer s.queue.endBatch()
	}
	// Without a name, the client is closed, so the request cannot block. Running it yields the exact error.
	result := r.execute(s.handle, call.Name)
	if call.Name == 0 {
		call.result = new(result)
	} else if result.Failure != nil {
		s.endCall(call.Name, false)
	}
	return call, result.Failure
}

// Wait returns the result of the call, and cancels the call if ctx is done before its claim. With enters, a ticket
// arrives inside its block, and is subscribed to its signals.
func (c Call) Wait(ctx context.Context, enters bool) (result Result) {
	if c.result != nil {
		return *c.result
	}
	s := c.slots
	defer func() { s.endCall(c.Name, result.LockCount > 0) }()
	for {
		if c.await(ctx) {
			s.free(c.ends)
			return Result{IsEnded: true}
		}
		event := s.apply(&C.ticketing_request{operation: C.TICKETING_OP_SLOT_CLAIM, mode: flag(enters)}, c.Name)
		if event.kind != C.TICKETING_EVENT_PENDING {
			result = decode(&event)
			result.Ticket = Ticket{s, c.Name}
			return result
		}
	}
}

// await waits for the event of the call, and reports whether it has freed a ticket.
func (c Call) await(ctx context.Context) (isEnded bool) {
	s, hasEvent := c.slots, true
	events := s.slot(c.Name).isEnded
	if done := ctx.Done(); done == nil {
		isEnded = <-events
	} else {
		select {
		case isEnded = <-events:
		case <-done:
			hasEvent = false
		}
	}
	// This also undoes a grant that has overtaken the cancellation.
	if !hasEvent || ctx.Err() != nil {
		s.apply(&C.ticketing_request{operation: C.TICKETING_OP_SLOT_CANCEL}, c.Name)
	}
	if !hasEvent {
		isEnded = <-events
	}
	return isEnded
}

func (s *Slots) receive(event *C.ticketing_event) {
	name := Name(event.tag)
	slot := s.slot(name)
	if event.kind == C.TICKETING_EVENT_SIGNAL {
		slot.mu.Lock()
		listener, isCurrent := slot.listener, slot.name == name
		slot.mu.Unlock()
		if listener != nil && isCurrent {
			listener.Signal()
		}
		return
	}
	slot.isEnded <- event.kind == C.TICKETING_EVENT_ENDED
}

// apply runs an operation on the call or the ticket with this name.
func (s *Slots) apply(request *C.ticketing_request, target Name) C.ticketing_event {
	defer leave(enter())
	defer runtime.KeepAlive(s)
	request.size, request.slots, request.target = C.sizeof_ticketing_request, s.handle, C.uint64_t(target)
	return execute(request)
}

func (s *Slots) slot(name Name) *slot { return (*s.all.Load())[name%generation] }

// startCall returns the name of a new call, or 0 after Close.
func (s *Slots) startCall() Name {
	s.mu.Lock()
	if len(s.unused) == 0 && !s.isClosed.Load() {
		// Creating the channel can wait for a cleanup, which may need the mutex.
		s.mu.Unlock()
		added := &slot{isEnded: s.newChannel()}
		s.mu.Lock()
		all := append(*s.all.Load(), added)
		added.name = generation + Name(len(all)-1)
		s.all.Store(&all)
		s.unused = append(s.unused, added.name)
	}
	defer s.mu.Unlock()
	if s.isClosed.Load() {
		return 0
	}
	name := s.unused[len(s.unused)-1]
	s.unused, s.pending = s.unused[:len(s.unused)-1], s.pending+1
	return name
}

// endCall frees the slot of a call, unless its ticket now occupies it.
func (s *Slots) endCall(name Name, hasTicket bool) {
	isUnused := !hasTicket && s.slot(name).advance(name)
	s.mu.Lock()
	defer s.mu.Unlock()
	if isUnused {
		s.unused = append(s.unused, name+generation)
	}
	if s.pending--; s.pending == 0 && s.isClosed.Load() {
		close(s.completed)
	}
}

// free frees the slot of a ticket, unless that has already happened.
func (s *Slots) free(name Name) {
	if s.slot(name).advance(name) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.unused = append(s.unused, name+generation)
	}
}

// advance starts the next generation if name is the current one, and reports whether the slot can be reused.
func (s *slot) advance(name Name) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.name != name {
		return false
	}
	s.name, s.listener = name+generation, nil
	// A slot that has used up its generations is retired.
	return s.name > name
}
