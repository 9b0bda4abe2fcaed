package ticketing_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"testing"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	"github.com/ticketing-lock/ticketing/bindings/go/ticketingtest"
)

// Locker locks and unlocks by name, from any goroutine.
type Locker struct {
	Broker  *ticketing.Broker
	tickets sync.Map // by name
}

func (l *Locker) Lock(ctx context.Context, name string) error {
	ticket, err := l.Broker.Acquire(ctx, ticketing.KeyFor(name), ticketing.AsHold())
	if err != nil {
		return err
	}
	// Replacing a lost ticket would let its holder's Unlock release this one.
	if _, exists := l.tickets.LoadOrStore(name, ticket); exists {
		return errors.Join(fmt.Errorf("lock %q was lost, and its holder has not called Unlock", name), ticket.Release())
	}
	return nil
}

func (l *Locker) Unlock(_ context.Context, name string) error {
	ticket, exists := l.tickets.LoadAndDelete(name)
	if !exists {
		return fmt.Errorf("lock %q is not held", name)
	}
	err := ticket.(*ticketing.Ticket).Release()
	// The work has finished under the lock, and an error could make the caller repeat it.
	if errors.Is(err, ticketing.ErrReleaseUnconfirmed) {
		slog.Warn("release unconfirmed", "name", name, "error", err)
		return nil
	}
	return err
}

func TestLockerExcludesGoroutines(t *testing.T) {
	t.Parallel()
	locker := &Locker{Broker: ticketingtest.Start(t).Connect(t)}
	var inside sync.Mutex
	var workers sync.WaitGroup
	for range 20 {
		workers.Go(func() {
			ctx, cancel := context.WithCancel(t.Context())
			err := locker.Lock(ctx, "any name")
			cancel()
			if err != nil || !inside.TryLock() {
				t.Errorf("not the only holder: %v", err)
				return
			}
			workers.Go(func() {
				inside.Unlock()
				if err := locker.Unlock(ctx, "any name"); err != nil {
					t.Error(err)
				}
			})
		})
	}
	workers.Wait()
	if locker.Unlock(t.Context(), "any name") == nil {
		t.Error("Unlock succeeded without a Lock")
	}
}

func TestLockerReportsALossToItsHolder(t *testing.T) {
	t.Parallel()
	ctx, locker := t.Context(), &Locker{Broker: ticketingtest.Start(t).Connect(t)}
	expect(t, locker.Lock(ctx, "key"), nil)
	ticket, _ := locker.tickets.Load("key")
	expect(t, locker.Broker.Release("key", ticket.(*ticketing.Ticket).Token()), nil)
	if locker.Lock(ctx, "key") == nil {
		t.Fatal("Lock replaced the lost ticket")
	}
	expect(t, locker.Unlock(ctx, "key"), ticketing.ErrLost)
	expect(t, locker.Lock(ctx, "key"), nil)
	expect(t, locker.Unlock(ctx, "key"), nil)
}

func TestLockerSucceedsIfItsReleaseIsUnconfirmed(t *testing.T) {
	t.Parallel()
	server := ticketingtest.Start(t)
	locker := &Locker{Broker: server.Connect(t)}
	expect(t, locker.Lock(t.Context(), "key"), nil)
	server.Stop()
	expect(t, locker.Unlock(t.Context(), "key"), nil)
}

// LockAs waits for the lock until ctx is done, and then renews it until unlock is called.
func LockAs(ctx context.Context, broker *ticketing.Broker, key, owner string) (_ *ticketing.Ticket, unlock func() error, _ error) {
	campaign, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer context.AfterFunc(ctx, cancel)() // ctx governs only the wait
	granted, unlocked, ended := make(chan *ticketing.Ticket), make(chan struct{}), make(chan error, 1)
	go func() {
		defer cancel()
		ended <- broker.Campaign(campaign, key, owner, func(_ context.Context, ticket *ticketing.Ticket) error {
			granted <- ticket
			<-unlocked
			return nil
		})
	}()
	select {
	case ticket := <-granted:
		return ticket, sync.OnceValue(func() error { close(unlocked); return <-ended }), nil
	case err := <-ended:
		return nil, nil, err
	}
}

func TestLockAsHoldsUntilTheUnlockOrALoss(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	ctx, cancel := context.WithCancel(t.Context())
	ticket, unlock, err := LockAs(ctx, broker, "key", "first")
	cancel()
	expect(t, err, nil)
	_, _, err = LockAs(ctx, broker, "key", "cancelled")
	expect(t, err, context.Canceled)
	if leader := must(broker.Leader(t.Context(), "key")); leader == nil || leader.Value != "first" {
		t.Fatalf("the owner is %v", leader)
	}
	expect(t, ticket.Context().Err(), nil)
	expect(t, errors.Join(unlock(), unlock()), nil)

	ticket, unlock, err = LockAs(t.Context(), broker, "key", "second")
	expect(t, err, nil)
	expect(t, broker.Release("key", ticket.Token()), nil)
	eventually(t, "the loss signal", func() bool { return ticket.Context().Err() != nil })
	expect(t, unlock(), ticketing.ErrNotHeld)
}
