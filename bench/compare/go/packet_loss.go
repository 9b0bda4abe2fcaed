package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"runtime"
	"sync"
	"time"

	"go.etcd.io/etcd/client/v3/concurrency"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
)

// tasksPerKind is the number of waiters for the hot key, and of holders with each lease.
const tasksPerKind = 6

// electorLease is the default lease of Ticketing's elections.
const electorLease = 10 * time.Second

// A holder is one task's own client. Unlike a [client], it survives errors. It cancels the context of work when it
// reports that the lock is lost.
type holder func(key string, work func(context.Context)) error

func ticketingHolder(addresses string, lease time.Duration) holder {
	broker, err := ticketing.Connect(addresses)
	check(err)
	return func(key string, work func(context.Context)) error {
		block := func(ctx context.Context, _ *ticketing.Ticket) error {
			work(ctx)
			return nil
		}
		if lease == electorLease {
			return broker.Campaign(context.Background(), key, "candidate", block)
		}
		return broker.Hold(context.Background(), key, block, ticketing.Lease(lease))
	}
}

// etcdHolder treats the end of its session as a loss.
func etcdHolder(addresses string, lease time.Duration) holder {
	cluster := dialEtcd(addresses)
	var session *concurrency.Session
	return func(key string, work func(context.Context)) (err error) {
		if session == nil || session.Ctx().Err() != nil {
			if session, err = concurrency.NewSession(cluster, concurrency.WithTTL(int(lease.Seconds()))); err != nil {
				return err
			}
		}
		ctx, mutex := session.Ctx(), concurrency.NewMutex(session, key)
		if err := mutex.Lock(ctx); err != nil {
			return err
		}
		work(ctx)
		// The session would keep renewing a lock whose release has failed.
		for mutex.Unlock(ctx) != nil && ctx.Err() == nil {
			time.Sleep(10 * time.Millisecond)
		}
		return nil
	}
}

func ticketingLeader(addresses string) string {
	broker, err := ticketing.Connect(addresses)
	check(err)
	defer broker.Close()
	_, err = broker.Status(context.Background(), "hot")
	check(err)
	for _, connection := range broker.Connections() {
		if connection.Leader != nil && *connection.Leader {
			return connection.Address
		}
	}
	return ""
}

// holdThroughLoss passes one key between tasks, while other tasks hold a key each until they lose it. It prints the
// leader's address once every task has had a lock, and runs until standard input closes.
func holdThroughLoss(system, addresses, tracePath string, isPinned bool) {
	connect := map[string]func(string, time.Duration) holder{"ticketing": ticketingHolder, "etcd": etcdHolder}[system]
	if connect == nil {
		log.Fatal("--trace requires the client ticketing or etcd")
	}
	if system == "etcd" && isPinned {
		addresses, _ = etcdLeader(dialEtcd(addresses))
	}
	trace, err := os.OpenFile(tracePath, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	check(err)
	// The format is that of seller.py.
	record := func(event string, task int, detail any) {
		_, err := fmt.Fprintf(trace, "%s %d %.6f %v\n", event, task, float64(time.Now().UnixMicro())/1e6, detail)
		check(err)
	}
	var starting sync.WaitGroup
	start := func(lease time.Duration, key func(attempt int) string, work func(context.Context)) {
		starting.Add(1)
		hold, started := connect(addresses, lease), sync.OnceFunc(starting.Done)
		go func() {
			for attempt := 0; ; attempt++ {
				hasRun := false
				err := hold(key(attempt), func(ctx context.Context) {
					hasRun = true
					started()
					work(ctx)
				})
				if err != nil && !hasRun {
					record("error", 0, "acquire")
					time.Sleep(10 * time.Millisecond)
				}
			}
		}()
	}
	leases := map[string]time.Duration{"5s": 5 * time.Second, "electors": electorLease, "30s": 30 * time.Second}
	for task := range tasksPerKind {
		start(leases["30s"], func(int) string { return "hot" }, func(context.Context) {
			record("enter", task, 0)
			runtime.Gosched()
			record("exit", task, 0)
		})
		for kind, lease := range leases {
			// A new key after each loss avoids a wait for the old lease.
			start(lease, func(attempt int) string { return fmt.Sprintf("%s-%d-%d", kind, task, attempt) }, func(ctx context.Context) {
				<-ctx.Done()
				record("error", task, "lost_"+kind)
			})
		}
	}
	starting.Wait()
	if system == "etcd" {
		leader, _ := etcdLeader(dialEtcd(addresses))
		fmt.Println(leader)
	} else {
		fmt.Println(ticketingLeader(addresses))
	}
	_, err = io.Copy(io.Discard, os.Stdin)
	check(err)
}
