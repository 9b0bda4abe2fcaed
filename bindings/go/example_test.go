package ticketing_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"testing"
	"time"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	"github.com/ticketing-lock/ticketing/bindings/go/ticketingtest"
)

func connect() (context.Context, *ticketing.Broker) {
	broker, err := ticketing.FromEnv()
	if err != nil {
		log.Fatal(err)
	}
	return context.Background(), broker
}

func ExampleConnect() {
	broker, err := ticketing.Connect(
		os.Getenv("TICKETING_SERVERS"), // "locks-1:5225,locks-2:5225,locks-3:5225"
		ticketing.WithSecret(os.Getenv("TICKETING_CLIENT_SECRET")),
		ticketing.WithTLS(ticketing.TLSConfig{}), // or {CAFile: "/etc/ticketing/ca.pem"}
	)
	if err != nil {
		log.Fatal(err)
	}
	defer broker.Close()
	// Output:
}

func ExampleBroker_Hold() {
	ctx, broker := connect()
	defer broker.Close()

	err := broker.Hold(ctx, "report", func(ctx context.Context, ticket *ticketing.Ticket) error {
		// Pass ctx to everything that must stop if the lock is lost.
		fmt.Println("writing", ticket.Key())
		return ctx.Err()
	})
	if errors.Is(err, ticketing.ErrLost) {
		log.Print("the report may be incomplete: ", err)
	} else if err != nil {
		log.Fatal(err)
	}
	// Output: writing report
}

func ExampleAsHold() {
	ctx, broker := connect()
	defer broker.Close()

	ticket, err := broker.Acquire(ctx, ticketing.KeyFor("monthly report"), ticketing.AsHold())
	if err != nil {
		log.Fatal(err)
	}
	// … work with ticket.Context(). Later, in any goroutine:
	if err := ticket.Exit(); err != nil {
		log.Fatal("the lock was lost: ", err)
	}
	// Output:
}

func ExampleTicket_Context() {
	ctx, broker := connect()
	defer broker.Close()

	ticket, err := broker.Acquire(ctx, "import", ticketing.AsHold(), ticketing.Lease(3*time.Second), ticketing.Keep(time.Second))
	if err != nil {
		log.Fatal(err)
	}
	defer ticket.Exit()

	<-ticket.Context().Done()
	if loss, ok := errors.AsType[*ticketing.Error](context.Cause(ticket.Context())); ok {
		fmt.Println(loss.LossReason)
	}
	// Output: time_limit
}

func ExampleHoldAtLeast() {
	ctx, broker := connect()
	defer broker.Close()

	job := func(context.Context, *ticketing.Ticket) error {
		fmt.Println("running")
		return nil
	}
	for range 2 { // two hosts
		ran, err := broker.TryHold(ctx, "hourly", job, ticketing.HoldAtLeast(time.Minute))
		if err != nil {
			log.Fatal(err)
		} else if !ran {
			fmt.Println("skipped")
		}
	}
	// Output:
	// running
	// skipped
}

func ExampleBroker_AcquireAll() {
	ctx, broker := connect()
	defer broker.Close()

	tickets, err := broker.AcquireAll(ctx, []string{"account:7", "account:12"}, ticketing.AsHold())
	if err != nil {
		log.Fatal(err)
	}
	defer tickets.Exit()
	for _, grant := range tickets.Grants() {
		fmt.Println("fence", grant.Key) // with grant.Token
	}
	// Output:
	// fence account:12
	// fence account:7
}

func ExampleDeadline() {
	ctx, broker := connect()
	defer broker.Close()

	keys := []string{"account:7", "account:12"}
	tickets, err := broker.AcquireAll(ctx, keys, ticketing.AsHold(), ticketing.Deadline(30*time.Second))
	if err != nil {
		log.Fatal(err) // ErrTimeout if an account stayed busy. There is nothing to release.
	}
	// … work with tickets.Context() …
	if err := tickets.Exit(); err != nil {
		log.Fatal("a lock was lost: ", err)
	}
	// Output:
}

func ExampleLimit() {
	ctx, broker := connect()
	defer broker.Close()

	err := broker.Hold(ctx, "builds", func(ctx context.Context, ticket *ticketing.Ticket) error {
		fmt.Println("building in slot", ticket.Slot())
		return nil
	}, ticketing.Limit(4), ticketing.Wait(time.Hour)) // or ticketing.Shared()
	if err != nil {
		log.Fatal(err)
	}
	// Output: building in slot 0
}

func ExampleBroker_Campaign() {
	ctx, broker := connect()
	defer broker.Close()

	err := broker.Campaign(ctx, "scheduler", "10.0.0.5:8080", func(ctx context.Context, ticket *ticketing.Ticket) error {
		// Work until ctx is done, and fence the writes with the ticket.
		fmt.Println("leading", ticket.Key())
		return ctx.Err()
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output: leading scheduler
}

func ExampleBroker_Elector() {
	_, broker := connect()
	defer broker.Close()
	elected := make(chan string, 1)
	schedule := func(ctx context.Context, ticket *ticketing.Ticket) error {
		elected <- ticket.Key()
		<-ctx.Done()
		return nil
	}

	elector, err := broker.Elector("scheduler", "10.0.0.5:8080", func(ctx context.Context, ticket *ticketing.Ticket) error {
		// Work until ctx is done, and fence the writes with the ticket.
		return schedule(ctx, ticket)
	})
	if err != nil {
		log.Fatal(err)
	}
	if err := elector.Start(); err != nil {
		log.Fatal(err)
	}
	fmt.Println("leading", <-elected)
	// Output: leading scheduler
}

func ExampleBroker_Watch() {
	ctx, broker := connect()
	defer broker.Close()

	for leader, err := range broker.Watch(ctx, "scheduler") {
		if err != nil {
			log.Fatal(err)
		}
		if leader == nil {
			fmt.Println("no leader")
			break
		}
		fmt.Println(leader.Value, leader.Token)
	}
	// Output: no leader
}

func ExampleBroker_Enqueue() {
	ctx, broker := connect()
	defer broker.Close()

	waiter, err := broker.Enqueue(ctx, "seat:12", ticketing.AsHold())
	if err != nil {
		log.Fatal(err)
	}
	select {
	case <-waiter.Done():
	case <-time.After(time.Second):
		if position, err := waiter.Position(ctx); err == nil {
			log.Printf("waiting: %d of %d", position.Place, position.Waiters)
		}
	}
	ticket, err := waiter.Wait()
	if err != nil {
		log.Fatal(err)
	}
	defer ticket.Release()
	fmt.Println(ticket.Key())
	// Output: seat:12
}

func ExampleBroker_Adopt() {
	ctx, broker := connect()
	defer broker.Close()
	ticket, err := broker.Acquire(ctx, "order:7", ticketing.Lease(time.Minute))
	if err != nil {
		log.Fatal(err)
	}

	grant, err := ticket.Detach()
	if err != nil {
		log.Fatal(err)
	}
	message, _ := json.Marshal(grant)

	// In another process:
	var received ticketing.Grant
	if err := json.Unmarshal(message, &received); err != nil {
		log.Fatal(err)
	}
	adopted, err := broker.Adopt(ctx, received, time.Minute)
	if err != nil {
		log.Fatal(err)
	}
	defer adopted.Release()
	fmt.Println(adopted.Token() > ticket.Token())
	// Output: true
}

func ExampleError_Verify() {
	ctx, broker := connect()
	defer broker.Close()

	ticket, err := broker.Acquire(ctx, "payroll", ticketing.Lease(time.Minute))
	if e, ok := errors.AsType[*ticketing.Error](err); ok && e.Kind == ticketing.ErrIndeterminate {
		ticket, err = e.Verify(ctx, 10*time.Second) // the ticket, or a final ErrNotAcquired
	}
	if err != nil {
		log.Fatal(err)
	}
	defer ticket.Release()
	fmt.Println(ticket.Key())
	// Output: payroll
}

func ExampleKeyFor() {
	fmt.Println(ticketing.KeyFor("seat:12"))
	fmt.Println(ticketing.KeyFor("Main Hall"))
	// Output:
	// seat:12
	// Main_Hall#9a944fd26a72d6044726d73b90a44b8a
}

func TestSkipsLockedInvoice(t *testing.T) {
	broker := ticketingtest.Start(t).Connect(t)
	held, err := broker.Acquire(t.Context(), "invoice:7", ticketing.AsHold())
	if err != nil {
		t.Fatal(err)
	}
	defer held.Release()
	if _, err := broker.TryAcquire(t.Context(), "invoice:7", ticketing.AsHold()); !errors.Is(err, ticketing.ErrTimeout) {
		t.Fatalf("got %v, want a timeout", err)
	}
}

func ExampleTicket_LossContext() {
	ctx, broker := connect()
	defer broker.Close()
	consume := func(context.Context) {}
	flush := func(ctx context.Context) error { return ctx.Err() }

	err := broker.Hold(ctx, "orders", func(ctx context.Context, ticket *ticketing.Ticket) error {
		consume(ctx)                       // until a stop request or a loss
		return flush(ticket.LossContext()) // only a loss interrupts this
	})
	fmt.Println(err)
	// Output: <nil>
}
