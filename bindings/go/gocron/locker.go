// Package ticketinggocron makes a gocron job run on only one of the hosts that schedule it. A [Locker] chooses
// the host for each run, and an [Elector] runs all jobs on an elected leader.
//
// Close the client after the scheduler's Shutdown. A running job then keeps its lock for gocron's stop timeout and the
// client's drain timeout.
package ticketinggocron

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-co-op/gocron/v2"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	"github.com/ticketing-lock/ticketing/bindings/go/internal/logging"
)

// Locker is a [gocron.Locker]. Create one with [NewLocker], and pass it to [gocron.WithDistributedLocker].
type Locker struct {
	broker  *ticketing.Broker
	prefix  string
	options []ticketing.AcquireOption
	// The ticket of each job that is running in this process, by name. It is nil during the acquire.
	running sync.Map

	scheduler atomic.Pointer[gocron.Scheduler] // see HoldUntilNextRun
	minHold   time.Duration
	claims    sync.Map // the ticket of each job's latest claim, by name
}

var _ gocron.Locker = (*Locker)(nil)

// NewLocker returns a locker that uses the key [ticketing.KeyFor](prefix + job name). A job without a name has
// that of its function.
//
// A lock stays held for at least minHold, so that a host with a late clock does not repeat a short job.
// Choose more than the clock skew between the hosts, and less than the interval of the job.
// [ticketing.HoldAtLeast] describes the limits. The minimum also applies after a failed run, so a retry is skipped
// until it ends.
//
// The lease is 15 s, and is auto-renewed for up to a day. [ticketing.Lease] and [ticketing.Keep] override that.
// Invalid arguments are returned and logged by [Locker.Lock].
func NewLocker(broker *ticketing.Broker, prefix string, minHold time.Duration, options ...ticketing.AcquireOption) *Locker {
	defaults := []ticketing.AcquireOption{
		ticketing.Lease(15 * time.Second),
		ticketing.Keep(24 * time.Hour),
		ticketing.HoldAtLeast(minHold),
		ticketing.AsHold(),
	}
	// The options may be shared with calls that wait.
	options = append(append(defaults, options...), ticketing.Wait(0))
	return &Locker{broker: broker, prefix: prefix, minHold: minHold, options: options}
}

// Lock tries once to acquire the lock of a job. It fails with [ticketing.ErrTimeout] if the job is running, here or on
// another host, is within its minimum hold, or has already run; see [Locker.HoldUntilNextRun]. gocron skips the run
// after any error, and reports the error only to a [gocron.AfterLockError] listener, so Lock logs every error except
// ErrTimeout and a cancellation. A loss is logged too, because gocron discards the result of the unlock.
func (l *Locker) Lock(ctx context.Context, job string) (_ gocron.Lock, err error) {
	defer func() {
		if err != nil && !errors.Is(err, ticketing.ErrTimeout) && !errors.Is(err, context.Canceled) {
			logging.Logger().Error("job skipped: cannot acquire its lock", "job", job, "error", err)
		}
	}()
	if l == nil || l.broker == nil {
		return nil, fmt.Errorf("%w: the locker has no client", ticketing.ErrInvalidInput)
	}
	// A run can outlive its lock. It must not see the ticket of its successor, whose token would pass a fence.
	if _, isRunning := l.running.LoadOrStore(job, nil); isRunning {
		return nil, fmt.Errorf("%w: job %q is still running in this process", ticketing.ErrTimeout, job)
	}
	ticket, err := l.withClaim(ctx, job, func() (*ticketing.Ticket, error) {
		return l.broker.TryAcquire(ctx, ticketing.KeyFor(l.prefix+job), l.options...)
	})
	if err != nil {
		l.running.Delete(job)
		return nil, err
	}
	l.running.Store(job, ticket)
	// gocron cancels ctx when it stops the scheduler or removes the job.
	unregister := context.AfterFunc(ctx, ticket.RequestStop)
	return unlocker(func() error {
		unregister()
		defer l.running.CompareAndDelete(job, ticket)
		err := ticket.Exit()
		if err != nil {
			// gocron discards this error.
			logging.Logger().Error("job lost its lock", "job", job, "error", err)
		}
		return err
	}), nil
}

// Ticket returns the lock of a job that is running in this process, or nil. gocron cannot interrupt a job whose lock
// is lost, so call this from the job, and use the ticket's context and fencing token. Do not release the ticket.
// Its context is also cancelled when the scheduler stops or the job is removed. The lock stays held until the job
// returns or [ticketing.Broker.Close] stops waiting for it, so close the client after Shutdown.
func (l *Locker) Ticket(job string) *ticketing.Ticket {
	if l == nil {
		return nil
	}
	value, _ := l.running.Load(job)
	ticket, _ := value.(*ticketing.Ticket)
	return ticket
}

// unlocker is a [gocron.Lock].
type unlocker func() error

// Unlock ends the run, even if ctx is done.
func (unlock unlocker) Unlock(context.Context) error { return unlock() }
