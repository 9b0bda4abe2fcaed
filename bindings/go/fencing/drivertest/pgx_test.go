package drivertest

import (
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	"github.com/ticketing-lock/ticketing/bindings/go/fencing"
)

func TestNativePgxTransaction(t *testing.T) {
	for _, mode := range []string{"cache_statement", "exec", "simple_protocol"} {
		t.Run(mode, func(t *testing.T) {
			ctx, db := t.Context(), createDatabase(t, "pgx")
			conn, err := pgx.Connect(ctx, db.source+"&default_query_exec_mode="+mode)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close(ctx)
			// sell commits whatever the guard returns.
			sell := func(fence fencing.Fence, buyer string, token uint64) (guardErr error) {
				err := pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
					guardErr = fencing.GuardPgx(ctx, fence, tx, grant("seat", token))
					_, err := tx.Exec(ctx, "UPDATE seats SET buyer = $1", buyer)
					return err
				})
				return errors.Join(guardErr, err)
			}
			if err := sell(fencing.Fence{Dialect: fencing.PostgreSQL, Table: "public.ticketing_fence"}, "buyer", 9); err != nil {
				t.Fatal(err)
			}
			rejection(t, sell(db.fence, "too late", 8), fencing.ErrStaleToken)
			for _, err := range []error{
				sell(fencing.Fence{Dialect: fencing.MySQL}, "wrong dialect", 9),
				fencing.GuardPgx(ctx, db.fence, pgx.Tx(nil), grant("seat", 9)),
			} {
				if !errors.Is(err, ticketing.ErrInvalidInput) {
					t.Errorf("got %v", err)
				}
			}
			db.expectBuyer("buyer")
		})
	}
}
