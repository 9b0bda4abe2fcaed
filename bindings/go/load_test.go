package ticketing_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	"github.com/ticketing-lock/ticketing/bindings/go/ticketingtest"
)

// childServerVariable makes the test binary run exitWithWaiters against the server at this address.
const childServerVariable = "TEST_CHILD_SERVER"

func key(i int) string { return fmt.Sprint("key:", i) }

func countThreads() int     { return len(must(os.ReadDir("/proc/self/task"))) }
func countDescriptors() int { return len(must(os.ReadDir("/proc/self/fd"))) }

// waitForQueue polls until a held key has at least this many waiters.
func waitForQueue(broker *ticketing.Broker, key string, waiters int) {
	ctx, cancel := context.WithCancel(context.Background())
	probe := must(broker.Enqueue(ctx, key, longWait, longLease))
	defer probe.Wait()
	defer cancel()
	for deadline := time.Now().Add(2 * time.Minute); time.Now().Before(deadline); time.Sleep(5 * time.Millisecond) {
		if position, _ := probe.Position(ctx); position.Place > 0 && position.Waiters > waiters {
			return
		}
	}
	panic(fmt.Sprintf("%s never had %d waiters", key, waiters))
}

func TestTenThousandWaitersNeedNoThreadEach(t *testing.T) {
	const goroutines, keys = 10_000, 100
	broker := ticketingtest.Start(t).Connect(t)
	var holders []*ticketing.Ticket
	for i := range keys {
		holders = append(holders, must(broker.Acquire(t.Context(), key(i), longLease)))
	}

	var lastTokens [keys]atomic.Uint64
	var inside [keys]atomic.Bool
	var group sync.WaitGroup
	for i := range goroutines {
		work := func(_ context.Context, ticket *ticketing.Ticket) error {
			if inside[i%keys].Swap(true) || lastTokens[i%keys].Swap(ticket.Token()) >= ticket.Token() {
				return errors.New("two holders, or a token that did not increase")
			}
			runtime.Gosched()
			inside[i%keys].Store(false)
			return nil
		}
		group.Go(func() {
			if err := broker.Hold(t.Context(), key(i%keys), work, longWait, longLease); err != nil {
				t.Error(err)
			}
		})
	}
	for i := range keys {
		waitForQueue(broker, key(i), goroutines/keys)
	}
	for _, holder := range holders {
		expect(t, holder.Release(), nil)
	}
	group.Wait()

	// Go does not end idle threads, so this is the peak.
	threads, limit := countThreads(), 50+3*runtime.GOMAXPROCS(0)
	t.Logf("%d threads", threads)
	if threads > limit {
		t.Errorf("the process has %d threads, want at most %d", threads, limit)
	}
}

func TestTenThousandCancellationsLeakNothing(t *testing.T) {
	const cancellations, minGrants, workers, keys = 10_000, 100, 50, 20
	server := ticketingtest.Start(t)
	goroutines, descriptors := runtime.NumGoroutine(), countDescriptors()
	broker := server.Connect(t)

	var cancelled, granted atomic.Int64
	var group sync.WaitGroup
	for worker := range workers {
		random := rand.New(rand.NewPCG(30, uint64(worker)))
		group.Go(func() {
			for range 10 * cancellations / workers {
				if t.Failed() || cancelled.Load() >= cancellations && granted.Load() >= minGrants {
					return
				}
				// From 1 µs to 30 ms, so that a deadline can precede the send, or race with the grant.
				ctx, cancel := context.WithTimeout(t.Context(), time.Duration(1e3*math.Pow(3e4, random.Float64())))
				hold := func() error { granted.Add(1); <-ctx.Done(); return nil }
				first, second := key(random.IntN(keys)), key(random.IntN(keys))
				var ticket *ticketing.Ticket
				var err error
				switch random.IntN(3) {
				case 0:
					if ticket, err = broker.Acquire(ctx, first, longWait, longLease); err == nil {
						err = errors.Join(hold(), ticket.Release())
					}
				case 1:
					work := func(context.Context, *ticketing.Ticket) error { return hold() }
					err = broker.Hold(ctx, first, work, longWait, longLease)
				case 2:
					work := func(context.Context, *ticketing.Tickets) error { return hold() }
					err = broker.HoldAll(ctx, []string{first, second}, work, longWait, longLease)
				}
				cancel()
				if err == context.DeadlineExceeded {
					cancelled.Add(1)
				} else if err != nil {
					t.Error(err)
				}
			}
		})
	}
	group.Wait()
	if cancelled.Load() < cancellations || granted.Load() < minGrants {
		t.Fatalf("only %d cancellations and %d grants", cancelled.Load(), granted.Load())
	}

	// A leaked waiter would be ahead in the queue, and would then hold the lock for its long lease.
	for i := range keys {
		expect(t, must(broker.Acquire(t.Context(), key(i), ticketing.Wait(time.Minute), longLease)).Release(), nil)
	}
	eventually(t, "only the two readers remain", func() bool { return runtime.NumGoroutine() <= goroutines+2 })
	broker.Close()
	eventually(t, "the goroutines have exited", func() bool { return runtime.NumGoroutine() <= goroutines })
	eventually(t, "the descriptors are closed", func() bool { return countDescriptors() <= descriptors })
}

func TestProcessExitsWithWaitersPending(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	child := exec.CommandContext(ctx, must(os.Executable()))
	child.Env = append(os.Environ(), childServerVariable+"="+ticketingtest.Start(t).Address)
	if output, err := child.CombinedOutput(); err != nil || string(output) != "exiting\n" {
		t.Fatalf("%v; output:\n%s", err, output)
	}
}

func exitWithWaiters(address string) {
	const waiters = 1000
	ctx := context.Background()
	broker := must(ticketing.Connect(address))
	must(broker.Acquire(ctx, "key", longLease, ticketing.Keep(time.Hour)))
	for range waiters {
		go func() { must(broker.Acquire(ctx, "key", longWait, longLease)) }()
	}
	waitForQueue(broker, "key", waiters)
	fmt.Println("exiting")
}

func TestKilledServerCausesNoHang(t *testing.T) {
	t.Parallel()
	server := ticketingtest.Start(t)
	broker := server.Connect(t)
	ticket := must(broker.Acquire(t.Context(), "key", ticketing.Lease(5*time.Second), ticketing.Keep(time.Hour)))
	var waiters []*ticketing.Waiter
	for range 100 {
		waiters = append(waiters, must(broker.Enqueue(t.Context(), "key", ticketing.Wait(3*time.Second), longLease)))
	}
	must(waiters[len(waiters)-1].Position(t.Context()))
	server.Stop()

	var group sync.WaitGroup
	defer group.Wait()
	mustFail := func(call func() error) {
		group.Go(func() {
			err := call()
			if e, ok := errors.AsType[*ticketing.Error](err); !ok || !e.Transient {
				t.Errorf("got %v, want a transient error", err)
			}
		})
	}
	for _, waiter := range waiters {
		mustFail(func() error { return errorOf(waiter.Wait()) })
	}
	mustFail(func() error { return errorOf(broker.TryAcquire(t.Context(), "other", longLease)) })
	mustFail(func() error { return broker.Release("other", 1) })
	<-ticket.Context().Done()
	expectLoss(t, context.Cause(ticket.Context()), ticketing.LossRenewalUnconfirmed)
}

func TestCloseRacesWithCalls(t *testing.T) {
	t.Parallel()
	server := ticketingtest.Start(t)
	for round := range 20 {
		broker := server.Connect(t)
		var cycles atomic.Int64
		var group sync.WaitGroup
		for i := range 20 {
			group.Go(func() {
				work := func(context.Context, *ticketing.Ticket) error { cycles.Add(1); return nil }
				var err error
				for err == nil {
					err = broker.Hold(t.Context(), key(round*10+i%10), work, longWait)
				}
				if !errors.Is(err, ticketing.ErrClosed) && !errors.Is(err, ticketing.ErrIndeterminate) {
					t.Error(err)
				}
				broker.Close()
			})
		}
		eventually(t, "the calls are running", func() bool { return cycles.Load() > 20 })
		broker.Close()
		group.Wait()
	}
}
