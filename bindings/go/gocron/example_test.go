package ticketinggocron_test

import (
	"cmp"
	"context"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	ticketinggocron "github.com/ticketing-lock/ticketing/bindings/go/gocron"
	"github.com/ticketing-lock/ticketing/bindings/go/ticketingtest"
)

func schedule(broker *ticketing.Broker, report func(context.Context) error) (gocron.Scheduler, error) {
	locker := ticketinggocron.NewLocker(broker, "billing:", 30*time.Second)
	scheduler, err := gocron.NewScheduler(gocron.WithDistributedLocker(locker), gocron.WithStopTimeout(20*time.Second))
	if err != nil {
		return nil, err
	}
	locker.HoldUntilNextRun(scheduler)
	_, err = scheduler.NewJob(
		gocron.CronJob("0 * * * *", false),
		gocron.NewTask(func() error {
			ctx := locker.Ticket("report").Context()
			return cmp.Or(report(ctx), ctx.Err())
		}),
		gocron.WithName("report"),
	)
	return scheduler, err
}

func scheduleOnLeader(ctx context.Context, broker *ticketing.Broker, host string, report func(context.Context) error) error {
	elector := ticketinggocron.NewElector(broker, "billing", host)
	scheduler, err := gocron.NewScheduler(elector.SchedulerOption(), elector.MonitorOption(nil),
		gocron.WithGlobalJobOptions(gocron.WithContext(ctx)))
	if err != nil {
		return err
	}
	defer scheduler.Shutdown()
	_, err = scheduler.NewJob(gocron.DurationJob(time.Second), gocron.NewTask(func() error {
		ticket, err := elector.Ticket()
		if err != nil {
			return err
		}
		ctx := ticket.Context() // cancelled by a stop or a loss
		return cmp.Or(report(ctx), ctx.Err())
	}))
	if err != nil {
		return err
	}
	scheduler.Start()
	failed := make(chan error, 1)
	go func() { failed <- elector.Run(ctx) }()
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
		return ctx.Err() // Shutdown, and then the client's Close, wait for running jobs
	}
}

func TestDocumentedElector(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	expect(t, scheduleOnLeader(ctx, ticketingtest.Start(t).Connect(t), "host", func(leadership context.Context) error {
		if leadership.Err() == nil {
			cancel()
		}
		return nil
	}), context.Canceled)
}

func TestDocumentedExample(t *testing.T) {
	t.Parallel()
	ran := make(chan error, 2)
	scheduler, err := schedule(ticketingtest.Start(t).Connect(t), func(ctx context.Context) error {
		ran <- ctx.Err()
		<-ctx.Done()
		time.Sleep(11 * time.Second) // longer than gocron's default stop timeout
		return nil
	})
	must(t, err)
	scheduler.Start()
	must(t, scheduler.Jobs()[0].RunNow())
	must(t, receive(t, ran))
	must(t, scheduler.Shutdown())
}
