package ticketinggoose_test

import (
	"context"
	"database/sql"
	"io/fs"
	"testing"

	"github.com/pressly/goose/v3"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	ticketinggoose "github.com/ticketing-lock/ticketing/bindings/go/goose"
	"github.com/ticketing-lock/ticketing/bindings/go/ticketingtest"
)

func migrate(ctx context.Context, broker *ticketing.Broker, db *sql.DB, migrations fs.FS) error {
	locker := ticketinggoose.NewLocker(broker, "migrations:shop")
	provider, err := goose.NewProvider(goose.DialectSQLite3, db, migrations, goose.WithLocker(locker))
	if err != nil {
		return err
	}
	ctx, cancel := ticketinggoose.CancelOnLoss(ctx)
	defer cancel()
	_, err = provider.Up(ctx)
	return err
}

func TestDocumentedExample(t *testing.T) {
	db := openDatabase(t)
	must(t, migrate(t.Context(), ticketingtest.Start(t).Connect(t), db, migrations))
	_, err := db.Exec("SELECT * FROM seats, buyers")
	must(t, err)
}
