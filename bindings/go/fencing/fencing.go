// Package fencing makes a SQL database reject writes from a holder whose lease has expired.
//
// It works with any [database/sql] driver for PostgreSQL, MySQL, MariaDB or SQLite, and with pgx. The SQL and the
// decision rule come from the Rust client, so programs in every language can share one fence table. For the rule, see
// https://github.com/ticketing-lock/ticketing/blob/main/docs/concepts/fencing.md.
package fencing

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"unicode/utf8"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	"github.com/ticketing-lock/ticketing/bindings/go/internal/native"
)

// Dialect is a kind of database.
type Dialect string

// The supported databases. The tested drivers are jackc/pgx/v5/stdlib, lib/pq, go-sql-driver/mysql (with MariaDB) and
// mattn/go-sqlite3.
//
// On MySQL, DDL after [Fence.Guard] commits the transaction, so later writes are not fenced. For SQLite, add
// _txlock=immediate to the data source name.
const (
	PostgreSQL Dialect = "postgresql"
	MySQL      Dialect = "mysql" // also MariaDB
	SQLite     Dialect = "sqlite"
)

// Fence identifies a fence table, which stores the highest token seen for each key. One table serves all keys.
type Fence struct {
	Dialect Dialect
	Table   string // "name" or "schema.name", each 1 to 63 of a-z, 0-9 and _; by default, "ticketing_fence"
}

// Schema returns the statement that creates the fence table, for a migration.
// It fails with [ticketing.ErrInvalidInput] for an invalid dialect or table name.
func (f Fence) Schema() (string, error) {
	step, err := call(native.FenceSchema, &request{Dialect: f.Dialect, Table: f.Table})
	return step.SQL, err
}

// Guard checks each grant against the highest token seen for its key, and stores its token. Call it first in the
// transaction, then write and commit. The fence rows stay locked until then, so the check and the write are atomic.
// Pass [ticketing.Ticket.Grant] or [ticketing.Tickets.Grants]. A [ticketing.Share] is checked by its generation, and a
// semaphore permit also by its slot, so that concurrent holders pass.
//
// Guard rolls back the transaction on any error, so a write that ignores the error fails too. The error is an [*Error]
// if the fence rejects the write, matches [ticketing.ErrInvalidInput] for an invalid argument, and otherwise comes from
// the driver.
func (f Fence) Guard(ctx context.Context, tx *sql.Tx, grants ...ticketing.Grant) error {
	if tx == nil {
		return invalid("the transaction is nil")
	}
	err := f.check(grants, func(statement *step) ([]*string, error) {
		if statement.ReturnsRow {
			return scan(tx.QueryRowContext(ctx, statement.SQL, statement.arguments()...))
		}
		_, err := tx.ExecContext(ctx, statement.SQL, statement.arguments()...)
		return []*string{}, err
	})
	if err != nil {
		// The transaction is unusable even if this fails.
		_ = tx.Rollback()
	}
	return err
}

// Row is the result of a single-row query, such as a pgx.Row.
type Row interface {
	Scan(destinations ...any) error
}

// PgxTx is the part of pgx.Tx that [GuardPgx] uses. The type parameter, which the compiler infers, avoids a dependency
// on pgx.
type PgxTx[R Row] interface {
	QueryRow(ctx context.Context, sql string, arguments ...any) R
	Rollback(ctx context.Context) error
}

// GuardPgx is like [Fence.Guard], for a native pgx transaction. A nested transaction is rolled back to its savepoint.
// The dialect of the fence must be [PostgreSQL].
func GuardPgx[R Row](ctx context.Context, fence Fence, tx PgxTx[R], grants ...ticketing.Grant) (err error) {
	if tx == nil {
		return invalid("the transaction is nil")
	}
	defer func() {
		if err != nil {
			// The transaction is unusable even if this fails.
			_ = tx.Rollback(ctx)
		}
	}()
	if fence.Dialect != PostgreSQL {
		return invalid("Fence.Dialect is %q: pgx requires fencing.PostgreSQL", fence.Dialect)
	}
	return fence.check(grants, func(statement *step) ([]*string, error) {
		return scan(tx.QueryRow(ctx, statement.SQL, statement.arguments()...))
	})
}

// check runs the core's statements with execute, which returns the first row.
func (f Fence) check(grants []ticketing.Grant, execute func(*step) ([]*string, error)) error {
	r := request{Dialect: f.Dialect, Table: f.Table, Placeholder: "?", Locks: make([]lock, len(grants))}
	if f.Dialect == PostgreSQL {
		r.Placeholder = "$1"
	}
	for i, grant := range grants {
		// The JSON encoder would replace invalid bytes, and so fence another key.
		if !utf8.ValidString(grant.Key) {
			return invalid("invalid key %q: expected UTF-8", grant.Key)
		}
		r.Locks[i] = lock{Key: grant.Key, Token: grant.Token, Domain: grant.Domain}
		if grant.Share != (ticketing.Share{}) {
			r.Locks[i].Share = &grants[i].Share
		}
	}
	var driverErr error
	for {
		step, err := call(native.FenceStep, &r)
		if err != nil {
			return err
		}
		switch step.Step {
		case "execute":
			if row, err := execute(&step); err == nil {
				r.Responses = append(r.Responses, row)
			} else {
				// The core decides whether to report the error, because it may find the cause.
				r.Responses, driverErr = append(r.Responses, err.Error()), cmp.Or(driverErr, err)
			}
		case "accept":
			return nil
		case "fail":
			return driverErr
		default:
			return newError(&step)
		}
	}
}

// scan returns the three columns that every query of the core has. They are nil if there is no row.
func scan(row Row) ([]*string, error) {
	columns := make([]*string, 3)
	if err := row.Scan(&columns[0], &columns[1], &columns[2]); err != nil && !errors.Is(err, sql.ErrNoRows) {
		return nil, err
	}
	return columns, nil
}
