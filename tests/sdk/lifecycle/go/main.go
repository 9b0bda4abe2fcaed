// The blocks and the elector of the Go SDK, as subjects of the lifecycle test.
package main

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"syscall"
	"time"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	"github.com/ticketing-lock/ticketing/tests/sdk/lifecycle/go/worker"
)

func main() {
	ctx, stop := worker.UntilSIGTERM()
	defer stop()
	if worker.Case == "stdio" {
		for descriptor := range 3 {
			worker.Check(syscall.Close(descriptor))
		}
	}
	broker := worker.Connect()
	defer broker.Close()
	switch os.Args[1] {
	case "hold":
		go block(ctx, broker, broker.Hold)
	case "unscoped":
		go block(ctx, broker, unscoped(broker))
	case "term":
		term(broker)
	case "child":
		reportOutcome("child", broker.Hold(ctx, worker.Key+".child", nothing))
		return
	}
	<-ctx.Done()
}

func term(broker *ticketing.Broker) {
	elector := worker.Must(broker.Elector(worker.Key, "subject", func(ctx context.Context, ticket *ticketing.Ticket) error {
		return worker.Run(ctx, ticket.LossContext(), ticket.StepDown)
	}, worker.Lease))
	worker.Check(elector.Start())
	worker.OnCancel(func() { worker.Check(elector.Stop(context.Background())) })
}

// blockCall has the signature of Broker.Hold.
type blockCall func(context.Context, string, func(context.Context, *ticketing.Ticket) error, ...ticketing.AcquireOption) error

func unscoped(broker *ticketing.Broker) blockCall {
	return func(ctx context.Context, key string, work func(context.Context, *ticketing.Ticket) error, options ...ticketing.AcquireOption) error {
		ticket, err := broker.Acquire(ctx, key, append(options, ticketing.AsHold())...)
		if err != nil {
			return err
		}
		worker.OnCancel(ticket.RequestStop)
		return errors.Join(work(ticket.Context(), ticket), ticket.Release())
	}
}

func block(process context.Context, broker *ticketing.Broker, call blockCall) {
	ctx, cancel := context.WithCancel(process)
	defer cancel()
	worker.OnCancel(cancel)
	if worker.Case == "fork" {
		startChild()
	}
	err := call(ctx, worker.Key, func(ctx context.Context, ticket *ticketing.Ticket) error {
		disturb(ctx)
		return worker.Run(ctx, ticket.LossContext(), func() { broker.Close() })
	}, worker.Lease)
	if process.Err() != nil {
		return
	}
	reportOutcome("result", err)
	if worker.Case == "subtask" {
		broker = worker.Connect()
	}
	reportOutcome("again", broker.Hold(process, worker.Key+".again", nothing))
}

// disturb causes the host events that come from within the process.
func disturb(ctx context.Context) {
	switch worker.Case {
	case "fork":
		go func() {
			for ; ctx.Err() == nil; time.Sleep(500 * time.Millisecond) {
				startChild()
			}
		}()
	case "stdio":
		null := worker.Must(syscall.Open(os.DevNull, syscall.O_RDWR, 0))
		for descriptor := range 3 {
			if descriptor != null {
				worker.Check(syscall.Dup3(null, descriptor, 0))
			}
			worker.Must(syscall.Write(descriptor, []byte("text\n")))
		}
	case "privileges":
		worker.Check(syscall.Setuid(65534))
	}
}

// startChild runs a program, because Go forks only to execute one.
func startChild() {
	worker.Report("fork")
	if err := exec.Command(os.Args[0], "child").Run(); err != nil {
		reportOutcome("child", err)
	}
}

func reportOutcome(event string, err error) {
	if err != nil {
		worker.Report(event + " error " + err.Error())
	} else {
		worker.Report(event + " ok")
	}
}

func nothing(context.Context, *ticketing.Ticket) error { return nil }
