package native

// #include <ticketing.h>
import "C"

import (
	"log/slog"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
)

// batchSize is the maximum number of events per call into the library.
const batchSize = 64

var logLevels = map[C.int]slog.Level{
	C.TICKETING_LOG_ERROR: slog.LevelError,
	C.TICKETING_LOG_WARN:  slog.LevelWarn,
	C.TICKETING_LOG_INFO:  slog.LevelInfo,
	C.TICKETING_LOG_DEBUG: slog.LevelDebug,
}

// Queue is a completion queue and its reader goroutine. A pending call occupies no thread, and the library never
// calls into Go.
type Queue struct {
	handle     C.ticketing_queue
	poller     poller
	log        func(slog.Level, string)
	reader     sync.WaitGroup
	completed  chan struct{} // closed after the last call of a closed queue
	waking     atomic.Int64  // goroutines that have a result, but have not resumed yet
	isBatching atomic.Bool

	mu        sync.Mutex
	callbacks map[C.uint64_t]func(Result) // by tag; the library limits the number of pending calls
	lastTag   C.uint64_t
	closed    bool
}

// OpenQueue creates a queue. Unless log is nil, it receives the log records of every client in the process.
func OpenQueue(log func(slog.Level, string)) (*Queue, error) {
	var handle C.ticketing_queue
	if C.ticketing_queue_open(&handle) != C.TICKETING_OK {
		return nil, syscall.EMFILE
	}
	q := &Queue{handle: handle, log: log}
	q.callbacks, q.completed = make(map[C.uint64_t]func(Result)), make(chan struct{})
	if err := q.openPoller(); err != nil {
		C.ticketing_queue_free(handle)
		return nil, err
	}
	if log != nil {
		C.ticketing_queue_subscribe_logs(handle, C.TICKETING_LOG_DEBUG)
	}
	q.reader.Go(q.read)
	return q, nil
}

// Submit starts a request. Unless it fails, done is called exactly once, on the reader, and must not block.
func (q *Queue) Submit(r *Request, done func(Result)) (Call, *Failure) {
	call, _, failure := q.submit(r, done)
	return call, failure
}

// Wait identifies a pending wait for a ticket's signal. The zero value is ready for one submission.
type Wait struct {
	tag  C.uint64_t
	call atomic.Uint64 // stored after tag
}

// IsSubmitted reports whether the wait was submitted, and no withdrawal has been attempted.
func (w *Wait) IsSubmitted() bool { return w.call.Load() != 0 }

// SubmitWait is like Submit, but done is not called after a successful Withdraw.
func (q *Queue) SubmitWait(w *Wait, r *Request, done func(Result)) *Failure {
	call, tag, failure := q.submit(r, done)
	if call != 0 {
		w.tag = tag
		w.call.Store(uint64(call))
	}
	return failure
}

// Withdraw removes a wait unless its signal is near, which spares the client thread and the reader its completion.
func (q *Queue) Withdraw(w *Wait) {
	if !w.IsSubmitted() {
		return
	}
	defer leave(enter())
	event := execute(&C.ticketing_request{
		size:      C.sizeof_ticketing_request,
		operation: C.TICKETING_OP_WITHDRAW,
		queue:     q.handle,
		call:      C.ticketing_call{id: C.uint64_t(w.call.Swap(0))},
	})
	if event.status == C.TICKETING_OK {
		q.unregister(w.tag)
	} else {
		Details(event.details.id).Free()
	}
}

func (q *Queue) submit(r *Request, done func(Result)) (Call, C.uint64_t, *Failure) {
	tag, ok := q.register(done)
	if !ok {
		// The client is closed, so the request cannot block. Running it frees its ticket and yields the exact error.
		result := r.Execute()
		if result.Failure == nil {
			done(result)
		}
		return 0, 0, result.Failure
	}
	defer leave(enter())
	var pinner runtime.Pinner
	defer pinner.Unpin()
	request := r.encode(&pinner)
	request.tag = tag
	var out struct {
		call    C.ticketing_call
		details C.ticketing_details
	}
	if C.ticketing_submit(q.handle, &request, &out.call, &out.details) != C.TICKETING_OK {
		q.unregister(tag)
		return 0, 0, takeFailure(out.details)
	}
	return Call(out.call.id), tag, nil
}

// Waking announces that a goroutine is about to get a result, after which it must call Resumed. While several are
// waking, their next requests share one write.
func (q *Queue) Waking() {
	if q.waking.Add(1) > 1 && !q.isBatching.Load() {
		C.ticketing_queue_batch(q.handle, 1)
		q.isBatching.Store(true)
	}
}

// Resumed ends the batch if the caller is the last goroutine to resume.
func (q *Queue) Resumed() {
	if q.waking.Add(-1) == 0 && q.isBatching.Swap(false) {
		C.ticketing_queue_batch(q.handle, 0)
	}
}

// Close delivers the remaining events and frees the queue. Free the queue's client first.
func (q *Queue) Close() {
	q.mu.Lock()
	q.closed = true
	hasPending := len(q.callbacks) > 0
	q.mu.Unlock()
	if hasPending {
		<-q.completed
	}
	q.free()
}

func (q *Queue) register(done func(Result)) (tag C.uint64_t, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return 0, false
	}
	q.lastTag++
	q.callbacks[q.lastTag] = done
	return q.lastTag, true
}

func (q *Queue) unregister(tag C.uint64_t) func(Result) {
	q.mu.Lock()
	defer q.mu.Unlock()
	done := q.callbacks[tag]
	delete(q.callbacks, tag)
	if q.closed && len(q.callbacks) == 0 {
		close(q.completed)
	}
	return done
}

// batch has the outputs of ticketing_queue_take. They escape to the heap, so a reader reuses them.
type batch struct {
	events [batchSize]C.ticketing_event
	count  C.size_t
}

func newBatch() *batch {
	return &batch{events: [batchSize]C.ticketing_event{{size: C.sizeof_ticketing_event}}}
}

// deliver delivers events until none has arrived for waitSecs. It returns false if the queue was freed.
func (q *Queue) deliver(b *batch, waitSecs C.double) bool {
	for C.ticketing_queue_take(q.handle, waitSecs, &b.events[0], batchSize, &b.count) == C.TICKETING_OK {
		if b.count == 0 {
			return true
		}
		for i := range b.count {
			if event := &b.events[i]; event.log_level != 0 {
				q.log(logLevels[event.log_level], strings.Join(takeFailure(event.details).Message, ""))
			} else {
				q.unregister(event.tag)(decode(event))
			}
		}
	}
	return false
}
