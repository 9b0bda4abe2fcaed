package native

// #include <ticketing.h>
import "C"

import (
	"log/slog"
	"strings"
	"sync"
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
}

// OpenLog creates a queue that receives the log records of every client in the process.
func OpenLog(log func(slog.Level, string)) (*Queue, error) {
	q, err := openQueue(func(event *C.ticketing_event) {
		log(logLevels[event.log_level], strings.Join(takeFailure(event.details).Message, ""))
	})
	if err == nil {
		C.ticketing_queue_subscribe_logs(q.handle, C.TICKETING_LOG_DEBUG)
	}
	return q, err
}

func openQueue(receive func(*C.ticketing_event)) (*Queue, error) {
	var handle C.ticketing_queue
	if C.ticketing_queue_open(&handle) != C.TICKETING_OK {
		return nil, syscall.EMFILE
	}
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

// deliver delivers events until none has arrived for waitSecs. It returns false if the queue was freed.
func (q *Queue) deliver(b *batch, waitSecs C.double) bool {
	for C.ticketing_queue_take(q.handle, waitSecs, &b.events[0], batchSize, &b.count) == C.TICKETING_OK {
		if b.count == 0 {
			return true
		}
		for i := range b.count {
			q.receive(&b.events[i])
		}
	}
	return false
}
