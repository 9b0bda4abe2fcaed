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
	handle  C.ticketing_queue
	poller  poller
	receive func(*C.ticketing_event) // called on the reader, and must not block
	reader  sync.WaitGroup

	// During a loan, a take and the end of a batch do I/O, and one that overlaps another wakes the library's thread
	// instead. A call outside a batch does I/O too, but needs no mutex, because its caller is usually the only one.
	turn       sync.Mutex
	isCrowded  atomic.Bool // whether the last events were several
	isBatching atomic.Bool
}

// OpenLog creates a queue that receives the log records of every client in the process.
func OpenLog(log func(slog.Level, string)) (*Queue, error) {
	subscribe := func(handle C.ticketing_queue) { C.ticketing_queue_subscribe_logs(handle, C.TICKETING_LOG_DEBUG) }
	return openQueue(subscribe, func(event *C.ticketing_event) {
		log(logLevels[event.log_level], strings.Join(takeFailure(event.details).Message, ""))
	})
}

// openQueue calls configure before the reader starts, because that can change the queue's descriptor.
func openQueue(configure func(C.ticketing_queue), receive func(*C.ticketing_event)) (*Queue, error) {
	var handle C.ticketing_queue
	if C.ticketing_queue_open(&handle) != C.TICKETING_OK {
		return nil, syscall.EMFILE
	}
	configure(handle)
	q := &Queue{handle: handle, receive: receive}
	if err := q.openPoller(); err != nil {
		C.ticketing_queue_free(handle)
		return nil, err
	}
	q.reader.Go(q.read)
	return q, nil
}

// batch has the outputs of ticketing_queue_take. They escape to the heap, so a reader reuses them.
type batch struct {
	events [batchSize]C.ticketing_event
	count  C.size_t
}

func newBatch() *batch {
	return &batch{events: [batchSize]C.ticketing_event{{size: C.sizeof_ticketing_event}}}
}

// deliver waits up to waitSecs for an event, and delivers all that have arrived. It returns false if the queue was freed.
func (q *Queue) deliver(b *batch, waitSecs C.double) bool {
	for q.take(b, waitSecs) {
		if b.count > 0 {
			q.isCrowded.Store(b.count > 1)
		}
		for i := range b.count {
			q.receive(&b.events[i])
		}
		if b.count < batchSize {
			return true
		}
	}
	return false
}

func (q *Queue) take(b *batch, waitSecs C.double) bool {
	if waitSecs == 0 {
		q.turn.Lock()
		defer q.turn.Unlock()
	}
	return C.ticketing_queue_take(q.handle, waitSecs, &b.events[0], batchSize, &b.count) == C.TICKETING_OK
}

// startBatch starts a batch if other goroutines are likely to submit too, and reports whether the caller must end it.
func (q *Queue) startBatch() bool {
	isFirst := q.isCrowded.Load() && !q.isBatching.Load() && q.isBatching.CompareAndSwap(false, true)
	if isFirst {
		C.ticketing_queue_batch(q.handle, 1)
	}
	return isFirst
}

// endBatch lets the runnable goroutines add their requests, and then sends them in one write.
func (q *Queue) endBatch() {
	runtime.Gosched()
	q.turn.Lock()
	defer q.turn.Unlock()
	q.isBatching.Store(false)
	C.ticketing_queue_batch(q.handle, 0)
}
