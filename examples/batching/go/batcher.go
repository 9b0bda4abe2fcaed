// Package batching serves the waiting callers of a hot key with one grant.
package batching

import (
	"cmp"
	"context"
	"errors"
	"log"
	"slices"
	"sync"
	"time"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
)

const maxBatch, maxWaiting = 100, 1000
const wait, lease = 15 * time.Second, 10 * time.Second

// A failed or slow batch blocks the other processes, so it earns a penalty of five times its duration. Time pays the
// penalty off, and the batcher pauses while it exceeds the allowance, which covers one hung write.
const slow, penaltyFactor, minPenalty, allowance = time.Second, 5, 500 * time.Millisecond, 45 * time.Second

// ErrPaused means that the order was not written, because this process's recent batches failed or were slow.
var ErrPaused = errors.New("the batcher is paused after failed or slow batches")

// ErrQueueFull rejects an order without queueing it.
var ErrQueueFull = errors.New("the batch queue is full")

// Batcher queues the orders of one key.
// To shut down, stop accepting requests, wait for the pending Submit calls, and then close the client.
type Batcher struct {
	Broker *ticketing.Broker
	Key    string
	// Write commits the orders in one fenced transaction, and returns a seat for each, in order.
	Write func(ctx context.Context, ticket *ticketing.Ticket, orderIDs []string) ([]int, error)
	// Now replaces time.Now, if set.
	Now func() time.Time

	penaltyEnd time.Time // Only run uses it, and one run follows another.

	mu        sync.Mutex
	waiting   []call
	isRunning bool
}

type call struct {
	orderID string
	reply   chan result // Has room for a seat and an error of Hold. Only the first counts.
}

type result struct {
	seat int
	err  error
}

// Submit returns after the commit. After any error but ErrQueueFull and ErrPaused, the order may still commit.
func (b *Batcher) Submit(ctx context.Context, orderID string) (seat int, err error) {
	c := call{orderID, make(chan result, 2)}
	b.mu.Lock()
	if len(b.waiting) >= maxWaiting {
		c.reply <- result{err: ErrQueueFull}
	} else if b.waiting = append(b.waiting, c); !b.isRunning {
		b.isRunning = true
		go b.run()
	}
	b.mu.Unlock()
	select {
	case r := <-c.reply:
		return r.seat, r.err
	case <-ctx.Done():
		b.mu.Lock()
		defer b.mu.Unlock()
		b.waiting = slices.DeleteFunc(b.waiting, func(other call) bool { return other == c })
		return 0, ctx.Err()
	}
}

func (b *Batcher) run() {
	var batch []call
	isGranted := false
	err := b.hold(func(ctx context.Context, ticket *ticketing.Ticket) error {
		b.mu.Lock()
		size := min(len(b.waiting), maxBatch)
		isGranted, batch, b.waiting = true, b.waiting[:size], b.waiting[size:]
		b.mu.Unlock()
		served := make(chan error, 1)
		go func() { served <- b.serve(ctx, ticket, batch) }()
		select {
		case err := <-served:
			return err
		case <-ctx.Done(): // Do not wait, because a rollback can hang too. The fence makes that safe.
			return context.Cause(ctx)
		}
	})
	b.mu.Lock()
	defer b.mu.Unlock()
	if !isGranted {
		batch, b.waiting = b.waiting, nil
	}
	if err != nil {
		for _, c := range batch {
			c.reply <- result{err: err}
		}
	}
	if b.isRunning = len(b.waiting) > 0; b.isRunning {
		go b.run()
	}
}

// hold runs work under the lock, unless the batcher is paused.
func (b *Batcher) hold(work func(context.Context, *ticketing.Ticket) error) error {
	now := b.Now
	if now == nil {
		now = time.Now
	}
	if b.penaltyEnd.Sub(now()) > allowance {
		return ErrPaused
	}
	var grantedAt time.Time
	err := b.Broker.Hold(context.Background(), b.Key, func(ctx context.Context, ticket *ticketing.Ticket) error {
		grantedAt = now()
		return work(ctx, ticket)
	}, ticketing.Wait(wait), ticketing.Lease(lease), ticketing.Keep(lease)) // Keep turns a write that hangs into a loss.
	if err != nil {
		log.Printf("hold of %s failed: %v", b.Key, err)
	}
	if held := now().Sub(grantedAt); !grantedAt.IsZero() && (err != nil || held > slow) {
		unpaid := max(b.penaltyEnd.Sub(grantedAt), 0)
		b.penaltyEnd = grantedAt.Add(unpaid + max(penaltyFactor*held, minPenalty))
	}
	return err
}

// serve replies inside the block: the commit stands even if Hold then fails.
func (b *Batcher) serve(ctx context.Context, ticket *ticketing.Ticket, batch []call) error {
	if len(batch) == 0 {
		return nil
	}
	var orderIDs []string
	for _, c := range batch {
		orderIDs = append(orderIDs, c.orderID)
	}
	seats, err := b.Write(ctx, ticket, orderIDs)
	if err != nil || len(seats) != len(batch) {
		return cmp.Or(err, errors.New("the write must return one seat for each order"))
	}
	for i, c := range batch {
		c.reply <- result{seat: seats[i]}
	}
	return nil
}
