package ticketing_test

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"runtime"
	"testing"
	"time"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	"github.com/ticketing-lock/ticketing/bindings/go/ticketingtest"
)

func errorOf[T any](_ T, err error) error { return err }

func expectLoss(t *testing.T, err error, reason ticketing.LossReason) {
	t.Helper()
	if e, ok := errors.AsType[*ticketing.Error](err); !ok || !errors.Is(err, ticketing.ErrLost) || e.LossReason != reason {
		t.Fatalf("got %v, want a loss with the reason %s", err, reason)
	}
}

func TestErrorsMatchOnlyTheirKind(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	defer must(broker.Acquire(t.Context(), "key", longLease)).Release()
	err := errorOf(broker.TryAcquire(t.Context(), "key", longLease))
	expect(t, err, ticketing.ErrTimeout)
	for _, other := range []error{ticketing.ErrBusy, ticketing.ErrLost, context.DeadlineExceeded} {
		if errors.Is(err, other) {
			t.Errorf("%v matches %v", err, other)
		}
	}
	e, ok := errors.AsType[*ticketing.Error](err)
	if !ok || e.Key != "key" || e.Owner == 0 || !e.Transient {
		t.Fatalf("got %#v", err)
	}
	expect(t, errorOf(e.Verify(t.Context(), time.Second)), ticketing.ErrInvalidInput, "indeterminate")
}

func TestContextOfAcquireGovernsOnlyTheWait(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	ctx, cancel := context.WithCancel(t.Context())
	ticket := must(broker.Acquire(ctx, "key", longLease))
	waiter := must(broker.Enqueue(ctx, "key", longWait, longLease))
	cancel()
	expect(t, errorOf(waiter.Wait()), context.Canceled)
	if position := must(waiter.Position(t.Context())); position != (ticketing.Position{}) {
		t.Errorf("a completed acquire has the position %v", position)
	}
	expect(t, errorOf(broker.Acquire(ctx, "free", longLease)), context.Canceled)
	expect(t, ticket.Context().Err(), nil)

	expect(t, ticket.Release(), nil)
	expect(t, context.Cause(ticket.Context()), context.Canceled)
}

func TestExpiredLeaseIsNeverHandedToTheCaller(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	waiter := must(broker.Enqueue(t.Context(), "uncollected", ticketing.Lease(3*time.Second)))
	<-waiter.Done()
	ticket := must(broker.Acquire(t.Context(), "key", ticketing.Lease(3*time.Second)))
	eventually(t, "the lease expires", func() bool { return ticket.Remaining() == 0 })
	expectLoss(t, context.Cause(ticket.Context()), ticketing.LossLeaseExpiring)
	expect(t, errorOf(waiter.Wait()), ticketing.ErrInsufficientLease)
}

func TestRemainingIsZeroOnceTheLocksAreNotHeld(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	released := must(broker.AcquireAll(t.Context(), []string{"a", "b"}, longLease))
	detached := must(broker.AcquireAll(t.Context(), []string{"c", "d"}, longLease))
	grants := released.Grants()
	if remaining := released.Remaining(); remaining <= 0 || remaining > min(grants[0].Remaining, grants[1].Remaining) {
		t.Errorf("%v remaining after %+v", remaining, grants)
	}
	expect(t, released.Release(), nil)
	must(detached.Detach())
	if released.Remaining() != 0 || detached.Remaining() != 0 {
		t.Errorf("%v remaining after the release, and %v after the detach", released.Remaining(), detached.Remaining())
	}
}

func TestHoldReleasesHoweverWorkExits(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	for name, exit := range map[string]func(*ticketing.Ticket) error{
		"error":   func(*ticketing.Ticket) error { return io.EOF },
		"panic":   func(*ticketing.Ticket) error { panic(io.EOF) },
		"Goexit":  func(*ticketing.Ticket) error { runtime.Goexit(); return nil },
		"release": func(ticket *ticketing.Ticket) error { ticket.Release(); return io.EOF },
	} {
		outcome := make(chan any, 2)
		go func() {
			defer func() { outcome <- recover() }()
			work := func(_ context.Context, ticket *ticketing.Ticket) error { return exit(ticket) }
			outcome <- broker.Hold(t.Context(), name, work, longLease)
		}()
		if got := <-outcome; got != io.EOF && name != "Goexit" {
			t.Errorf("%s: got %v, want the value from work", name, got)
		}
		expect(t, must(broker.TryAcquire(t.Context(), name, longLease)).Release(), nil)
	}
}

func TestOnlyTheLastExitEndsTheTicket(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	ticket := must(broker.Acquire(t.Context(), "key", longLease))
	expect(t, errors.Join(ticket.Enter(), ticket.Enter(), ticket.Exit(), ticket.Context().Err()), nil)
	expect(t, errorOf(broker.TryAcquire(t.Context(), "key", longLease)), ticketing.ErrTimeout)
	expect(t, ticket.Exit(), nil)
	expect(t, ticket.Context().Err(), context.Canceled)
	expect(t, ticket.Enter(), ticketing.ErrNotHeld)
	expect(t, must(broker.TryAcquire(t.Context(), "key", longLease)).Release(), nil)
}

func TestExitCannotEndTheBlockOfHold(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	expect(t, broker.Hold(t.Context(), "key", func(ctx context.Context, ticket *ticketing.Ticket) error {
		expect(t, errors.Join(ticket.Enter(), ticket.Exit()), nil)
		expect(t, ticket.Exit(), ticketing.ErrInvalidInput)
		expect(t, errorOf(broker.TryAcquire(t.Context(), "key", longLease)), ticketing.ErrTimeout)
		return ctx.Err()
	}, longLease), nil)
	expect(t, must(broker.TryAcquire(t.Context(), "key", longLease)).Release(), nil)
}

func TestCancellingHoldNotifiesWorkAndKeepsTheLock(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	expect(t, broker.Hold(ctx, "key", func(ctx context.Context, _ *ticketing.Ticket) error {
		cancel(io.EOF)
		expect(t, errorOf(broker.TryAcquire(t.Context(), "key", longLease)), ticketing.ErrTimeout)
		return context.Cause(ctx)
	}, longLease), io.EOF)
	expect(t, must(broker.TryAcquire(t.Context(), "key", longLease)).Release(), nil)
}

func TestHoldAddsTheLossToTheErrorOfWork(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	err := broker.Hold(t.Context(), "key", func(ctx context.Context, _ *ticketing.Ticket) error {
		<-ctx.Done()
		return ctx.Err()
	}, ticketing.Lease(3*time.Second), ticketing.Keep(4*time.Second))
	expect(t, err, context.Canceled)
	expect(t, err, ticketing.ErrLost)
	expect(t, err, ticketing.ErrNotHeld)
}

func TestGarbageCollectorNeverReleasesALock(t *testing.T) {
	logs := captureLogs(t)
	broker := ticketingtest.Start(t).Connect(t)
	done := must(broker.Acquire(t.Context(), "monitored", longLease)).Context().Done()
	token := must(broker.Acquire(t.Context(), "leaked", longLease)).Token()
	eventually(t, "the leak is logged", func() bool { runtime.GC(); return logs.contains("key=leaked") })
	expect(t, broker.Release("leaked", token), nil)

	// A ticket whose context is in use is not collected, so it still reports its loss.
	broker.Close()
	select {
	case <-done:
	default:
		t.Error("the context was not cancelled")
	}
}

func TestLibraryRecordsGoToSlog(t *testing.T) {
	logs := captureLogs(t)
	broker := ticketingtest.Start(t, "--max-hold", "300").Connect(t)
	must(broker.Acquire(t.Context(), "key", ticketing.Keep(time.Hour)))
	broker.Close()
	if !logs.contains(`level=WARN msg="keep time of`) {
		t.Error("Close returned before the warning was logged")
	}
}

func TestBlockedLogHandlerHangsNoCall(t *testing.T) {
	broker := ticketingtest.Start(t, "--max-hold", "300").Connect(t)
	reader, writer := io.Pipe()
	defer reader.Close()
	ticketing.SetLogger(slog.New(slog.NewTextHandler(writer, nil)))
	defer ticketing.SetLogger(nil)
	ticket := must(broker.Acquire(t.Context(), "key", ticketing.Keep(time.Hour)))
	// The handler blocks until its whole record is read.
	must(reader.Read(make([]byte, 1)))
	expect(t, ticket.Release(), nil)
	expect(t, broker.Close(), nil)
}

func TestGrantSurvivesJSON(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	keys := []string{"a\x00b", "é\"<"}
	tickets := must(broker.AcquireAll(t.Context(), keys, longLease))
	sent := must(tickets.Detach())
	var received []ticketing.Grant
	expect(t, json.Unmarshal(must(json.Marshal(sent)), &received), nil)
	adopted := must(broker.AdoptAll(t.Context(), received, 250*time.Second))
	for i, grant := range adopted.Grants() {
		if grant.Key != keys[i] || grant.Token <= tickets.Token(keys[i]) {
			t.Errorf("adopted %+v from %+v", grant, sent[i])
		}
		if received[i].Token != sent[i].Token || received[i].Owner != sent[i].Owner || received[i].Domain != tickets.Domain() || (received[i].Remaining-sent[i].Remaining).Abs() > time.Microsecond {
			t.Errorf("received %+v, want %+v", received[i], sent[i])
		}
	}
	expect(t, adopted.Release(), nil)
}

func TestOnlySharedGrantsHaveAShare(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	exclusive := must(broker.Acquire(t.Context(), "key", longLease))
	first := must(broker.Acquire(t.Context(), "permits", ticketing.Limit(3), longLease))
	second := must(broker.Acquire(t.Context(), "permits", ticketing.Limit(3), longLease))
	for ticket, want := range map[*ticketing.Ticket]ticketing.Share{
		exclusive: {},
		first:     {Generation: first.Token(), Limit: 3},
		second:    {Generation: first.Token(), Slot: 1, Limit: 3},
	} {
		var received ticketing.Grant
		expect(t, json.Unmarshal(must(json.Marshal(must(ticket.Detach()))), &received), nil)
		if received.Share != want || ticket.Grant().Share != want {
			t.Errorf("got %+v and %+v, want %+v", received.Share, ticket.Grant().Share, want)
		}
	}
}

func TestUnclaimedGrantIsNotRenewed(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	waiter := must(broker.Enqueue(t.Context(), "key", ticketing.Lease(2*time.Second), ticketing.Keep(time.Hour)))
	<-waiter.Done()
	expect(t, errorOf(broker.Acquire(t.Context(), "key", longLease)), nil)
	expect(t, errorOf(waiter.Wait()), ticketing.ErrInsufficientLease)
}

func TestTryHoldSkipsOnlyItsOwnLock(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	expect(t, broker.WaitReady(t.Context(), time.Minute), nil)
	never := func(context.Context, *ticketing.Ticket) error { panic("the work must not run") }
	ran, err := broker.TryHold(t.Context(), "job", func(ctx context.Context, _ *ticketing.Ticket) error {
		if ran, err := broker.TryHold(ctx, "job", never); ran || err != nil {
			t.Errorf("a held lock returned %v, %v", ran, err)
		}
		return broker.Hold(ctx, "job", never, ticketing.Wait(0))
	}, longLease)
	expect(t, err, ticketing.ErrTimeout)
	if !ran {
		t.Error("a nested timeout was reported as a skip")
	}
	_, err = broker.TryHold(t.Context(), "a b", never)
	expect(t, err, ticketing.ErrInvalidInput)
	_, err = broker.TryHold(t.Context(), "job", nil)
	expect(t, err, ticketing.ErrInvalidInput)
}
