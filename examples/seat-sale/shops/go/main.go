// A shop with Go and database/sql: `seat-sale-shop NAME BUYERS`.
//
// Prints each buyer's response: `yours SEAT`, `too-late SEAT`, `sold-out` or `unknown`.
package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"net"
	"os"
	"strconv"
	"sync"
	"time"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	"github.com/ticketing-lock/ticketing/bindings/go/fencing"
)

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: seat-sale-shop NAME BUYERS")
	}
	count, err := strconv.Atoi(os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	db, err := openDatabase(os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	broker, err := ticketing.Connect(os.Getenv("TICKETING_SERVERS"))
	if err != nil {
		log.Fatal(err)
	}
	defer broker.Close()

	buyers := make(chan string)
	var workers sync.WaitGroup
	for range 16 {
		workers.Go(func() {
			for buyer := range buyers {
				response, err := serve(context.Background(), broker, db, buyer)
				if err != nil {
					// For example a lost database connection. The sale may have been committed.
					log.Println(buyer, err)
					response = "unknown"
				}
				fmt.Println(buyer, response)
			}
		})
	}
	for number := range count {
		buyers <- fmt.Sprintf("%s-%d", os.Args[1], number)
	}
	close(buyers)
	workers.Wait()
}

// serve finds a seat for a buyer and returns the response.
func serve(ctx context.Context, broker *ticketing.Broker, db *database, buyer string) (string, error) {
	for {
		seat, err := db.freeSeat(ctx)
		if errors.Is(err, sql.ErrNoRows) {
			return "sold-out", nil
		} else if err != nil {
			return "", err
		}
		var sold bool
		var saleErr error
		// The sale ignores the block's context, because a cancelled write would have an unknown outcome.
		err = broker.Hold(ctx, fmt.Sprint("seat:", seat), func(_ context.Context, ticket *ticketing.Ticket) error {
			sold, saleErr = sell(ctx, db, ticket, seat, buyer)
			return saleErr
		}, ticketing.Wait(10*time.Second), ticketing.Lease(3*time.Second))
		failure, failed := errors.AsType[*ticketing.Error](err)
		switch {
		case errors.Is(saleErr, fencing.ErrStaleToken):
			// The lock has had a newer holder. Nothing was written.
			return fmt.Sprint("too-late ", seat), nil
		case saleErr != nil:
			return "", saleErr
		case sold:
			// A committed sale stands after a loss.
			return fmt.Sprint("yours ", seat), nil
		case err == nil, errors.Is(err, ticketing.ErrLost), failed && failure.Transient:
			// Pick another seat.
		default:
			return "", err
		}
	}
}

// sell sells a seat while its lock is held, and reports whether the seat was still free.
func sell(ctx context.Context, db *database, ticket *ticketing.Ticket, seat int, buyer string) (bool, error) {
	// The read is fenced like the sale, so that no stale write can land between them.
	var owner sql.NullString
	err := db.fenced(ctx, ticket, func(tx *sql.Tx) error {
		return tx.QueryRowContext(ctx, "SELECT buyer FROM seats WHERE id = $1", seat).Scan(&owner)
	})
	if err != nil || owner.Valid {
		return false, err
	}
	if err := pay(buyer, seat); err != nil {
		return false, err
	}
	return true, db.fenced(ctx, ticket, func(tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, "UPDATE seats SET buyer = $1 WHERE id = $2", buyer, seat)
		return err
	})
}

// pay authorizes the payment at the bank, which is slow.
func pay(buyer string, seat int) error {
	bank, err := net.Dial("tcp", os.Getenv("BANK"))
	if err != nil {
		return err
	}
	defer bank.Close()
	if _, err := fmt.Fprintln(bank, buyer, seat); err != nil {
		return err
	}
	_, err = bank.Read(make([]byte, 16))
	return err
}
