// The gocron adapters, as subjects of the lifecycle test.
package main

import (
	"context"
	"os"
	"time"

	"github.com/go-co-op/gocron/v2"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	ticketinggocron "github.com/ticketing-lock/ticketing/bindings/go/gocron"
	"github.com/ticketing-lock/ticketing/tests/sdk/lifecycle/go/worker"
)

func main() {
	ctx, stop := worker.UntilSIGTERM()
	defer stop()
	broker := worker.Connect()
	defer broker.Close()
	var scheduler gocron.Scheduler
	if os.Args[1] == "locker" {
		scheduler = withLocker(broker)
	} else {
		scheduler = withElector(ctx, broker)
	}
	defer scheduler.Shutdown()
	scheduler.Start()
	<-ctx.Done()
}

func withLocker(broker *ticketing.Broker) gocron.Scheduler {
	locker := ticketinggocron.NewLocker(broker, "", 0, worker.Lease)
	scheduler := worker.Must(gocron.NewScheduler(gocron.WithDistributedLocker(locker)))
	locker.HoldUntilNextRun(scheduler)
	task := gocron.NewTask(func() error {
		ticket := locker.Ticket(worker.Key)
		return worker.Run(ticket.Context(), ticket.LossContext(), func() { broker.Close() })
	})
	job := worker.Must(scheduler.NewJob(gocron.DurationJob(time.Second), task, gocron.WithName(worker.Key)))
	worker.OnCancel(func() { worker.Check(scheduler.RemoveJob(job.ID())) })
	return scheduler
}

func withElector(ctx context.Context, broker *ticketing.Broker) gocron.Scheduler {
	elector := ticketinggocron.NewElector(broker, worker.Key, "subject", worker.Lease)
	scheduler := worker.Must(gocron.NewScheduler(elector.SchedulerOption(), elector.MonitorOption(nil)))
	task := gocron.NewTask(func() error {
		ticket, err := elector.Ticket()
		if err != nil {
			return err
		}
		// A term outlasts its jobs, however they end.
		if worker.Case == "return" || worker.Case == "failure" {
			defer ticket.StepDown()
		}
		return worker.Run(ticket.Context(), ticket.LossContext(), ticket.StepDown)
	})
	worker.Must(scheduler.NewJob(gocron.DurationJob(time.Second), task, gocron.WithSingletonMode(gocron.LimitModeReschedule)))
	ctx, cancel := context.WithCancel(ctx)
	worker.OnCancel(cancel)
	go func() { defer cancel(); _ = elector.Run(ctx) }()
	return scheduler
}
