package ticketing_test

import (
	"context"
	"io"
	"runtime"
	"sync"
	"testing"
	"time"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	"github.com/ticketing-lock/ticketing/bindings/go/ticketingtest"
)

func leadUntilStopped(ctx context.Context, _ *ticketing.Ticket) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestElectorCampaignsAgainHoweverLeadExits(t *testing.T) {
	logs := captureLogs(t)
	broker := ticketingtest.Start(t).Connect(t)
	var elector *ticketing.Elector
	terms := 0
	elector = must(broker.Elector("election", "value", func(context.Context, *ticketing.Ticket) error {
		switch terms++; terms {
		case 1:
			return io.EOF
		case 2:
			panic("injected")
		case 3:
			runtime.Goexit()
		}
		return elector.Stop(context.Background())
	}, longLease))
	expect(t, elector.Run(t.Context()), nil)
	if terms != 4 || !logs.contains("error=EOF") || !logs.contains("panic=injected") {
		t.Errorf("got %d terms, or a failure was not logged", terms)
	}
	expect(t, errorOf(broker.TryAcquire(t.Context(), "election", longLease)), nil)
}

func TestStopWithAContextOfTheTermDoesNotWait(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	for _, contextOf := range []func(*ticketing.Ticket) context.Context{
		(*ticketing.Ticket).Context,
		(*ticketing.Ticket).LossContext,
		func(ticket *ticketing.Ticket) context.Context { return context.WithoutCancel(ticket.Context()) },
	} {
		var elector *ticketing.Elector
		stopped := make(chan error, 1)
		elector = must(broker.Elector("election", "value", func(_ context.Context, ticket *ticketing.Ticket) error {
			ctx, cancel := context.WithTimeout(contextOf(ticket), time.Minute)
			defer cancel()
			var subtasks sync.WaitGroup
			subtasks.Go(func() { stopped <- elector.Stop(ctx) })
			subtasks.Wait()
			return nil
		}, longLease))
		expect(t, elector.Run(t.Context()), nil)
		expect(t, <-stopped, nil)
	}
}

func TestStepDownEndsOnlyTheTerm(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	tickets := make(chan *ticketing.Ticket, 3)
	lead := func(ctx context.Context, ticket *ticketing.Ticket) error {
		tickets <- ticket
		return leadUntilStopped(ctx, ticket)
	}
	expect(t, must(broker.Elector("election", "value", lead, longLease)).Start(), nil)
	for range 2 {
		ticket := <-tickets
		ticket.StepDown()
		expect(t, context.Cause(ticket.Context()), context.Canceled)
	}
}

func TestStopThatTimesOutKeepsTheLeadership(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	tickets, finish := make(chan *ticketing.Ticket), make(chan error)
	lead := func(_ context.Context, ticket *ticketing.Ticket) error { tickets <- ticket; return <-finish }
	elector := must(broker.Elector("election", "value", lead, longLease))
	expect(t, elector.Start(), nil)
	ticket := <-tickets
	expired, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	expect(t, elector.Stop(expired), context.DeadlineExceeded, "has not stopped")
	<-ticket.Context().Done()
	expect(t, errorOf(broker.TryAcquire(t.Context(), "election", longLease)), ticketing.ErrTimeout)
	if elector.Token() != ticket.Token() {
		t.Error("a draining leader does not report its token")
	}
	close(finish)
	expect(t, elector.Stop(t.Context()), nil)
	if elector.IsLeader() {
		t.Error("a stopped elector is the leader")
	}
}

func TestRunningElectorSurvivesGarbageCollection(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	terms := make(chan error, 100)
	lead := func(ctx context.Context, _ *ticketing.Ticket) error { runtime.GC(); terms <- ctx.Err(); return nil }
	expect(t, must(broker.Elector("election", "value", lead, longLease)).Start(), nil)
	for range 3 {
		expect(t, <-terms, nil)
	}
}

func TestElectorMisuseIsReported(t *testing.T) {
	logs := captureLogs(t)
	broker := ticketingtest.Start(t).Connect(t)
	elector := must(broker.Elector("election", "value", leadUntilStopped))
	for _, warning := range []string{"before start", "more than once"} {
		expect(t, elector.Stop(t.Context()), nil)
		eventually(t, "the warning is logged", func() bool { return logs.contains(warning) })
	}
	expect(t, elector.Start(), ticketing.ErrInvalidInput, "stopped")

	elector = must(broker.Elector("election", "value", leadUntilStopped))
	result := make(chan error)
	go func() { result <- elector.Run(t.Context()) }()
	eventually(t, "the elector is the leader", elector.IsLeader)
	expect(t, elector.Start(), ticketing.ErrInvalidInput, "already started")
	broker.Close()
	expect(t, <-result, ticketing.ErrClosed)
	expect(t, errorOf(broker.Elector("election", "value", leadUntilStopped)), ticketing.ErrClosed)
}
