package linearizability

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
)

const (
	seed        = 1
	clientCount = 8
	// Longer than a failover, so that a lock that a new leader forgets is a violation, not an expiry.
	lease = 3 * time.Second
	// The lease less the 0.5% that the guarantees allow for clock drift.
	guaranteedLease = lease - lease/200
)

// A workload is a set of clients that compete for the keys and record their operations.
type workload struct {
	t      *testing.T
	start  time.Time
	grants atomic.Int64
	// Stops the clients and waits for them.
	stop func()

	mu      sync.Mutex
	history []operation
	errors  map[ticketing.Kind]int
}

func startWorkload(t *testing.T, addresses string) *workload {
	// Every client warns about every fault.
	ticketing.SetLogger(slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError})))
	ctx, cancel := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	w := &workload{t: t, start: time.Now(), errors: map[ticketing.Kind]int{}}
	w.stop = func() { cancel(); clients.Wait() }
	t.Cleanup(w.stop)
	for id := range clientCount {
		broker, err := ticketing.Connect(addresses)
		if err != nil {
			t.Fatal(err)
		}
		clients.Go(func() {
			defer broker.Close()
			for random := rand.New(rand.NewPCG(seed, uint64(id))); ctx.Err() == nil; {
				w.cycle(ctx, broker, id, random)
			}
		})
	}
	return w
}

// cycle acquires a lock, sometimes renews it, and then releases it or leaves it to expire.
func (w *workload) cycle(ctx context.Context, broker *ticketing.Broker, client int, random *rand.Rand) {
	pause := func() { time.Sleep(time.Duration(random.IntN(20)) * time.Millisecond) }
	pause()
	o := operation{client: client, key: random.IntN(keyCount), start: w.now()}
	wait := time.Duration(random.IntN(3)) * time.Second
	ticket, err := broker.Acquire(ctx, strconv.Itoa(o.key), ticketing.Wait(wait), ticketing.Lease(lease))
	if failure, ok := errors.AsType[*ticketing.Error](err); ok && failure.Kind == ticketing.ErrIndeterminate {
		w.count(err)
		ticket, err = failure.Verify(ctx, lease)
	}
	if err != nil {
		w.count(err)
		return
	}
	o.token = ticket.Token()
	w.record(o, granted, ticket)
	w.grants.Add(1)
	pause()

	if random.IntN(4) == 0 {
		o.start = w.now()
		if err := ticket.Renew(ctx, lease); err != nil {
			w.count(err)
		} else {
			w.record(o, renewed, ticket)
		}
	}
	if random.IntN(200) == 0 {
		_, err := ticket.Detach()
		w.count(err)
		return
	}
	o.start = w.now()
	err = ticket.Release()
	w.count(err)
	// After ErrNotHeld, the key must stay locked until the reported expiry.
	if err == nil {
		w.record(o, released, ticket)
	} else if !errors.Is(err, ticketing.ErrNotHeld) {
		w.record(o, maybeReleased, ticket)
	}
}

func (w *workload) now() time.Duration { return time.Since(w.start) }

// record completes an operation that has just returned.
func (w *workload) record(o operation, kind kind, ticket *ticketing.Ticket) {
	o.kind, o.end = kind, w.now()
	// Both are lower bounds. The second is tighter after a wait in the queue, but says nothing once it is 0.
	o.expiry = o.start + guaranteedLease
	if remaining := ticket.Remaining(); remaining > 0 {
		o.expiry = max(o.expiry, o.end+remaining)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.history = append(w.history, o)
}

// count tallies an error, and fails the test unless a fault can explain it.
func (w *workload) count(err error) {
	if err == nil || errors.Is(err, context.Canceled) {
		return
	}
	failure, ok := errors.AsType[*ticketing.Error](err)
	if !ok || !failure.Transient && failure.Kind != ticketing.ErrNotHeld && failure.Kind != ticketing.ErrNotAcquired {
		w.t.Errorf("unexpected error: %v", err)
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.errors[failure.Kind]++
}

func (w *workload) awaitProgress() {
	target := w.grants.Load() + 100
	await(w.t, "more locks are granted", func() bool { return w.grants.Load() >= target })
}
