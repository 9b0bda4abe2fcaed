// A service that does elected, exclusive and limited work until SIGTERM.
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	secret := ticketing.WithSecretFile(os.Getenv("TICKETING_CLIENT_SECRET_FILE"))
	broker, err := ticketing.Connect(os.Getenv("TICKETING_SERVERS"), secret)
	if err != nil {
		log.Fatal(err)
	}
	defer broker.Close()
	elector, err := broker.Elector("scheduler", os.Getenv("SERVICE_NAME"), work)
	if err != nil {
		log.Fatal(err)
	}

	// Cancelling ctx withdraws the waiters and signals running work, which keeps its lock until it returns.
	var group sync.WaitGroup
	group.Go(func() { serve(ctx, broker, "stock", 1) })
	group.Go(func() { serve(ctx, broker, "exports", 3) })
	if err := elector.Run(ctx); ctx.Err() == nil {
		report(err)
	}
	group.Wait()
}

func serve(ctx context.Context, broker *ticketing.Broker, key string, limit int) {
	for ctx.Err() == nil {
		request, cancel := newRequest(ctx)
		err := broker.Do(request, key, work, ticketing.Limit(limit), ticketing.Resolve(),
			ticketing.Wait(time.Minute), ticketing.Lease(10*time.Second), ticketing.Keep(time.Hour))
		cancel()
		if err != nil && ctx.Err() == nil {
			report(err)
			time.Sleep(200 * time.Millisecond)
		}
	}
}
