package drivertest

import (
	"context"
	"database/sql"
	"errors"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	"github.com/ticketing-lock/ticketing/bindings/go/fencing"
	"github.com/ticketing-lock/ticketing/bindings/go/ticketingtest"
)

var fence = fencing.Fence{Dialect: fencing.PostgreSQL}

func sell(ctx context.Context, broker *ticketing.Broker, db *sql.DB, buyer string) error {
	return broker.Hold(ctx, "seat:12", func(ctx context.Context, ticket *ticketing.Ticket) error {
		tx, err := db.BeginTx(ticket.LossContext(), nil) // a cancelled ctx must not interrupt the commit
		if err != nil {
			return err
		}
		defer tx.Rollback()
		if err := fence.Guard(ctx, tx, ticket.Grant()); err != nil {
			return err // fencing.ErrStaleToken: a later holder has written
		}
		if _, err := tx.ExecContext(ctx, "UPDATE seats SET buyer = $1 WHERE id = 12", buyer); err != nil {
			return err
		}
		return tx.Commit()
	})
}

func TestDocumentedExample(t *testing.T) {
	broker, db := ticketingtest.Start(t).Connect(t), createDatabase(t, "pgx")
	if err := sell(t.Context(), broker, db.DB, "Ada"); err != nil {
		t.Fatal(err)
	}
	db.exec("UPDATE ticketing_fence SET token = 18446744073709551615")
	if err := sell(t.Context(), broker, db.DB, "too late"); !errors.Is(err, fencing.ErrStaleToken) {
		t.Fatalf("got %v", err)
	}
	db.expectBuyer("Ada")
}

func TestDocumentedExampleFinishesItsCommitAfterACancellation(t *testing.T) {
	broker, db := ticketingtest.Start(t).Connect(t), createDatabase(t, "pgx")
	db.exec("CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(2); RETURN NULL; END'")
	db.exec("CREATE CONSTRAINT TRIGGER slow AFTER UPDATE ON seats INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION slow()")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- sell(ctx, broker, db.DB, "Ada") }()
	const query = "SELECT count(*) > 0 FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'"
	for isCommitting := false; !isCommitting && len(done) == 0; time.Sleep(10 * time.Millisecond) {
		if err := db.QueryRow(query).Scan(&isCommitting); err != nil {
			t.Fatal(err)
		}
	}
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
	db.expectBuyer("Ada")
}

// Each module runs its own example, because only that module has the dependencies.
func TestDocumentationQuotesTheExamples(t *testing.T) {
	read := func(path string) string {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	blocks := regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(read("../../../../docs/sdks/go-integrations.md"), -1)
	modules := []string{"../../gocron", "../../goose", "../../otel"}
	if len(blocks) != len(modules) {
		t.Fatalf("got %d code blocks, want %d", len(blocks), len(modules))
	}
	for i, module := range modules {
		if !strings.Contains(read(module+"/example_test.go"), blocks[i][1]) {
			t.Errorf("%s/example_test.go does not contain:\n%s", module, blocks[i][1])
		}
	}
}
