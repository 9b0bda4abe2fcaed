//go:build unix

package native

// #include <ticketing.h>
import "C"

import (
	"os"
	"syscall"
	"time"
)

// poller is the queue's descriptor in Go's network poller, where the reader waits without a thread.
type poller = *os.File

func (q *Queue) openPoller() error {
	var descriptor C.int
	C.ticketing_queue_fd(q.handle, &descriptor)
	// An os.File closes its descriptor, so it needs its own. A daemon may still redirect the standard descriptors.
	const minDescriptor = 3
	duplicate, _, errno := syscall.Syscall(syscall.SYS_FCNTL, uintptr(descriptor), syscall.F_DUPFD_CLOEXEC, minDescriptor)
	if errno != 0 {
		return errno
	}
	// NewFile adds only a non-blocking descriptor to the poller. A failure is reported below.
	_ = syscall.SetNonblock(int(duplicate), true)
	q.poller = os.NewFile(duplicate, "ticketing queue")
	// A deadline can be set only if the poller has accepted the descriptor.
	err := q.poller.SetReadDeadline(time.Time{})
	if err != nil {
		q.poller.Close()
	}
	return err
}

// read delivers events until the poller is closed.
func (q *Queue) read() {
	b := newBatch()
	if conn, err := q.poller.SyscallConn(); err == nil {
		// The poller is edge-triggered, so this must empty the queue. Its only outcome is that the file was closed.
		_ = conn.Read(func(uintptr) (stop bool) {
			q.deliver(b, 0)
			return false
		})
	}
	q.deliver(b, 0) // The log records of the shutdown.
}

// Close stops the reader and frees the queue.
func (q *Queue) Close() {
	q.poller.Close()
	q.reader.Wait()
	C.ticketing_queue_free(q.handle)
}
