package ticketinggocron_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"

	ticketinggocron "github.com/ticketing-lock/ticketing/bindings/go/gocron"
	"github.com/ticketing-lock/ticketing/bindings/go/ticketingtest"
)

// scheduleAtStartup returns a job that is due when its scheduler starts. The channel receives nil when a run starts,
// and the lock error when a run is skipped.
func scheduleAtStartup(t *testing.T, options ...gocron.SchedulerOption) (gocron.Scheduler, gocron.Job, chan error) {
	scheduler, err := gocron.NewScheduler(options...)
	must(t, err)
	t.Cleanup(func() { _ = scheduler.Shutdown() })
	outcomes := make(chan error, 1)
	job, err := scheduler.NewJob(gocron.DurationJob(24*time.Hour), gocron.NewTask(func() { outcomes <- nil }),
		gocron.WithStartAt(gocron.WithStartImmediately()),
		gocron.WithEventListeners(gocron.AfterLockError(func(_ uuid.UUID, _ string, err error) { outcomes <- err })))
	must(t, err)
	return scheduler, job, outcomes
}

func TestRunAtStartupWaitsForTheFirstCampaign(t *testing.T) {
	t.Parallel()
	elector := ticketinggocron.NewElector(ticketingtest.Start(t).Connect(t), election, "host")
	scheduler, _, outcomes := scheduleAtStartup(t, elector.SchedulerOption())
	scheduler.Start()
	go elector.Run(t.Context())
	must(t, receive(t, outcomes))
}

func TestEachStartOfAMonitoredSchedulerWaitsForItsCampaign(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	elector := ticketinggocron.NewElector(broker, election, "host")
	scheduler, _, outcomes := scheduleAtStartup(t, elector.SchedulerOption(), elector.MonitorOption(nil))
	go elector.Run(t.Context())
	for range 2 {
		scheduler.Start()
		must(t, receive(t, outcomes))
		must(t, scheduler.StopJobs())
		eventually(t, "the leader resigns", func() bool {
			status, err := broker.Status(t.Context(), election)
			return err == nil && status.Holders == 0
		})
	}
}

// In a rolling deployment, the old leader can run a firing and resign while the same firing waits on the new host.
func TestRunThatWasDueUnderAnotherLeaderIsNotRepeated(t *testing.T) {
	t.Parallel()
	server := ticketingtest.Start(t)
	old := startCandidates(t, server, 250*time.Second, "old")[0]
	elector := ticketinggocron.NewElector(server.Connect(t), election, "new")
	scheduler, _, outcomes := scheduleAtStartup(t, elector.SchedulerOption(), elector.MonitorOption(nil))
	go elector.Run(t.Context())
	scheduler.Start()
	waitForQueue(t, old.broker, 1)
	defer time.AfterFunc(time.Second, old.resign).Stop()
	expect(t, receive(t, outcomes), ticketinggocron.ErrNotLeader)
}

func TestOnlyRunsAtStartupWait(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		// Without Run, no campaign ever has a result.
		elector := ticketinggocron.NewElector(nil, election, "host")
		scheduler, job, outcomes := scheduleAtStartup(t, elector.SchedulerOption())
		start := time.Now()
		scheduler.Start()
		expect(t, <-outcomes, ticketinggocron.ErrNotLeader)
		must(t, job.RunNow())
		expect(t, <-outcomes, ticketinggocron.ErrNotLeader)
		if waited := time.Since(start); waited != 2*time.Second {
			t.Errorf("two runs waited %v of virtual time, want 2s", waited)
		}
	})
}

func TestShutdownEndsTheWaitAtStartup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		scheduler, _, outcomes := scheduleAtStartup(t, ticketinggocron.NewElector(nil, election, "host").SchedulerOption())
		start := time.Now()
		scheduler.Start()
		synctest.Wait()
		must(t, scheduler.Shutdown())
		expect(t, <-outcomes, ticketinggocron.ErrNotLeader)
		if waited := time.Since(start); waited != 0 {
			t.Errorf("the shutdown waited %v of virtual time", waited)
		}
	})
}
