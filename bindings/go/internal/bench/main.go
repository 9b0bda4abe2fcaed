// Bench runs the workloads of `ticketing bench` in blocks, and prints the throughput and median latency as JSON.
// BENCH_CALL=hold selects Hold, and BENCH_CALL=keep adds auto-renewal to the default, a block on a plain ticket.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
)

const (
	usage         = "usage: bench contended|own-key TASKS CYCLES ADDRESS"
	contendedKeys = 32
	// Every Nth cycle on a key yields between the read and the write, to expose mutual exclusion violations.
	yieldInterval = 16
)

func main() {
	if len(os.Args) != 5 {
		log.Fatal(usage)
	}
	tasks, cycles, keys := count(os.Args[2]), count(os.Args[3]), int64(contendedKeys)
	if os.Args[1] == "own-key" {
		keys = tasks
	}
	ctx := context.Background()
	broker, err := ticketing.Connect(os.Args[4])
	check(err)
	defer broker.Close()
	names, counters, times := make([]string, keys), make([]atomic.Int64, keys), make([]time.Duration, cycles)
	for key := range names {
		names[key] = fmt.Sprintf("bench:%d:%d", os.Getpid(), key)
	}
	call, options := plainBlock(broker), []ticketing.AcquireOption{ticketing.Lease(time.Minute)}
	switch os.Getenv("BENCH_CALL") {
	case "hold":
		call, options = broker.Hold, nil
	case "keep":
		options = append(options, ticketing.Keep(time.Hour))
	}
	// The first lock has to connect.
	check(broker.Hold(ctx, names[0], func(context.Context, *ticketing.Ticket) error { return nil }))

	var next atomic.Int64
	var workers sync.WaitGroup
	start := time.Now()
	for range tasks {
		workers.Go(func() {
			for number := next.Add(1) - 1; number < cycles; number = next.Add(1) - 1 {
				key, start := number%keys, time.Now()
				check(call(ctx, names[key], func(context.Context, *ticketing.Ticket) error {
					seen := counters[key].Load()
					if number/keys%yieldInterval == 0 {
						runtime.Gosched()
					}
					if !counters[key].CompareAndSwap(seen, seen+1) {
						return fmt.Errorf("%s has two holders", names[key])
					}
					return nil
				}, options...))
				times[number] = time.Since(start)
			}
		})
	}
	workers.Wait()
	rate := float64(cycles) / time.Since(start).Seconds()
	slices.Sort(times)
	fmt.Printf("{\"cycles_per_sec\":%.1f,\"p50_us\":%.1f}\n", rate, times[cycles/2].Seconds()*1e6)
}

// blockCall has the signature of Broker.Hold.
type blockCall func(context.Context, string, func(context.Context, *ticketing.Ticket) error, ...ticketing.AcquireOption) error

func plainBlock(broker *ticketing.Broker) blockCall {
	return func(ctx context.Context, key string, work func(context.Context, *ticketing.Ticket) error, options ...ticketing.AcquireOption) error {
		ticket, err := broker.Acquire(ctx, key, options...)
		if err != nil {
			return err
		}
		if err := ticket.Enter(); err != nil {
			return err
		}
		return errors.Join(work(ctx, ticket), ticket.Exit())
	}
}

func count(text string) int64 {
	number, err := strconv.ParseInt(text, 10, 64)
	if err != nil || number < 1 {
		log.Fatal(usage)
	}
	return number
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
