package ticketing

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/ticketing-lock/ticketing/bindings/go/internal/logging"
	"github.com/ticketing-lock/ticketing/bindings/go/internal/native"
)

var logs logForwarder

// SetLogger sets the logger of every client in the process. The default, which nil restores, is [slog.Default].
//
// A slow handler delays no call and no renewal. Up to 1,024 records wait for it, and further ones are dropped.
// Closing the last client waits up to 1 s for them.
//
// Records have the attribute logger=ticketing.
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
		// The queue can outlive this client.
		outsideBubble(func() { f.queue, err = native.OpenLog(forward) })
		if err != nil {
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
	if !isLast {
		return
	}
	// This waits for the handler, which may be blocked.
	var closed chan struct{}
	var timeout <-chan time.Time
	outsideBubble(func() {
		closed, timeout = make(chan struct{}), time.After(flushTimeout)
		go func() { queue.Close(); close(closed) }()
	})
	select {
	case <-closed:
	case <-timeout:
	}
}
