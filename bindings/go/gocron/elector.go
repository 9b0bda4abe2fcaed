package ticketinggocron

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/go-co-op/gocron/v2"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
)

// ErrNotLeader means that this process is not the leader, so gocron skips the run.
var ErrNotLeader = errors.New("ticketinggocron: not the leader")

// Elector runs jobs only on the leader. Create one with [NewElector], pass [Elector.SchedulerOption] and
// [Elector.MonitorOption] to [gocron.NewScheduler], and call [Elector.Run]. Clocks must be synchronized only for a run
// that is due during a handover.
type Elector struct {
	broker      *ticketing.Broker
	name, value string
	options     []ticketing.AcquireOption
	scheduler   *schedulerMonitor // nil without MonitorOption
	startup     startup

	mu   sync.Mutex
	term *term // nil unless new jobs may start
}

// term is one period of leadership.
type term struct {
	ticket *ticketing.Ticket
	jobs   sync.WaitGroup
}

// NewElector returns a candidate with the arguments of [ticketing.Broker.Elector]. value identifies this process to
// observers. Invalid arguments are reported by [Elector.Run].
func NewElector(broker *ticketing.Broker, name, value string, options ...ticketing.AcquireOption) *Elector {
	return &Elector{broker: broker, name: name, value: value, options: slices.Clone(options)}
}

// SchedulerOption makes a scheduler run its jobs only on the leader, and makes each term last until its jobs have
// returned. A skipped run reports [ErrNotLeader] to a [gocron.AfterLockError] listener.
//
// A run that is due at startup waits up to 2 s for the first campaign of [Elector.Run], and starts if this process
// wins. It is skipped as soon as a leader with another value is seen. Later runs never wait.
//
// It installs the scheduler's locker, because gocron reports the end of a job only to a locker. A job with its own
// locker, or with [gocron.WithDisabledDistributedJobLocker], is therefore exempt from the election. Do not combine it
// with [gocron.WithDistributedElector].
func (e *Elector) SchedulerOption() gocron.SchedulerOption {
	return gocron.WithDistributedLocker(jobTracker{e})
}

type jobTracker struct{ elector *Elector }

func (j jobTracker) Lock(ctx context.Context, _ string) (lock gocron.Lock, err error) {
	if _, err := j.elector.Ticket(); err != nil && j.elector != nil {
		j.elector.startup.wait(ctx)
	}
	err = j.elector.withTerm(func(t *term) {
		t.jobs.Add(1)
		lock = unlocker(func() error { t.jobs.Done(); return nil })
	})
	return lock, err
}

// Run campaigns until ctx is done. It then admits no more jobs, waits for the running ones while the lease is renewed,
// resigns, and returns ctx.Err(). The wait also ends if the lock is lost, so closing the client limits it.
//
// After a loss or a transient error, Run logs a warning and campaigns again. It returns any other error, such as
// [ticketing.ErrClosed] or [ticketing.ErrUnsupported].
func (e *Elector) Run(ctx context.Context) error {
	if e == nil || ctx == nil {
		return fmt.Errorf("%w: the elector or ctx is nil", ticketing.ErrInvalidInput)
	}
	if e.scheduler != nil {
		return e.scheduler.whileStarted(ctx, e.campaign)
	}
	return e.campaign(ctx)
}

func (e *Elector) campaign(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	result := make(chan error, 1)
	finish := func(err error) {
		select {
		case result <- err:
		default:
		}
	}
	period, endStartup := e.startup.begin()
	lead := func(_ context.Context, ticket *ticketing.Ticket) error {
		e.lead(ctx, ticket, endStartup, finish)
		return nil
	}
	elector, err := e.broker.Elector(e.name, e.value, lead, e.options...)
	if err != nil {
		return err
	}
	elector.OnRejected = func(err error) { finish(err); cancel() }
	go endOnOtherLeader(period, endStartup, e.broker, e.name, e.value)
	go func() { finish(elector.Run(ctx)) }()
	return <-result
}

// lead runs one term. ctx is the context of Run, endStartup wakes the waiting runs, and finish makes Run return.
func (e *Elector) lead(ctx context.Context, ticket *ticketing.Ticket, endStartup func(), finish func(error)) {
	t := &term{ticket: ticket}
	e.setTerm(t)
	endStartup()
	<-ticket.Context().Done()
	e.setTerm(nil)
	// After a loss, the jobs must still delay the next term, but not a shutdown.
	loss := ticket.LossContext()
	waiting, end := context.WithCancel(ctx)
	defer end()
	defer context.AfterFunc(loss, func() {
		if cause := context.Cause(loss); errors.Is(cause, ticketing.ErrClosed) {
			finish(cmp.Or(ctx.Err(), cause))
		} else if <-waiting.Done(); ctx.Err() != nil {
			finish(ctx.Err())
		}
	})()
	t.jobs.Wait()
}

// Ticket returns the lock of the current term, or [ErrNotLeader]. gocron cannot interrupt a job when the leadership is
// lost, so call this once at the start of the job, and use the ticket's context and fencing token. Do not release the
// ticket; [ticketing.Ticket.StepDown] passes the leadership on once the running jobs have returned.
func (e *Elector) Ticket() (ticket *ticketing.Ticket, err error) {
	err = e.withTerm(func(t *term) { ticket = t.ticket })
	return ticket, err
}

func (e *Elector) setTerm(t *term) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.term = t
}

// withTerm calls use if a job may start. The term cannot end during that call.
func (e *Elector) withTerm(use func(*term)) error {
	if e == nil {
		return ErrNotLeader
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.term == nil || e.term.ticket.Context().Err() != nil {
		return ErrNotLeader
	}
	use(e.term)
	return nil
}
