package ticketinggocron

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/go-co-op/gocron/v2"
)

// MonitorOption makes [Elector.Run] campaign only while the scheduler is started. Without it, a host whose scheduler
// has stopped stays the leader until Run's context is done, and no job runs.
//
// It takes the place of [gocron.WithSchedulerMonitor], because gocron reports a stop only to that one monitor. Pass your
// own monitor, which then receives every event, or nil. Use it for one scheduler, and call it before Run.
func (e *Elector) MonitorOption(monitor gocron.SchedulerMonitor) gocron.SchedulerOption {
	if monitor == nil {
		monitor = noMonitor{}
	}
	e.scheduler = &schedulerMonitor{SchedulerMonitor: monitor, startup: &e.startup, changed: make(chan struct{})}
	return gocron.WithSchedulerMonitor(e.scheduler)
}

// schedulerMonitor tracks whether a scheduler is started.
type schedulerMonitor struct {
	gocron.SchedulerMonitor
	startup *startup

	mu        sync.Mutex
	isStarted bool
	changed   chan struct{} // closed by the next change
}

func (m *schedulerMonitor) SchedulerStarted() { m.set(true); m.SchedulerMonitor.SchedulerStarted() }

func (m *schedulerMonitor) SchedulerStopped() {
	m.set(false)
	m.startup.reset()
	m.SchedulerMonitor.SchedulerStopped()
}

func (m *schedulerMonitor) set(isStarted bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.isStarted != isStarted {
		close(m.changed)
		m.isStarted, m.changed = isStarted, make(chan struct{})
	}
}

// whileStarted calls campaign each time that the scheduler starts, and cancels it when the scheduler stops.
func (m *schedulerMonitor) whileStarted(ctx context.Context, campaign func(context.Context) error) error {
	for ctx.Err() == nil {
		m.mu.Lock()
		isStarted, changed := m.isStarted, m.changed
		m.mu.Unlock()
		period, end := context.WithCancel(ctx)
		go func() {
			select {
			case <-changed:
				end()
			case <-period.Done():
			}
		}()
		if !isStarted {
			<-period.Done()
		} else if err := campaign(period); period.Err() == nil || !errors.Is(err, context.Canceled) {
			end()
			return err
		}
		end()
	}
	return ctx.Err()
}

type noMonitor struct{}

func (noMonitor) SchedulerStarted()                                   {}
func (noMonitor) SchedulerStopped()                                   {}
func (noMonitor) SchedulerShutdown()                                  {}
func (noMonitor) JobRegistered(gocron.Job)                            {}
func (noMonitor) JobUnregistered(gocron.Job)                          {}
func (noMonitor) JobStarted(gocron.Job)                               {}
func (noMonitor) JobRunning(gocron.Job)                               {}
func (noMonitor) JobFailed(gocron.Job, error)                         {}
func (noMonitor) JobCompleted(gocron.Job)                             {}
func (noMonitor) JobExecutionTime(gocron.Job, time.Duration)          {}
func (noMonitor) JobSchedulingDelay(gocron.Job, time.Time, time.Time) {}
func (noMonitor) ConcurrencyLimitReached(string, gocron.Job)          {}
