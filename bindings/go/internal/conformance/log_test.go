package conformance

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"time"
)

// logged has the warnings of all clients in the process.
var logged sync.Map

type logHandler struct{ slog.Handler }

func (logHandler) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelWarn }
func (h logHandler) WithAttrs([]slog.Attr) slog.Handler             { return h }

func (logHandler) Handle(_ context.Context, record slog.Record) error {
	logged.Store(record.Message, record.Time)
	return nil
}

// waitForLog waits for a warning that contains text, and was written after start.
func waitForLog(ctx context.Context, text string, start time.Time) error {
	for ; ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
		for message, at := range logged.Range {
			if strings.Contains(message.(string), text) && at.(time.Time).After(start) {
				return nil
			}
		}
	}
	return ctx.Err()
}
