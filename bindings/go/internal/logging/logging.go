// Package logging holds the logger that the SDK shares with its adapters.
package logging

import (
	"log/slog"
	"sync/atomic"
)

// Custom is the argument of ticketing.SetLogger.
var Custom atomic.Pointer[slog.Logger]

// Logger returns the custom logger, or else the default.
func Logger() *slog.Logger {
	if logger := Custom.Load(); logger != nil {
		return logger
	}
	return slog.Default().With("logger", "ticketing")
}
