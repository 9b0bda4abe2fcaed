package drivertest

import (
	"context"
	"database/sql"
	"errors"
	"math"
	"strconv"
	"strings"
	"sync"
	"testing"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	"github.com/ticketing-lock/ticketing/bindings/go/fencing"
	"github.com/ticketing-lock/ticketing/bindings/go/ticketingtest"
)

const domain = "0123456789abcdef0123456789abcdef"

func grant(key string, token uint64) ticketing.Grant {
	return ticketing.Grant{Key: key, Token: token, Domain: domain}
}

func rejection(t *testing.T, err error, reason fencing.Reason) *fencing.Error {
	t.Helper()
	rejected, ok := errors.AsType[*fencing.Error](err)
	if !ok || !errors.Is(err, reason) {
		t.Fatalf("got %v, want %v", err, reason)
	}
	return rejected
}

func TestOnlyLowerTokenIsRejectedAcross64Bits(t *testing.T) {
	forEachDriver(t, func(t *testing.T, db *database) {
		for _, token := range []uint64{7, 1 << 53, math.MaxInt64, math.MaxUint64 - 1} {
			db.mustSell("first", grant("seat", token))
			db.mustSell("second", grant("seat", token+1))
			db.mustSell("second again", grant("seat", token+1))
			e := rejection(t, db.sell("too late", grant("seat", token)), fencing.ErrStaleToken)
			if e.Key != "seat" || e.Token != token || e.Seen != token+1 {
				t.Fatalf("token %d: got %+v", token, *e)
			}
			db.expectBuyer("second again")
		}
	})
}

func TestSimilarKeysHaveSeparateFences(t *testing.T) {
	forEachDriver(t, func(t *testing.T, db *database) {
		keys := []string{"seat", "SEAT", "séat", "🎫", "🎟", `<'"\:token?$1>`, strings.Repeat("k", 128)}
		for i, key := range keys {
			token := uint64(100 - i)
			db.mustSell("buyer", grant(key, token))
			if e := rejection(t, db.sell("too late", grant(key, 1)), fencing.ErrStaleToken); e.Key != key || e.Seen != token {
				t.Fatalf("key %q: got %+v", key, *e)
			}
		}
	})
}

func TestIgnoredRejectionWritesNothing(t *testing.T) {
	forEachDriver(t, func(t *testing.T, db *database) {
		db.mustSell("buyer", grant("seat", 9))
		tx := db.begin()
		if _, err := tx.Exec("UPDATE seats SET buyer = 'too late'"); err != nil {
			t.Fatal(err)
		}
		rejection(t, db.fence.Guard(t.Context(), tx, grant("seat", 8)), fencing.ErrStaleToken)
		if err := tx.Commit(); !errors.Is(err, sql.ErrTxDone) {
			t.Fatalf("commit returned %v", err)
		}
		db.expectBuyer("buyer")
	})
}

func TestForeignDomainIsRejected(t *testing.T) {
	forEachDriver(t, func(t *testing.T, db *database) {
		db.mustSell("buyer", grant("seat", 9))
		foreign := ticketing.Grant{Key: "seat", Token: 10, Domain: strings.Repeat("f", 32)}
		if e := rejection(t, db.sell("foreign", foreign), fencing.ErrForeignDomain); e.Domain != foreign.Domain || e.SeenDomain != domain {
			t.Fatalf("got %+v", *e)
		}
		db.expectBuyer("buyer")
	})
}

func TestMultiLockFencesEveryKey(t *testing.T) {
	broker := ticketingtest.Start(t).Connect(t)
	keys := make([]string, 256)
	for i := range keys {
		keys[i] = "seat:" + strconv.Itoa(i)
	}
	forEachDriver(t, func(t *testing.T, db *database) {
		var earlier []ticketing.Grant
		err := broker.HoldAll(t.Context(), keys, func(_ context.Context, tickets *ticketing.Tickets) error {
			earlier = tickets.Grants()
			return db.sell("first", earlier...)
		})
		if err != nil {
			t.Fatal(err)
		}
		err = broker.Hold(t.Context(), "seat:9", func(_ context.Context, ticket *ticketing.Ticket) error {
			return db.sell("second", ticket.Grant())
		})
		if err != nil {
			t.Fatal(err)
		}
		if e := rejection(t, db.sell("too late", earlier...), fencing.ErrStaleToken); e.Key != "seat:9" {
			t.Fatalf("got %+v", *e)
		}
		db.expectBuyer("second")
	})
}

func TestSharesAreFencedByGenerationAndSlot(t *testing.T) {
	permit := func(token uint64, slot int) ticketing.Grant {
		g := grant("seat", token)
		g.Share = ticketing.Share{Generation: 5, Slot: slot, Limit: 2}
		return g
	}
	forEachDriver(t, func(t *testing.T, db *database) {
		db.mustSell("second permit", permit(6, 1))
		db.mustSell("first permit", permit(5, 0))
		rejection(t, db.sell("earlier writer", grant("seat", 4)), fencing.ErrStaleToken)
		db.mustSell("successor in slot 0", permit(7, 0))
		rejection(t, db.sell("expired permit", permit(5, 0)), fencing.ErrStaleToken)
		db.mustSell("later writer", grant("seat", 8))
		rejection(t, db.sell("earlier generation", permit(6, 1)), fencing.ErrStaleToken)
		db.expectBuyer("later writer")
	})
}

func TestUnusableTableIsRejectedWithSchema(t *testing.T) {
	forEachDriver(t, func(t *testing.T, db *database) {
		db.fence.Table = "other_fence"
		expectRejected := func() {
			t.Helper()
			if e := rejection(t, db.sell("unfenced", grant("seat", 1)), fencing.ErrUnusableFence); !strings.HasSuffix(e.Error(), db.schema()) {
				t.Fatalf("the message lacks the schema: %v", e)
			}
		}
		expectRejected()
		db.exec("CREATE TABLE other_fence (lock_key varchar(128) PRIMARY KEY, domain char(32), token bigint)")
		expectRejected()
		db.exec("DROP TABLE other_fence")
		db.exec(db.schema())
		db.mustSell("buyer", grant("seat", 1))
	})
}

func TestReadOnlyTransactionIsReported(t *testing.T) {
	// The SQLite driver ignores the option.
	for _, driver := range []string{"pgx", "postgres", "mysql"} {
		db := createDatabase(t, driver)
		tx, err := db.BeginTx(t.Context(), &sql.TxOptions{ReadOnly: true})
		if err != nil {
			t.Fatal(err)
		}
		if e := rejection(t, db.fence.Guard(t.Context(), tx, grant("seat", 1)), fencing.ErrUnusableFence); !strings.Contains(e.Error(), "is read-only") {
			t.Errorf("%s: got %v", driver, e)
		}
	}
}

func TestEndedTransactionIsRejected(t *testing.T) {
	db := createDatabase(t, "pgx")
	tx := db.begin()
	if _, err := tx.Exec("COMMIT"); err != nil {
		t.Fatal(err)
	}
	rejection(t, db.fence.Guard(t.Context(), tx, grant("seat", 1)), fencing.ErrNoTransaction)
}

func TestDriverErrorIsReturned(t *testing.T) {
	forEachDriver(t, func(t *testing.T, db *database) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := db.fence.Guard(ctx, db.begin(), grant("seat", 1)); !errors.Is(err, context.Canceled) {
			t.Fatalf("got %v", err)
		}
	})
}

func TestInvalidInputIsRejected(t *testing.T) {
	db := createDatabase(t, "pgx")
	expectInvalid := func(message string, err error) {
		t.Helper()
		if !errors.Is(err, ticketing.ErrInvalidInput) || !strings.Contains(err.Error(), message) {
			t.Errorf("got %.200v, want invalid input with %q", err, message)
		}
	}
	for message, grants := range map[string][]ticketing.Grant{
		"at least one lock":      nil,
		"1 to 128 bytes":         {grant(strings.Repeat("k", 10_000), 1)},
		"expected UTF-8":         {grant("seat", 1), grant("\xff", 1)},
		"cannot contain NUL":     {grant("a\x00", 1)},
		"no fencing domain":      {{Key: "seat", Token: 1}},
		"invalid fencing domain": {{Key: "seat", Token: 1, Domain: "x"}},
	} {
		expectInvalid(message, db.sell("invalid", grants...))
	}
	expectInvalid("transaction is nil", db.fence.Guard(t.Context(), nil, grant("seat", 1)))
	for message, fence := range map[string]fencing.Fence{
		"unsupported database":     {},
		"invalid fence table name": {Dialect: fencing.PostgreSQL, Table: "two words"},
	} {
		_, err := fence.Schema()
		expectInvalid(message, err)
		expectInvalid(message, fence.Guard(t.Context(), db.begin(), grant("seat", 1)))
	}
	db.expectBuyer("nobody")
}

// The writers start together, so their transactions run in any order. The highest token must win every round.
func TestNewestOfConcurrentWritersWins(t *testing.T) {
	forEachDriver(t, func(t *testing.T, db *database) {
		var last uint64
		// Concurrent inserts of a new key can deadlock in MySQL.
		db.mustSell("0", grant("seat", 0))
		for range 20 {
			var writers sync.WaitGroup
			for range 4 {
				last++
				token := last
				writers.Go(func() {
					if err := db.sell(strconv.FormatUint(token, 10), grant("seat", token)); err != nil && !errors.Is(err, fencing.ErrStaleToken) {
						t.Error(err)
					}
				})
			}
			writers.Wait()
			db.expectBuyer(strconv.FormatUint(last, 10))
		}
	})
}

func TestGuardTimesOutBehindPausedHolderOnPostgreSQL(t *testing.T) {
	for _, driver := range []string{"pgx", "postgres"} {
		t.Run(driver, func(t *testing.T) {
			db := createDatabase(t, driver)
			paused, successor := db.begin(), db.begin()
			if err := db.fence.Guard(t.Context(), paused, grant("seat", 7)); err != nil {
				t.Fatal(err)
			}
			if _, err := successor.Exec("SET LOCAL lock_timeout = '100ms'"); err != nil {
				t.Fatal(err)
			}
			err := db.fence.Guard(t.Context(), successor, grant("seat", 8))
			var driverErr interface{ SQLState() string }
			if !errors.As(err, &driverErr) || driverErr.SQLState() != "55P03" {
				t.Fatalf("got %v, want a lock timeout", err)
			}
			if err := paused.Commit(); err != nil {
				t.Fatal(err)
			}
		})
	}
}
