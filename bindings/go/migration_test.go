package ticketing_test

import (
	"context"
	"errors"
	"fmt"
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
	return ticket.(*ticketing.Ticket).Release()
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
