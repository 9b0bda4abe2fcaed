// Package worker is the part that the Go subjects share. See the README of the lifecycle test.
package worker

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"os/signal"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
)

// The parameters of the cell.
var (
	Case  = os.Getenv("CASE")
	Key   = os.Getenv("KEY")
	Lease = ticketing.Lease(time.Duration(Must(strconv.Atoi(os.Getenv("LEASE")))) * time.Second)
)

var (
	report     = Must(os.OpenFile(os.Getenv("REPORT"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644))
	hasStarted atomic.Bool
)

// Must panics on an error.
func Must[T any](value T, err error) T {
	Check(err)
	return value
}

// Check panics on an error.
func Check(err error) {
	if err != nil {
		panic(err)
	}
}

// Report appends an event to the report.
func Report(event string) { reportAt(time.Now(), event) }

func reportAt(at time.Time, event string) {
	Must(fmt.Fprintf(report, "%d %s\n", at.UnixMilli(), event))
}

// Connect opens a client as the guide's service does.
func Connect() *ticketing.Broker {
	drain := 25 * time.Second
	if Case == "hang" || Case == "subtask" {
		drain = 2 * time.Second
	}
	return Must(ticketing.FromEnv(ticketing.WithDrainTimeout(drain)))
}

// UntilSIGTERM returns the context of the process.
func UntilSIGTERM() (context.Context, context.CancelFunc) {
	return signal.NotifyContext(context.Background(), syscall.SIGTERM)
}

// OnCancel calls cancel when the case asks for that.
func OnCancel(cancel func()) {
	if Case == "cancel" {
		go func() { waitForGo(); cancel() }()
	}
}

func isGo() bool {
	_, err := os.Stat(os.Getenv("REPORT") + ".go")
	return err == nil
}

func waitForGo() {
	for !isGo() {
		time.Sleep(50 * time.Millisecond)
	}
}

// Run is the protected function. ctx is its usual signal, loss the loss-only one, and end what a subtask calls.
func Run(ctx, loss context.Context, end func()) error {
	if hasStarted.Swap(true) {
		return nil
	}
	Report("start")
	switch Case {
	case "failure":
		go work(ctx, loss)
		waitForGo()
		return errors.New("injected failure")
	case "exit":
		go work(ctx, loss)
		waitForGo()
		os.Exit(3)
	case "subtask":
		go work(ctx, loss)
		var subtask sync.WaitGroup
		subtask.Go(func() { waitForGo(); end() })
		subtask.Wait()
	case "busy":
		// Go preempts a goroutine after 10 ms, so it takes many to delay the client's.
		var workers sync.WaitGroup
		for range 100 {
			workers.Go(func() { work(ctx, loss) })
		}
		workers.Wait()
	default:
		work(ctx, loss)
	}
	return nil
}

func work(ctx, loss context.Context) {
	defer Report("done")
	var stoppedAt time.Time
	for ; ; pause() {
		at, state := time.Now(), "held"
		if ctx.Err() != nil {
			state = "stop"
			if errors.Is(context.Cause(loss), ticketing.ErrLost) {
				state = "lost"
			}
		}
		reportAt(at, "step "+state)
		if state == "stop" && stoppedAt.IsZero() {
			stoppedAt = at
		}
		var isDone bool
		switch Case {
		case "hang":
		case "failure", "exit", "subtask":
			isDone = state != "held"
		case "cancel", "sigterm":
			isDone = state == "lost" || state == "stop" && at.Sub(stoppedAt) >= time.Second
		default:
			isDone = state == "lost" || isGo()
		}
		if isDone {
			return
		}
	}
}

func pause() {
	const step = 50 * time.Millisecond
	if Case != "busy" {
		time.Sleep(step)
		return
	}
	for x, start := 1.0, time.Now(); x > 0 && time.Since(start) < step; {
		x = math.Sqrt(x + 2)
	}
}
