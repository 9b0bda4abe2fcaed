// A shop that never oversells, on any number of instances: POST /buy/lamp
package main

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	"github.com/ticketing-lock/ticketing/bindings/go/fencing"
)

//go:embed tables.sql
var tables string

var fence = fencing.Fence{Dialect: fencing.PostgreSQL}
var errSoldOut = errors.New("sold out")

func buy(ctx context.Context, broker *ticketing.Broker, db *sql.DB, name string) error {
	// Scan returns the connection before the wait, so that waiters leave the connections to the holder.
	if err := db.QueryRowContext(ctx, "SELECT name FROM items WHERE name = $1", name).Scan(&name); err != nil {
		return err
	}
	// The lock, then the transaction, then the guard, and only then the read.
	return broker.Hold(ctx, ticketing.KeyFor("item:"+name), func(ctx context.Context, ticket *ticketing.Ticket) error {
		// With ctx, a disconnect during the commit would release the lock while the database still commits.
		tx, err := db.BeginTx(ticket.LossContext(), nil)
		if err != nil {
			return err
		}
		defer tx.Rollback()
		if err := fence.Guard(ctx, tx, ticket.Grant()); err != nil {
			return err
		}
		var stock int
		if err := tx.QueryRowContext(ctx, "SELECT stock FROM items WHERE name = $1", name).Scan(&stock); err != nil {
			return err
		} else if stock == 0 {
			return errSoldOut
		}
		if _, err := tx.ExecContext(ctx, "UPDATE items SET stock = $1 WHERE name = $2", stock-1, name); err != nil {
			return err
		}
		if _, err := tx.ExecContext(ctx, "INSERT INTO orders (item) VALUES ($1)", name); err != nil {
			return err
		}
		return tx.Commit()
	}, ticketing.Lease(10*time.Second))
}

func main() {
	if os.Getenv("DATABASE_URL") == "" {
		log.Fatal("DATABASE_URL is not set")
	}
	config := must(pgx.ParseConfig(os.Getenv("DATABASE_URL")))
	// A transaction of a paused process would block the next holder's guard, so PostgreSQL ends it after 5 s.
	config.RuntimeParams["idle_in_transaction_session_timeout"] = "5s"
	db := stdlib.OpenDB(*config)
	db.SetMaxOpenConns(10)
	must(db.Exec(tables))
	broker := must(ticketing.FromEnv())
	defer broker.Close()

	http.HandleFunc("POST /buy/{name}", func(w http.ResponseWriter, r *http.Request) {
		switch err := buy(r.Context(), broker, db, r.PathValue("name")); {
		case err == nil:
			w.WriteHeader(http.StatusCreated)
			fmt.Fprintln(w, "sold")
		case errors.Is(err, sql.ErrNoRows):
			http.Error(w, "no such item", http.StatusNotFound)
		case errors.Is(err, errSoldOut):
			http.Error(w, "sold out", http.StatusConflict)
		default: // The sale can have committed before a lock was lost.
			log.Print("sale not confirmed: ", err)
			http.Error(w, "not confirmed", http.StatusServiceUnavailable)
		}
	})

	stopping, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	address := net.JoinHostPort(cmp.Or(os.Getenv("HOST"), "127.0.0.1"), cmp.Or(os.Getenv("PORT"), "8080"))
	listener, server := must(net.Listen("tcp", address)), http.Server{ReadHeaderTimeout: 10 * time.Second}
	log.Print("listening on ", listener.Addr())
	go func() {
		log.Print(server.Serve(listener))
		stop()
	}()

	// Drain the requests first, because closing the client fails those that still wait for a lock.
	<-stopping.Done()
	draining, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	if err := server.Shutdown(draining); err != nil {
		log.Print("requests did not drain: ", err)
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
