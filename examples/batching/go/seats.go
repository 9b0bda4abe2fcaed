package batching

import (
	"context"
	"database/sql"
	"regexp"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	"github.com/ticketing-lock/ticketing/bindings/go/fencing"
)

var fence = fencing.Fence{Dialect: fencing.PostgreSQL}

// Timeouts belongs in the connection string. Without it, a frozen process keeps the fence row locked, and blocks all others.
const Timeouts = "statement_timeout=5s idle_in_transaction_session_timeout=5s"

var validID = regexp.MustCompile(`^[!-~]{1,128}$`)

// IsValidID accepts 1 to 128 visible ASCII characters, which the database can always store and index.
func IsValidID(orderID string) bool { return validID.MatchString(orderID) }

// Seats needs the driver "pgx", which accepts slices as parameters.
type Seats struct{ DB *sql.DB }

// Sell returns the seat of each order, or 0 if none is left. A repeated ID gets the same seat.
// Check each ID with IsValidID before Submit, because one invalid ID fails the batch.
func (s Seats) Sell(ctx context.Context, ticket *ticketing.Ticket, orderIDs []string) ([]int, error) {
	tx, err := s.DB.BeginTx(ctx, nil)
	if err != nil {
		return nil, err
	}
	defer tx.Rollback()
	if err := fence.Guard(ctx, tx, ticket.Grant()); err != nil {
		return nil, err
	}
	var remaining int
	if err := tx.QueryRowContext(ctx, "SELECT remaining FROM stock").Scan(&remaining); err != nil {
		return nil, err
	}
	seats, err := soldSeats(ctx, tx, orderIDs)
	if err != nil {
		return nil, err
	}
	var addedIDs []string
	var addedSeats, results []int
	for _, id := range orderIDs {
		if seats[id] == 0 && remaining > 0 {
			seats[id], addedIDs, addedSeats = remaining, append(addedIDs, id), append(addedSeats, remaining)
			remaining--
		}
		results = append(results, seats[id])
	}
	if _, err := tx.ExecContext(ctx, "UPDATE stock SET remaining = $1", remaining); err != nil {
		return nil, err
	}
	if _, err := tx.ExecContext(ctx, "INSERT INTO orders SELECT * FROM unnest($1::text[], $2::int[])", addedIDs, addedSeats); err != nil {
		return nil, err
	}
	return results, tx.Commit()
}

func soldSeats(ctx context.Context, tx *sql.Tx, orderIDs []string) (map[string]int, error) {
	rows, err := tx.QueryContext(ctx, "SELECT id, seat FROM orders WHERE id = ANY($1)", orderIDs)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	seats := map[string]int{}
	for rows.Next() {
		var id string
		var seat int
		if err := rows.Scan(&id, &seat); err != nil {
			return nil, err
		}
		seats[id] = seat
	}
	return seats, rows.Err()
}
