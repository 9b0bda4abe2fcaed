package ticketinggocron_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	ticketinggocron "github.com/ticketing-lock/ticketing/bindings/go/gocron"
	"github.com/ticketing-lock/ticketing/bindings/go/ticketingtest"
)

const election = "scheduler"

// A candidate is a scheduler with its own client and one frequent job. It is also that scheduler's monitor.
type candidate struct {
	name        string
	broker      *ticketing.Broker
	elector     *ticketinggocron.Elector
	resign      func()
	stopped     chan error // receives the result of Run
	runs, skips atomic.Int64
}

func (c *candidate) IncrementJob(_ uuid.UUID, _ string, _ []string, status gocron.JobStatus) {
	if status == gocron.Skip {
		c.skips.Add(1)
	}
}

func (*candidate) RecordJobTiming(time.Time, time.Time, uuid.UUID, string, []string) {}

// startCandidates returns candidates in queue order. The first is the leader.
func startCandidates(t *testing.T, server *ticketingtest.Server, lease time.Duration, names ...string) []*candidate {
	var candidates []*candidate
	for i, name := range names {
		c := &candidate{name: name, broker: server.Connect(t), stopped: make(chan error, 1)}
		c.elector = ticketinggocron.NewElector(c.broker, election, name, ticketing.Lease(lease))
		scheduler, err := gocron.NewScheduler(c.elector.SchedulerOption(), gocron.WithMonitor(c))
		must(t, err)
		_, err = scheduler.NewJob(gocron.DurationJob(10*time.Millisecond), gocron.NewTask(func() { c.runs.Add(1) }))
		must(t, err)
		scheduler.Start()
		t.Cleanup(func() { _ = scheduler.Shutdown() })
		ctx, cancel := context.WithCancel(t.Context())
		c.resign = cancel
		go func() { c.stopped <- c.elector.Run(ctx) }()
		waitForQueue(t, c.broker, i)
		candidates = append(candidates, c)
	}
	return candidates
}

func waitForQueue(t *testing.T, broker *ticketing.Broker, length int) {
	t.Helper()
	eventually(t, "the candidates are queued behind a leader", func() bool {
		status, err := broker.Status(t.Context(), election)
		return err == nil && status.Leader != nil && status.Waiters == length
	})
}

func eventually(t *testing.T, description string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(timeout); !condition(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until %s", description)
		}
	}
}

func waitForFiveMore(t *testing.T, description string, counter *atomic.Int64) {
	t.Helper()
	start := counter.Load()
	eventually(t, description, func() bool { return counter.Load() >= start+5 })
}

// expectLeader checks that the job runs on the leader, and is skipped on the followers.
func expectLeader(t *testing.T, leader *candidate, followers ...*candidate) {
	t.Helper()
	waitForFiveMore(t, leader.name+" runs the job", &leader.runs)
	for _, follower := range followers {
		waitForFiveMore(t, follower.name+" skips the job", &follower.skips)
		expectNotLeader(t, follower.elector)
	}
	observed, err := leader.broker.Leader(t.Context(), election)
	if err != nil || observed == nil || observed.Value != leader.name {
		t.Fatalf("got leader %v and error %v, want %s", observed, err, leader.name)
	}
}

func expectNotLeader(t *testing.T, elector *ticketinggocron.Elector) {
	t.Helper()
	_, err := elector.Ticket()
	expect(t, err, ticketinggocron.ErrNotLeader)
}

func expectNoRuns(t *testing.T, candidates ...*candidate) {
	t.Helper()
	for _, c := range candidates {
		if runs := c.runs.Load(); runs != 0 {
			t.Fatalf("%s ran the job %d times without being the leader", c.name, runs)
		}
	}
}

func TestOnlyTheLeaderRunsJobsAndSuccessorsTakeOverInOrder(t *testing.T) {
	t.Parallel()
	// The lease outlasts the test, so only a resignation can elect a successor.
	candidates := startCandidates(t, ticketingtest.Start(t), 250*time.Second, "first", "second", "third")
	first, second, third := candidates[0], candidates[1], candidates[2]
	expectLeader(t, first, second, third)
	expectNoRuns(t, second, third)

	first.resign()
	expect(t, receive(t, first.stopped), context.Canceled)
	expectLeader(t, second, first, third)
	expectNoRuns(t, third)

	must(t, second.broker.Close())
	expect(t, receive(t, second.stopped), ticketing.ErrClosed)
	expectLeader(t, third, first, second)
}

func TestDeposedLeaderStopsRunningJobsAndCampaignsAgain(t *testing.T) {
	t.Parallel()
	candidates := startCandidates(t, ticketingtest.Start(t), 10*time.Second, "first", "second")
	first, second := candidates[0], candidates[1]
	expectLeader(t, first, second)
	ticket, err := first.elector.Ticket()
	must(t, err)

	must(t, second.broker.Release(election, ticket.Token()))
	receive(t, ticket.Context().Done())
	expect(t, context.Cause(ticket.Context()), ticketing.ErrLost)
	expectNotLeader(t, first.elector)
	expectLeader(t, second, first)

	waitForQueue(t, second.broker, 1)
	second.resign()
	expectLeader(t, first, second)
}

func TestRunReturnsPermanentErrors(t *testing.T) {
	broker := ticketingtest.Start(t).Connect(t)
	for _, elector := range []*ticketinggocron.Elector{
		nil,
		ticketinggocron.NewElector(nil, election, "host"),
		ticketinggocron.NewElector(broker, election, ""),
	} {
		expect(t, elector.Run(t.Context()), ticketing.ErrInvalidInput)
		expectNotLeader(t, elector)
	}
}

func TestRunReturnsARejectionByTheServer(t *testing.T) {
	broker, err := ticketing.Connect(ticketingtest.Start(t).Address, ticketing.WithExpectDomain(strings.Repeat("f", 32)))
	must(t, err)
	defer broker.Close()
	elector := ticketinggocron.NewElector(broker, election, "host", ticketing.Wait(time.Second))
	expect(t, elector.Run(t.Context()), ticketing.ErrWrongDomain)
}

func TestLeadershipLastsUntilTheJobsHaveReturned(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	rival := make(chan error, 100)
	expect(t, runOnLeader(t, ctx, broker, func(ticket *ticketing.Ticket) {
		stop()
		<-ticket.Context().Done()
		_, err := broker.Acquire(t.Context(), "billing", ticketing.Wait(time.Second), ticketing.Lease(time.Minute))
		rival <- err
	}), context.Canceled)
	expect(t, receive(t, rival), ticketing.ErrTimeout)
	_, err := broker.TryAcquire(t.Context(), "billing", ticketing.Lease(time.Minute))
	must(t, err)
}

// runOnLeader calls Run for a scheduler with one frequent job.
func runOnLeader(t *testing.T, ctx context.Context, broker *ticketing.Broker, job func(*ticketing.Ticket)) error {
	elector := ticketinggocron.NewElector(broker, "billing", "host")
	scheduler, err := gocron.NewScheduler(elector.SchedulerOption())
	must(t, err)
	t.Cleanup(func() { _ = scheduler.Shutdown() })
	_, err = scheduler.NewJob(gocron.DurationJob(10*time.Millisecond), gocron.NewTask(func() {
		if ticket, err := elector.Ticket(); err == nil {
			job(ticket)
		}
	}), gocron.WithSingletonMode(gocron.LimitModeReschedule))
	must(t, err)
	scheduler.Start()
	result := make(chan error, 1)
	go func() { result <- elector.Run(ctx) }()
	return receive(t, result)
}

func TestHungJobBlocksRunOnlyWhileTheLockIsHeld(t *testing.T) {
	t.Parallel()
	for _, cause := range []error{context.Canceled, ticketing.ErrClosed} {
		broker := ticketingtest.Start(t).Connect(t, ticketing.WithDrainTimeout(0))
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		expect(t, runOnLeader(t, ctx, broker, func(ticket *ticketing.Ticket) {
			if cause == context.Canceled {
				stop()
			}
			broker.Close()
			<-t.Context().Done()
		}), cause)
	}
}

// stops is a program's own monitor. It receives only the events of a scheduler without jobs.
type stops struct {
	gocron.SchedulerMonitor
	count atomic.Int64
}

func (*stops) SchedulerStarted()   {}
func (*stops) SchedulerShutdown()  {}
func (s *stops) SchedulerStopped() { s.count.Add(1) }

func TestOnlyAStartedSchedulerCampaigns(t *testing.T) {
	t.Parallel()
	server := ticketingtest.Start(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	own, stopped := &stops{}, make(chan error, 2)
	start := func(name string, monitor gocron.SchedulerMonitor) gocron.Scheduler {
		elector := ticketinggocron.NewElector(server.Connect(t), election, name, ticketing.Lease(250*time.Second))
		scheduler, err := gocron.NewScheduler(elector.SchedulerOption(), elector.MonitorOption(monitor))
		must(t, err)
		go func() { stopped <- elector.Run(ctx) }()
		return scheduler
	}
	observer := server.Connect(t)
	waitFor := func(name string, waiters int) {
		t.Helper()
		eventually(t, name+" is the leader", func() bool {
			status, err := observer.Status(t.Context(), election)
			return err == nil && status.Leader != nil && status.Leader.Value == name && status.Waiters == waiters
		})
	}
	first, second := start("first", own), start("second", nil)
	second.Start()
	waitFor("second", 0)
	first.Start()
	waitFor("second", 1)
	must(t, second.StopJobs())
	waitFor("first", 0)
	second.Start()
	waitFor("first", 1)
	must(t, first.Shutdown())
	waitFor("second", 0)
	eventually(t, "the program's monitor has the event", func() bool { return own.count.Load() == 1 })
	cancel()
	expect(t, <-stopped, context.Canceled)
	expect(t, <-stopped, context.Canceled)
	must(t, second.Shutdown())
}
