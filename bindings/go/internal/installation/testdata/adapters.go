// Acquires a lock through each adapter, from the server in TICKETING_SERVERS.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	ticketinggocron "github.com/ticketing-lock/ticketing/bindings/go/gocron"
	ticketinggoose "github.com/ticketing-lock/ticketing/bindings/go/goose"
)

func main() {
	ctx := context.Background()
	broker, err := ticketing.Connect(os.Getenv("TICKETING_SERVERS"))
	check(err)
	defer broker.Close()

	migrations := ticketinggoose.NewLocker(broker, "migrations")
	check(migrations.Lock(ctx, nil))
	check(migrations.Unlock(ctx, nil))
	jobs := ticketinggocron.NewLocker(broker, "jobs:", time.Second)
	job, err := jobs.Lock(ctx, "report")
	check(err)
	fmt.Println("acquired, token", jobs.Ticket("report").Token())
	check(job.Unlock(ctx))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
