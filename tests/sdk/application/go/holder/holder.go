// Holder runs Hold and TryHold as the store of the application test directs.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"os"
	"strings"
	"time"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
)

func main() {
	broker, err := ticketing.FromEnv()
	check(err)
	go serve(broker)
	go serve(broker)
	serve(broker)
}

func serve(broker *ticketing.Broker) {
	for {
		var verb, id, key string
		_, err := fmt.Sscan(query("next %s", os.Getenv("SERVICE_NAME")), &verb, &id, &key)
		check(err)
		// The work ignores its context, so only the call can report a loss.
		work := func(_ context.Context, ticket *ticketing.Ticket) error {
			query("work %s %d", id, ticket.Token())
			return nil
		}
		ran := true
		if verb == "try" {
			ran, err = broker.TryHold(context.Background(), key, work, ticketing.HoldAtLeast(time.Minute))
		} else {
			err = broker.Hold(context.Background(), key, work)
		}
		query("outcome %s %s", id, outcome(ran, err))
	}
}

func outcome(ran bool, err error) string {
	switch {
	case err != nil:
		failure := &ticketing.Error{Kind: "other"}
		errors.As(err, &failure)
		return string(failure.Kind) + " " + strings.ReplaceAll(err.Error(), "\n", " ")
	case ran:
		return "ok"
	default:
		return "skipped"
	}
}

// query sends one line to the store, and returns its reply.
func query(format string, arguments ...any) string {
	conn, err := net.Dial("tcp", os.Getenv("STORE_ADDRESS"))
	check(err)
	defer conn.Close()
	_, err = fmt.Fprintf(conn, format+"\n", arguments...)
	check(err)
	reply, err := bufio.NewReader(conn).ReadString('\n')
	check(err)
	return reply
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
