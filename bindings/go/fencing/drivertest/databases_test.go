package drivertest

import (
	"crypto/rand"
	"database/sql"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	_ "github.com/lib/pq"
	_ "github.com/mattn/go-sqlite3"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	"github.com/ticketing-lock/ticketing/bindings/go/fencing"
)

var dialects = map[string]fencing.Dialect{
	"pgx":      fencing.PostgreSQL,
	"postgres": fencing.PostgreSQL,
	"mysql":    fencing.MySQL,
	"sqlite3":  fencing.SQLite,
}

// A database is created for one test. It has one seat and a fence table.
type database struct {
	*sql.DB
	t      *testing.T
	fence  fencing.Fence
	source string
}

func forEachDriver(t *testing.T, test func(*testing.T, *database)) {
	for driver := range dialects {
		t.Run(driver, func(t *testing.T) { test(t, createDatabase(t, driver)) })
	}
}

func createDatabase(t *testing.T, driver string) *database {
	var ports struct{ PostgreSQL, MariaDB int }
	if err := json.Unmarshal([]byte(os.Getenv("TICKETING_DATABASES")), &ports); err != nil {
		t.Fatalf("invalid TICKETING_DATABASES; run `cargo xtask test fencing`: %v", err)
	}
	open := func(source string) *database {
		db, err := sql.Open(driver, source)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { db.Close() })
		return &database{db, t, fencing.Fence{Dialect: dialects[driver]}, source}
	}
	name := "test_" + strings.ToLower(rand.Text())
	var db *database
	switch dialects[driver] {
	case fencing.PostgreSQL:
		const url = "postgres://test@127.0.0.1:%d/%s?sslmode=disable"
		open(fmt.Sprintf(url, ports.PostgreSQL, "postgres")).exec("CREATE DATABASE " + name)
		db = open(fmt.Sprintf(url, ports.PostgreSQL, name))
	case fencing.MySQL:
		server := fmt.Sprintf("root@tcp(127.0.0.1:%d)/", ports.MariaDB)
		open(server).exec("CREATE DATABASE " + name)
		db = open(server + name)
	default:
		db = open(filepath.Join(t.TempDir(), name) + "?_txlock=immediate&_busy_timeout=60000&_sync=off")
	}
	db.exec("CREATE TABLE seats (id integer PRIMARY KEY, buyer varchar(40))")
	db.exec("INSERT INTO seats VALUES (12, 'nobody')")
	db.exec(db.schema())
	return db
}

func (db *database) exec(statement string) {
	db.t.Helper()
	if _, err := db.Exec(statement); err != nil {
		db.t.Fatalf("%s: %v", statement, err)
	}
}

func (db *database) schema() string {
	db.t.Helper()
	schema, err := db.fence.Schema()
	if err != nil {
		db.t.Fatal(err)
	}
	return schema
}

func (db *database) begin() *sql.Tx {
	db.t.Helper()
	tx, err := db.BeginTx(db.t.Context(), nil)
	if err != nil {
		db.t.Fatal(err)
	}
	return tx
}

// sell runs the guard and the write in one transaction.
func (db *database) sell(buyer string, grants ...ticketing.Grant) error {
	tx, err := db.BeginTx(db.t.Context(), nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if err := db.fence.Guard(db.t.Context(), tx, grants...); err != nil {
		return err
	}
	if _, err := tx.Exec("UPDATE seats SET buyer = '" + buyer + "'"); err != nil {
		return err
	}
	return tx.Commit()
}

func (db *database) mustSell(buyer string, grants ...ticketing.Grant) {
	db.t.Helper()
	if err := db.sell(buyer, grants...); err != nil {
		db.t.Fatal(err)
	}
}

func (db *database) expectBuyer(expected string) {
	db.t.Helper()
	var buyer string
	if err := db.QueryRow("SELECT buyer FROM seats").Scan(&buyer); err != nil || buyer != expected {
		db.t.Fatalf("got buyer %q and error %v, want %q", buyer, err, expected)
	}
}
