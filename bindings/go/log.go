package ticketing

import (
	"context"
	"log/slog"
	"sync"

	"github.com/ticketing-lock/ticketing/bindings/go/internal/logging"
	"github.com/ticketing-lock/ticketing/bindings/go/internal/native"
)

var logs logForwarder

// SetLogger sets the logger of every client in the process. The default, which nil restores, is [slog.Default].
//
// A slow handler delays no call and no renewal. Up to 1,024 records wait for it, and further ones are dropped.
func SetLogger(logger *slog.Logger) { logging.Custom.Store(logger) }

func logger() *slog.Logger { return logging.Logger() }

// logForwarder passes the library's log records to slog while any client is open. The records are per process, not per
// client. They have their own queue, because a handler is user code and must not run on a client's reader.
type logForwarder struct {
	mu      sync.Mutex
	clients int
	queue   *native.Queue
}

func (f *logForwarder) retain() (err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.clients == 0 {
		forward := func(level slog.Level, message string) { logger().Log(context.Background(), level, message) }
		if f.queue, err = native.OpenQueue(forward); err != nil {
			return err
		}
	}
	f.clients++
	return nil
}

func (f *logForwarder) release() {
	f.mu.Lock()
	f.clients--
	queue, isLast := f.queue, f.clients == 0
	f.mu.Unlock()
	// Outside the mutex, because this waits for the handler.
	if isLast {
		queue.Close()
	}
}
