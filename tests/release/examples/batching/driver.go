// Runs the commands of test_batching.py.
package main

import (
	"batching"
	"bufio"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"

	_ "github.com/jackc/pgx/v5/stdlib"
	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
)

// observed reports that Submit has started to wait, so that calls queue in the order of their commands.
type observed struct {
	context.Context
	onWait func()
}

func (o observed) Done() <-chan struct{} {
	o.onWait()
	return o.Context.Done()
}

func main() {
	db, dbErr := sql.Open("pgx", batching.Timeouts)
	broker, err := ticketing.FromEnv()
	if err := errors.Join(dbErr, err); err != nil {
		log.Fatal(err)
	}
	batcher := batching.Batcher{Broker: broker, Key: "sale"}
	batcher.Write = func(ctx context.Context, ticket *ticketing.Ticket, orderIDs []string) ([]int, error) {
		fmt.Println("batch", len(orderIDs))
		if orderIDs[0] == "hang" {
			select {}
		}
		if orderIDs[0] == "omitted" {
			orderIDs = orderIDs[1:]
		}
		return batching.Seats{DB: db}.Sell(ctx, ticket, orderIDs)
	}
	cancels := map[string]context.CancelFunc{}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		switch command, name, _ := strings.Cut(lines.Text(), " "); command {
		case "buy":
			ctx, cancel := context.WithCancel(context.Background())
			cancels[name] = cancel
			queued := make(chan struct{})
			go func() {
				seat, err := batcher.Submit(observed{ctx, sync.OnceFunc(func() { close(queued) })}, strings.TrimRight(name, "'"))
				if err != nil {
					fmt.Println("result", name, "failed:", err)
				} else {
					fmt.Println("result", name, seat)
				}
			}()
			<-queued
		case "cancel":
			cancels[name]()
		case "close":
			broker.Close()
		}
		fmt.Println("done", lines.Text())
	}
}
