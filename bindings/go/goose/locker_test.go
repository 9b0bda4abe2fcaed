package ticketinggoose_test

import (
	"context"
	"database/sql"
	"errors"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	_ "github.com/mattn/go-sqlite3"
	"github.com/pressly/goose/v3"
	"github.com/pressly/goose/v3/lock"
	"github.com/pressly/goose/v3/lock/locktesting"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	ticketinggoose "github.com/ticketing-lock/ticketing/bindings/go/goose"
	"github.com/ticketing-lock/ticketing/bindings/go/internal/testproxy"
	"github.com/ticketing-lock/ticketing/bindings/go/ticketingtest"
)

// The name is not a valid key.
const name = "shop database"

var migrations = fstest.MapFS{
	"1_seats.sql":  {Data: []byte("-- +goose Up\nCREATE TABLE seats (id integer);")},
	"2_buyers.sql": {Data: []byte("-- +goose Up\nCREATE TABLE buyers (id integer);")},
}

func openDatabase(t *testing.T) *sql.DB {
	db, err := sql.Open("sqlite3", filepath.Join(t.TempDir(), "shop.db")+"?_txlock=immediate&_busy_timeout=60000&_sync=off")
	must(t, err)
	t.Cleanup(func() { db.Close() })
	return db
}

// providerOf returns a provider whose only migration calls up.
func providerOf(t *testing.T, locker lock.Locker, up func(context.Context, *sql.Tx) error) *goose.Provider {
	provider, err := goose.NewProvider(goose.DialectSQLite3, openDatabase(t), nil,
		goose.WithLocker(locker), goose.WithGoMigrations(goose.NewGoMigration(1, &goose.GoFunc{RunTx: up}, nil)))
	must(t, err)
	return provider
}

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

func TestGooseProviderLocking(t *testing.T) {
	server, db := ticketingtest.Start(t), openDatabase(t)
	locktesting.TestProviderLocking(t, func(t *testing.T) *goose.Provider {
		locker := ticketinggoose.NewLocker(server.Connect(t), name)
		provider, err := goose.NewProvider(goose.DialectSQLite3, db, migrations, goose.WithLocker(locker))
		must(t, err)
		return provider
	})
}

func TestGooseConcurrentLocking(t *testing.T) {
	server := ticketingtest.Start(t)
	locktesting.TestConcurrentLocking(t, openDatabase(t), func(t *testing.T) lock.Locker {
		return ticketinggoose.NewLocker(server.Connect(t), name)
	}, 2*time.Second)
}

func TestLossStopsTheMigration(t *testing.T) {
	t.Parallel()
	server := ticketingtest.Start(t)
	locker := ticketinggoose.NewLocker(server.Connect(t), name, ticketing.Lease(5*time.Second))
	provider := providerOf(t, locker, func(ctx context.Context, _ *sql.Tx) error {
		server.Stop()
		select {
		case <-ctx.Done():
		case <-time.After(time.Minute):
		}
		return nil
	})
	ctx, cancel := ticketinggoose.CancelOnLoss(t.Context())
	defer cancel()
	_, err := provider.Up(ctx)
	expect(t, err, ticketing.ErrLost)
	expect(t, context.Cause(ctx), ticketing.ErrLost)
	// GetDBVersion would need the lock.
	if pending, err := provider.HasPending(t.Context()); !pending || err != nil {
		t.Fatalf("the migration was committed without the lock; error: %v", err)
	}
}

func TestEndOfAMigrationSignalsItsGoroutines(t *testing.T) {
	t.Parallel()
	locker := ticketinggoose.NewLocker(ticketingtest.Start(t).Connect(t), name)
	for _, outcome := range []error{errors.New("migration failed"), nil} {
		var signal context.Context
		_, err := providerOf(t, locker, func(context.Context, *sql.Tx) error {
			signal = locker.Ticket().Context()
			must(t, signal.Err())
			return outcome
		}).Up(t.Context())
		expect(t, err, outcome)
		expect(t, context.Cause(signal), context.Canceled)
	}
}

func TestLongMigrationKeepsItsLock(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	locker := ticketinggoose.NewLocker(broker, name, ticketing.Lease(5*time.Second))
	provider := providerOf(t, locker, func(ctx context.Context, _ *sql.Tx) error {
		_, err := broker.Acquire(ctx, ticketing.KeyFor(name), ticketing.Wait(6*time.Second), ticketing.Lease(time.Minute))
		expect(t, err, ticketing.ErrTimeout)
		return nil
	})
	ctx, cancel := ticketinggoose.CancelOnLoss(t.Context())
	defer cancel()
	_, err := provider.Up(ctx)
	must(t, err)
	// A release is not a loss, so the context can be used again.
	_, err = provider.Status(ctx)
	must(t, err)
}

func TestClosingTheClientKeepsTheLockOfRunningMigration(t *testing.T) {
	t.Parallel()
	server := ticketingtest.Start(t)
	broker := server.Connect(t)
	locker := ticketinggoose.NewLocker(broker, name, ticketing.Lease(250*time.Second))
	must(t, locker.Lock(t.Context(), nil))
	must(t, broker.Close())
	expect(t, ticketinggoose.NewLocker(server.Connect(t), name, ticketing.Wait(0)).Lock(t.Context(), nil), ticketing.ErrTimeout)
	expect(t, locker.Unlock(t.Context(), nil), ticketing.ErrLost)
}

func TestLockerIsReusableAfterErrors(t *testing.T) {
	server := ticketingtest.Start(t)
	first := ticketinggoose.NewLocker(server.Connect(t), name, ticketing.Wait(0))
	second := ticketinggoose.NewLocker(server.Connect(t), name, ticketing.Wait(0))
	expect(t, first.Unlock(t.Context(), nil), ticketing.ErrNotHeld)
	must(t, first.Lock(t.Context(), nil))
	expect(t, second.Lock(t.Context(), nil), ticketing.ErrTimeout)

	expired, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	expect(t, first.Lock(expired, nil), context.DeadlineExceeded)
	must(t, first.Unlock(expired, nil))
	must(t, second.Lock(t.Context(), nil))
}

func TestInvalidArgumentsAreReported(t *testing.T) {
	for _, locker := range []*ticketinggoose.Locker{
		nil,
		ticketinggoose.NewLocker(nil, name),
		ticketinggoose.NewLocker(ticketingtest.Start(t).Connect(t), name, ticketing.Wait(25*time.Hour)),
	} {
		expect(t, locker.Lock(t.Context(), nil), ticketing.ErrInvalidInput)
	}
}

func TestLostResponseDoesNotFailTheMigration(t *testing.T) {
	// Without a grace period, the client cannot reattach.
	broker := testproxy.DropResponse(t, ticketingtest.Start(t, "--place-grace", "0"), ticketing.KeyFor(name)).Connect(t)
	locker := ticketinggoose.NewLocker(broker, name, ticketing.Wait(0))
	must(t, locker.Lock(t.Context(), nil))
	must(t, locker.Unlock(t.Context(), nil))
}

// In a bubble, no signal arrives in the background while the fake clock stands still.
func TestContextOfAMigrationReadsTheClock(t *testing.T) {
	broker := ticketingtest.Start(t).Connect(t, ticketing.WithDrainTimeout(0))
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := ticketinggoose.CancelOnLoss(t.Context())
		defer cancel()
		must(t, ticketinggoose.NewLocker(broker, name).Lock(ctx, nil))
		must(t, broker.Close())
		expect(t, context.Cause(ctx), ticketing.ErrLost)
	})
}

func TestFiveHostsRunAMigrationOnce(t *testing.T) {
	server, db := ticketingtest.Start(t), openDatabase(t)
	var runs atomic.Int64
	// Without a transaction, the database does not serialize the hosts.
	up := &goose.GoFunc{RunDB: func(context.Context, *sql.DB) error { runs.Add(1); return nil }}
	var hosts sync.WaitGroup
	for range 5 {
		locker := ticketinggoose.NewLocker(server.Connect(t), name)
		provider, err := goose.NewProvider(goose.DialectSQLite3, db, nil,
			goose.WithLocker(locker), goose.WithGoMigrations(goose.NewGoMigration(1, up, nil)))
		must(t, err)
		hosts.Go(func() {
			if _, err := provider.Up(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
	if hosts.Wait(); runs.Load() != 1 {
		t.Errorf("got %d runs, want 1", runs.Load())
	}
}
