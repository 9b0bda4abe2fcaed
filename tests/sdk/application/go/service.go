// A service that does elected, exclusive and limited work until SIGTERM.
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	broker, err := ticketing.FromEnv(ticketing.WithDrainTimeout(25 * time.Second))
	if err != nil {
		log.Fatal(err)
	}
	// Close waits for running work, which keeps its lock until it returns or the drain timeout elapses.
	defer broker.Close()
	runTestCalls(broker) // test hook; omit it in your service
	elector, err := broker.Elector("scheduler", os.Getenv("SERVICE_NAME"), work)
	if err != nil {
		log.Fatal(err)
	}
	if err := elector.Start(); err != nil {
		log.Fatal(err)
	}
	go serve(ctx, broker, "stock", 1)
	go serve(ctx, broker, "exports", 3)
	<-ctx.Done()
}

func serve(ctx context.Context, broker *ticketing.Broker, key string, limit int) {
	for ctx.Err() == nil {
		request, cancel := newRequest(ctx)
		err := broker.Hold(request, key, work, ticketing.Limit(limit), ticketing.Lease(10*time.Second))
		cancel()
		if err != nil && ctx.Err() == nil {
			report(err)
			time.Sleep(200 * time.Millisecond)
		}
	}
}
