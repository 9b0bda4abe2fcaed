package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/textproto"
	"os"
	"runtime"
	"strings"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
)

type cancelKey struct{}

// errAborted does not name the loss that caused it. The SDK must add that.
var errAborted = errors.New("work aborted")

// newRequest returns the context of one job. The store can cancel it, as a request timeout would.
func newRequest(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(parent)
	return context.WithValue(ctx, cancelKey{}, cancel), cancel
}

// work writes to the store until the job is done or the lock is lost.
func work(ctx context.Context, ticket *ticketing.Ticket) error {
	s := connectToStore()
	defer s.Close()
	s.call("start %s %s %d %d %d", os.Getenv("SERVICE_NAME"), ticket.Key(), ticket.Token(), ticket.Generation(), ticket.Slot())
	defer s.call("end")
	for {
		if loss, ok := errors.AsType[*ticketing.Error](context.Cause(ticket.LossContext())); ok {
			s.call("lost %s", loss.LossReason)
			return errAborted
		}
		state := "running"
		if ctx.Err() != nil {
			state = "stopping"
		}
		switch s.call("step %s", state) {
		case "done":
			return nil
		case "gc":
			runtime.GC()
		case "cancel":
			ctx.Value(cancelKey{}).(context.CancelFunc)()
		}
	}
}

// report sends an error to the store.
func report(err error) {
	if errors.Is(err, errAborted) && !errors.Is(err, ticketing.ErrLost) {
		log.Fatalf("the error of a lost block does not match ErrLost: %v", err)
	}
	s := connectToStore()
	defer s.Close()
	s.call("error %s %s", os.Getenv("SERVICE_NAME"), describe(err))
}

func describe(err error) string {
	kind := "other"
	if failure, ok := errors.AsType[*ticketing.Error](err); ok {
		kind = string(failure.Kind)
	}
	return kind + " " + strings.ReplaceAll(err.Error(), "\n", " ")
}

// store is a connection to the test harness. The service exits if it fails.
type store struct{ *textproto.Conn }

func connectToStore() store {
	conn, err := textproto.Dial("tcp", os.Getenv("STORE_ADDRESS"))
	if err != nil {
		log.Fatal(err)
	}
	return store{conn}
}

func (s store) call(format string, arguments ...any) string {
	fmt.Fprintf(s.W, format+"\n", arguments...)
	writeErr := s.W.Flush()
	reply, readErr := s.ReadLine()
	if err := errors.Join(writeErr, readErr); err != nil {
		log.Fatal(err)
	}
	return reply
}
