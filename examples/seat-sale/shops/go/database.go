package main

import (
	"context"
	"database/sql"
	"os"
	"strings"

	_ "github.com/lib/pq"
	_ "github.com/mattn/go-sqlite3"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	"github.com/ticketing-lock/ticketing/bindings/go/fencing"
)

// database is PostgreSQL or SQLite. A real program needs only one of them.
type database struct {
	pool  *sql.DB
	fence fencing.Fence
}

func openDatabase(url string) (*database, error) {
	driver, source, dialect := "postgres", url+"?sslmode=disable", fencing.PostgreSQL
	if path, ok := strings.CutPrefix(url, "sqlite:///"); ok {
		driver, source, dialect = "sqlite3", path+"?_txlock=immediate&_busy_timeout=30000", fencing.SQLite
	}
	pool, err := sql.Open(driver, source)
	if err != nil {
		return nil, err
	}
	pool.SetMaxOpenConns(8)
	pool.SetMaxIdleConns(8)
	return &database{pool, fencing.Fence{Dialect: dialect}}, nil
}

func (db *database) freeSeat(ctx context.Context) (seat int, err error) {
	err = db.pool.QueryRowContext(ctx, "SELECT id FROM seats WHERE buyer IS NULL ORDER BY random() LIMIT 1").Scan(&seat)
	return seat, err
}

// fenced runs statements in a fenced transaction.
func (db *database) fenced(ctx context.Context, ticket *ticketing.Ticket, statements func(*sql.Tx) error) error {
	tx, err := db.pool.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	// `--no-fence` disables fencing to demonstrate the consequences.
	if os.Getenv("NO_FENCE") == "" {
		if err := db.fence.Guard(ctx, tx, ticket.Grant()); err != nil {
			return err
		}
	}
	if err := statements(tx); err != nil {
		return err
	}
	return tx.Commit()
}
