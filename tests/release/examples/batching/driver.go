// Runs the commands of test_batching.py.
package main

import (
	"batching"
	"bufio"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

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
	var skipped atomic.Int64
	skip := func(secs string) {
		duration, err := time.ParseDuration(secs + "s")
		if err != nil {
			log.Fatal(err)
		}
		skipped.Add(int64(duration))
	}
	batcher.Now = func() time.Time { return time.Now().Add(time.Duration(skipped.Load())) }
	batcher.Write = func(ctx context.Context, ticket *ticketing.Ticket, orderIDs []string) ([]int, error) {
		fmt.Println("batch", len(orderIDs))
		if orderIDs[0] == "hang" {
			select {}
		}
		if parts := strings.Split(orderIDs[0], ":"); parts[0] == "takes" {
			if skip(parts[1]); parts[2] == "succeeds" {
				return []int{0}, nil
			}
			return nil, nil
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
		case "skip":
			skip(strings.TrimRight(name, "'"))
		case "check":
			var orderID string
			if json.Unmarshal([]byte(name), &orderID) == nil && batching.IsValidID(orderID) {
				fmt.Println("result", name, 1)
			} else {
				fmt.Println("result", name, 0)
			}
		case "close":
			broker.Close()
		}
		fmt.Println("done", lines.Text())
	}
}
