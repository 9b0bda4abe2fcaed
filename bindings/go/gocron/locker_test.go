package ticketinggocron_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	ticketinggocron "github.com/ticketing-lock/ticketing/bindings/go/gocron"
	"github.com/ticketing-lock/ticketing/bindings/go/internal/testproxy"
	"github.com/ticketing-lock/ticketing/bindings/go/ticketingtest"
)

const (
	// The name is not a valid key.
	jobName = "nightly report"
	// Generous, because the machine may be busy.
	timeout = time.Minute
)

var key = ticketing.KeyFor("app:" + jobName)

// A host is a scheduler with its own client and one job, which runs on demand.
type host struct {
	t         *testing.T
	broker    *ticketing.Broker
	locker    *ticketinggocron.Locker
	scheduler gocron.Scheduler
	job       gocron.Job
	// Receives nil when a run starts, and the lock error when a run is skipped.
	outcomes chan error
}

func startHost(t *testing.T, server *ticketingtest.Server, minHold time.Duration, task func(context.Context), options ...ticketing.AcquireOption) *host {
	h := &host{t: t, broker: server.Connect(t), outcomes: make(chan error, 1)}
	h.locker = ticketinggocron.NewLocker(h.broker, "app:", minHold, options...)
	var err error
	h.scheduler, err = gocron.NewScheduler(gocron.WithDistributedLocker(h.locker), gocron.WithStopTimeout(timeout))
	must(t, err)
	h.job, err = h.scheduler.NewJob(gocron.DurationJob(24*time.Hour), gocron.NewTask(task), gocron.WithName(jobName),
		gocron.WithEventListeners(
			gocron.BeforeJobRuns(func(uuid.UUID, string) { h.outcomes <- nil }),
			gocron.AfterLockError(func(_ uuid.UUID, _ string, err error) { h.outcomes <- err }),
		))
	must(t, err)
	h.scheduler.Start()
	t.Cleanup(func() { _ = h.scheduler.Shutdown() })
	return h
}

func (h *host) run() error {
	h.t.Helper()
	must(h.t, h.job.RunNow())
	return receive(h.t, h.outcomes)
}

func returnAtOnce(context.Context) {}

func waitForShutdown(ctx context.Context) { <-ctx.Done() }

func must(t *testing.T, err error) {
	t.Helper()
	expect(t, err, nil)
}

func expect(t *testing.T, err, expected error) {
	t.Helper()
	if !errors.Is(err, expected) {
		t.Fatalf("got %v, want %v", err, expected)
	}
}

func receive[T any](t *testing.T, channel <-chan T) T {
	t.Helper()
	select {
	case value := <-channel:
		return value
	case <-time.After(timeout):
		t.Fatal("timed out")
		panic("unreachable")
	}
}

func TestJobRunsOnOneHostUntilShutdown(t *testing.T) {
	server := ticketingtest.Start(t)
	// The lease outlasts the test, so only a release can free the lock.
	first := startHost(t, server, 0, waitForShutdown, ticketing.Lease(250*time.Second))
	// The locker tries once, whatever its options.
	second := startHost(t, server, 0, returnAtOnce, ticketing.Wait(time.Hour))
	must(t, first.run())
	expect(t, second.run(), ticketing.ErrTimeout)
	if second.locker.Ticket(jobName) != nil {
		t.Fatal("a skipped job has a ticket")
	}
	must(t, first.scheduler.Shutdown())
	must(t, second.run())
}

func TestMinimumHoldSkipsLateHost(t *testing.T) {
	server := ticketingtest.Start(t)
	first, late := startHost(t, server, 250*time.Second, returnAtOnce), startHost(t, server, 0, returnAtOnce)
	must(t, first.run())
	must(t, first.scheduler.Shutdown())
	expect(t, late.run(), ticketing.ErrTimeout)
	must(t, first.broker.Close())
	expect(t, late.run(), ticketing.ErrTimeout)
}

func TestLockIsReleasedAfterMinimumHold(t *testing.T) {
	h := startHost(t, ticketingtest.Start(t), time.Second, returnAtOnce, ticketing.Lease(250*time.Second))
	start := time.Now()
	must(t, h.run())
	_, err := h.broker.Acquire(t.Context(), key, ticketing.Wait(timeout), ticketing.Lease(time.Minute))
	must(t, err)
	if held := time.Since(start); held < time.Second {
		t.Fatalf("released after %v", held)
	}
}

func TestLongJobKeepsItsLock(t *testing.T) {
	t.Parallel()
	h := startHost(t, ticketingtest.Start(t), 0, waitForShutdown, ticketing.Lease(5*time.Second))
	must(t, h.run())
	_, err := h.broker.Acquire(t.Context(), key, ticketing.Wait(6*time.Second), ticketing.Lease(time.Minute))
	expect(t, err, ticketing.ErrTimeout)
}

func TestClosingTheClientKeepsTheLockOfRunningJob(t *testing.T) {
	t.Parallel()
	server := ticketingtest.Start(t)
	first := startHost(t, server, 0, waitForShutdown, ticketing.Lease(250*time.Second))
	must(t, first.run())
	must(t, first.broker.Close())
	expect(t, startHost(t, server, 0, returnAtOnce).run(), ticketing.ErrTimeout)
}

func TestRunThatLostItsLockIsNotifiedAndBlocksTheNextRun(t *testing.T) {
	t.Parallel()
	h := startHost(t, ticketingtest.Start(t), 0, waitForShutdown, ticketing.Lease(5*time.Second))
	must(t, h.run())
	ticket := h.locker.Ticket(jobName)
	must(t, h.broker.Release(key, ticket.Token()))
	receive(t, ticket.Context().Done())
	expect(t, context.Cause(ticket.Context()), ticketing.ErrLost)
	expect(t, h.run(), ticketing.ErrTimeout)
	if h.locker.Ticket(jobName) != ticket {
		t.Fatal("the ticket of the running job was replaced")
	}
}

func TestOutageIsDistinctFromContention(t *testing.T) {
	t.Parallel()
	server := ticketingtest.Start(t)
	h := startHost(t, server, 0, returnAtOnce)
	server.Stop()
	if err := h.run(); !errors.Is(err, ticketing.ErrIndeterminate) {
		expect(t, err, ticketing.ErrNotConnected)
	}
}

func TestInvalidArgumentsAreReported(t *testing.T) {
	broker := ticketingtest.Start(t).Connect(t)
	for _, locker := range []*ticketinggocron.Locker{
		nil,
		ticketinggocron.NewLocker(nil, "", 0),
		ticketinggocron.NewLocker(broker, "", -time.Second),
	} {
		_, err := locker.Lock(t.Context(), jobName)
		expect(t, err, ticketing.ErrInvalidInput)
	}
}

func TestFailureIsLoggedButContentionIsNot(t *testing.T) {
	var logs strings.Builder
	ticketing.SetLogger(slog.New(slog.NewTextHandler(&logs, nil)))
	defer ticketing.SetLogger(nil)
	server := ticketingtest.Start(t)
	invalid, late := startHost(t, server, -time.Minute, returnAtOnce), startHost(t, server, 0, returnAtOnce)
	_, err := late.broker.Acquire(t.Context(), key, ticketing.Lease(time.Minute))
	must(t, err)
	expect(t, invalid.run(), ticketing.ErrInvalidInput)
	expect(t, late.run(), ticketing.ErrTimeout)
	must(t, errors.Join(invalid.broker.Close(), late.broker.Close())) // Stops the other writers of logs.
	if text := logs.String(); strings.Count(text, "job skipped") != 1 || !strings.Contains(text, "invalid HoldAtLeast") {
		t.Fatalf("got the log %q", text)
	}
}

func TestLostResponseDoesNotSkipTheRun(t *testing.T) {
	// Without a grace period, the client cannot reattach.
	must(t, startHost(t, testproxy.DropResponse(t, ticketingtest.Start(t, "--place-grace", "0"), key), 0, returnAtOnce).run())
}

func TestStoppingAJobSignalsItsTicketAndKeepsTheLock(t *testing.T) {
	for _, stop := range []func(*host) error{
		func(h *host) error { return h.scheduler.Shutdown() },
		func(h *host) error { return h.scheduler.StopJobs() },
		func(h *host) error { return h.scheduler.RemoveJob(h.job.ID()) },
	} {
		running, finish := context.WithCancel(t.Context())
		h := startHost(t, ticketingtest.Start(t), 0, func(context.Context) { <-running.Done() }, ticketing.Lease(250*time.Second))
		must(t, h.run())
		stopped := make(chan error, 1)
		go func() { stopped <- stop(h) }()
		receive(t, h.locker.Ticket(jobName).Context().Done())
		_, err := h.broker.TryAcquire(t.Context(), key, ticketing.Lease(time.Minute))
		expect(t, err, ticketing.ErrTimeout)
		finish()
		must(t, receive(t, stopped))
		_, err = h.broker.Acquire(t.Context(), key, ticketing.Wait(timeout), ticketing.Lease(time.Minute))
		must(t, err)
	}
}
