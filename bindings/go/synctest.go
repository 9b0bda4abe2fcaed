package ticketing

import (
	"runtime"
	"sync/atomic"
	"time"
)

// inBubble reports whether the caller runs in a testing/synctest bubble, whose fake clock has no monotonic reading.
// Using a bubble's channel or timer from outside is a fatal error.
func inBubble() bool { return isBubbleTime(time.Now()) }

func isBubbleTime(now time.Time) bool { return now == now.Round(0) }

// outsideBubble calls function so that the channels and goroutines that it creates belong to no bubble.
func outsideBubble(function func()) {
	if !inBubble() {
		function()
		return
	}
	// Only cleanups and finalizers are documented to leave a bubble. The atomic orders memory in both directions.
	var pending atomic.Pointer[func()]
	pending.Store(&function)
	runtime.AddCleanup(new(*byte), func(struct{}) { (*pending.Load())(); pending.Store(nil) }, struct{}{})
	for pending.Load() != nil {
		runtime.GC()
	}
}

// newChannel creates the channel of a slot, which the reader and later callers also use.
func newChannel() (channel chan bool) {
	outsideBubble(func() { channel = make(chan bool, 1) })
	return channel
}
