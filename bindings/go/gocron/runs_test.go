package ticketinggocron_test

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	ticketinggocron "github.com/ticketing-lock/ticketing/bindings/go/gocron"
	"github.com/ticketing-lock/ticketing/bindings/go/ticketingtest"
)

// tally is a monitor that counts the runs and skips of one job, on all hosts.
type tally struct{ runs, skips atomic.Int64 }

func (c *tally) IncrementJob(_ uuid.UUID, name string, _ []string, status gocron.JobStatus) {
	if name == jobName && status == gocron.Skip {
		c.skips.Add(1)
	} else if name == jobName {
		c.runs.Add(1)
	}
}

func (*tally) RecordJobTiming(time.Time, time.Time, uuid.UUID, string, []string) {}

func (c *tally) expect(t *testing.T, runs, skips int64) {
	t.Helper()
	eventually(t, "every host has handled the job", func() bool { return c.runs.Load()+c.skips.Load() >= runs+skips })
	if c.runs.Load() != runs {
		t.Fatalf("got %d runs and %d skips, want %d and %d", c.runs.Load(), c.skips.Load(), runs, skips)
	}
}

func newScheduler(t *testing.T, options ...gocron.SchedulerOption) gocron.Scheduler {
	scheduler, err := gocron.NewScheduler(options...)
	must(t, err)
	t.Cleanup(func() { _ = scheduler.Shutdown() })
	return scheduler
}

func addJob(t *testing.T, scheduler gocron.Scheduler, name string, when gocron.JobDefinition, task func()) gocron.Job {
	job, err := scheduler.NewJob(when, gocron.NewTask(task), gocron.WithName(name))
	must(t, err)
	return job
}

// Apart from the monitor, the schedulers have gocron's defaults. A slow job is due at the same times.
func TestThreeHostsRunEachFiringOnce(t *testing.T) {
	t.Parallel()
	const hosts, firings, interval = 3, 3, 4 * time.Second
	for _, form := range []string{"locker", "claim", "elector"} {
		t.Run(form, func(t *testing.T) {
			t.Parallel()
			server := ticketingtest.Start(t)
			var count tally
			var schedulers []gocron.Scheduler
			for i := range hosts {
				broker := server.Connect(t)
				locker := ticketinggocron.NewLocker(broker, "app:", interval/2)
				elector := ticketinggocron.NewElector(broker, election, "host", ticketing.Lease(250*time.Second))
				scheduler := newScheduler(t, gocron.WithMonitor(&count), map[string]gocron.SchedulerOption{
					"locker":  gocron.WithDistributedLocker(locker),
					"claim":   gocron.WithDistributedLocker(locker),
					"elector": elector.SchedulerOption(),
				}[form])
				if form == "claim" {
					locker.HoldUntilNextRun(scheduler)
				} else if form != "locker" {
					go elector.Run(t.Context())
					waitForQueue(t, broker, i)
				}
				schedulers = append(schedulers, scheduler)
			}
			var times []time.Time
			for i := range firings {
				times = append(times, time.Now().Add(interval/2+time.Duration(i)*interval))
			}
			for _, scheduler := range schedulers {
				when := gocron.OneTimeJob(gocron.OneTimeJobStartDateTimes(times...))
				addJob(t, scheduler, "slow", when, func() { <-t.Context().Done() })
				addJob(t, scheduler, jobName, when, func() {})
				scheduler.Start()
			}
			count.expect(t, firings, (hosts-1)*firings)
		})
	}
}

func TestRunThatQueuesBehindASlowJobRunsOnce(t *testing.T) {
	t.Parallel()
	for _, hosts := range []int64{1, 2} {
		server := ticketingtest.Start(t)
		var count tally
		start := func() (gocron.Scheduler, gocron.Job) {
			locker := ticketinggocron.NewLocker(server.Connect(t), "app:", 0)
			limit := gocron.WithLimitConcurrentJobs(1, gocron.LimitModeWait)
			scheduler := newScheduler(t, gocron.WithDistributedLocker(locker), gocron.WithMonitor(&count), limit)
			locker.HoldUntilNextRun(scheduler)
			scheduler.Start()
			return scheduler, addJob(t, scheduler, jobName, gocron.DurationJob(time.Hour), func() {})
		}
		busy, queued := start()
		started, finished := make(chan struct{}), make(chan struct{})
		finish := sync.OnceFunc(func() { close(finished) })
		defer finish()
		addJob(t, busy, "slow", gocron.OneTimeJob(gocron.OneTimeJobStartImmediately()), func() { close(started); <-finished })
		receive(t, started)
		must(t, queued.RunNow())
		if hosts == 2 {
			_, punctual := start()
			must(t, punctual.RunNow())
			count.expect(t, 1, 0)
			// The lock of the job must not be what prevents a second run.
			ticket, err := server.Connect(t).Acquire(t.Context(), key, ticketing.Wait(timeout), ticketing.Lease(time.Minute))
			must(t, err)
			must(t, ticket.Release())
		}
		finish()
		count.expect(t, 1, hosts-1)
	}
}

func TestClaimEndsBeforeTheNextRunOrWithTheScheduler(t *testing.T) {
	t.Parallel()
	const minHold = 200 * time.Second
	for _, stops := range []bool{false, true} {
		broker := ticketingtest.Start(t).Connect(t)
		var count tally
		locker := ticketinggocron.NewLocker(broker, "app:", minHold)
		scheduler := newScheduler(t, gocron.WithDistributedLocker(locker), gocron.WithMonitor(&count))
		locker.HoldUntilNextRun(scheduler)
		scheduler.Start()
		interval := map[bool]time.Duration{false: minHold/2 + 5*time.Second, true: time.Hour}[stops]
		must(t, addJob(t, scheduler, jobName, gocron.DurationJob(interval), func() {}).RunNow())
		count.expect(t, 1, 0)
		if stops {
			must(t, scheduler.StopJobs())
		}
		_, err := broker.Acquire(t.Context(), ticketing.KeyFor("app:"+jobName+":claim"), ticketing.Wait(timeout), ticketing.Lease(time.Minute))
		must(t, err)
	}
}
