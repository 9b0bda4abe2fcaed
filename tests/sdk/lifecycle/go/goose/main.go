// The goose adapter, as a subject of the lifecycle test.
package main

import (
	"context"
	"database/sql"
	"os"

	_ "github.com/mattn/go-sqlite3"
	"github.com/pressly/goose/v3"

	ticketinggoose "github.com/ticketing-lock/ticketing/bindings/go/goose"
	"github.com/ticketing-lock/ticketing/tests/sdk/lifecycle/go/worker"
)

func main() {
	process, stop := worker.UntilSIGTERM()
	defer stop()
	broker := worker.Connect()
	defer broker.Close()
	locker := ticketinggoose.NewLocker(broker, worker.Key, worker.Lease)
	up := &goose.GoFunc{RunDB: func(ctx context.Context, _ *sql.DB) error {
		ticket := locker.Ticket()
		if worker.Case == "failure" {
			ctx = ticket.Context() // The worker is a goroutine that outlives the migration.
		}
		return worker.Run(ctx, ticket.LossContext(), func() { broker.Close() })
	}}
	db := worker.Must(sql.Open("sqlite3", os.Getenv("REPORT")+".db"))
	provider := worker.Must(goose.NewProvider(goose.DialectSQLite3, db, nil,
		goose.WithLocker(locker), goose.WithGoMigrations(goose.NewGoMigration(1, up, nil))))
	ctx, cancel := ticketinggoose.CancelOnLoss(process)
	worker.OnCancel(cancel)
	go func() { defer cancel(); _, _ = provider.Up(ctx) }()
	<-process.Done()
}
