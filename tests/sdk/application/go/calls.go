package main

import (
	"context"
	"os"
	"strings"
	"time"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
)

// runTestCalls makes the calls that the store assigns if HOLDER is set, and then never returns.
func runTestCalls(broker *ticketing.Broker) {
	if os.Getenv("HOLDER") != "" {
		go makeCalls(broker)
		go makeCalls(broker)
		makeCalls(broker)
	}
}

func makeCalls(broker *ticketing.Broker) {
	s := connectToStore()
	for {
		call := strings.Fields(s.call("next %s", os.Getenv("SERVICE_NAME")))
		verb, id, key := call[0], call[1], call[2]
		// The work ignores its context, so only the call can report a loss.
		work := func(_ context.Context, ticket *ticketing.Ticket) error {
			own := connectToStore()
			defer own.Close()
			own.call("work %s %d", id, ticket.Token())
			return nil
		}
		var err error
		ran, outcome := true, "ok"
		if verb == "try" {
			ran, err = broker.TryHold(context.Background(), key, work, ticketing.HoldAtLeast(time.Minute))
		} else {
			err = broker.Hold(context.Background(), key, work)
		}
		if err != nil {
			outcome = describe(err)
		} else if !ran {
			outcome = "skipped"
		}
		s.call("outcome %s %s", id, outcome)
	}
}
