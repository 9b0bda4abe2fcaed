package native

// #include <ticketing.h>
import "C"

// poller is empty: on Windows, the reader blocks its thread in the library.
type poller struct{}

func (q *Queue) openPoller() error { return nil }

// read delivers events until the queue is freed.
func (q *Queue) read() {
	const waitSecs = 3600
	for b := newBatch(); q.deliver(b, waitSecs); {
	}
}

// Close frees the queue, which stops the reader.
func (q *Queue) Close() {
	q.deliver(newBatch(), 0) // The log records of the shutdown.
	C.ticketing_queue_free(q.handle)
	q.reader.Wait()
}
