// Package fencing makes a SQL database reject writes from a holder whose lease has expired.
//
// It works with any [database/sql] driver for PostgreSQL, MySQL, MariaDB or SQLite. The SQL and the decision rule come
// from the Rust client, so programs in every language can share one fence table. For the rule and its rationale, see
// https://github.com/ticketing-lock/ticketing/blob/main/docs/fencing.md.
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

// The supported databases.
const (
	PostgreSQL Dialect = "postgresql"
	MySQL      Dialect = "mysql" // also MariaDB
	SQLite     Dialect = "sqlite"
)

// Fence identifies a fence table, which stores the highest token seen for each key. One table serves all keys.
type Fence struct {
	Dialect Dialect
	Table   string // 1 to 63 of a-z, 0-9 and _; by default, "ticketing_fence"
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
	err := f.check(ctx, tx, grants)
	if err != nil {
		// The transaction is unusable even if this fails.
		_ = tx.Rollback()
	}
	return err
}

func (f Fence) check(ctx context.Context, tx *sql.Tx, grants []ticketing.Grant) error {
	r := request{Dialect: f.Dialect, Table: f.Table, Placeholder: "?", Locks: append([]ticketing.Grant{}, grants...)}
	if f.Dialect == PostgreSQL {
		r.Placeholder = "$1"
	}
	for _, grant := range grants {
		// The JSON encoder would replace invalid bytes, and so fence another key.
		if !utf8.ValidString(grant.Key) {
			return invalid("invalid key %q: expected UTF-8", grant.Key)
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
			row, err := execute(ctx, tx, &step)
			// The core decides whether to report the error, because it may find the cause.
			r.Responses, driverErr = append(r.Responses, row), cmp.Or(driverErr, err)
		case "accept":
			return nil
		case "fail":
			return driverErr
		default:
			return newError(&step)
		}
	}
}

// execute returns the first row, which is empty if there is none, and nil only after an error.
func execute(ctx context.Context, tx *sql.Tx, statement *step) ([]*string, error) {
	arguments := make([]any, len(statement.Parameters))
	for i, parameter := range statement.Parameters {
		if arguments[i] = parameter.Value; parameter.Binary {
			arguments[i] = []byte(parameter.Value)
		}
	}
	var row []*string
	var err error
	if statement.ReturnsRow {
		// Every query of the core has three columns.
		row = make([]*string, 3)
		err = tx.QueryRowContext(ctx, statement.SQL, arguments...).Scan(&row[0], &row[1], &row[2])
	} else {
		_, err = tx.ExecContext(ctx, statement.SQL, arguments...)
	}
	if err != nil && !errors.Is(err, sql.ErrNoRows) {
		return nil, err
	}
	return append([]*string{}, row...), nil
}
