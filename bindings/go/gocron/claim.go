package ticketinggocron

import (
	"context"
	"slices"
	"time"

	"github.com/go-co-op/gocron/v2"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
)

const (
	// maxClaim is shorter than the default auto-renewal, so that a claim is released instead of lost.
	maxClaim = 23 * time.Hour
	// maxRuns limits the search for the next run, because a scheduler's fake clock can be years behind.
	maxRuns = 1 << 12
)

// HoldUntilNextRun makes the host that runs a job claim it until shortly before its next run in scheduler, for at most
// 23 h. Call it on every host, before the scheduler starts.
//
// With [gocron.LimitModeWait], a run can queue behind a slow job for longer than any minimum hold. gocron does not pass
// the due time of a run to a locker, so without a claim, that host repeats a run that another host has completed.
//
// A claim is a second lock, whose key has the suffix ":claim". It also makes other hosts skip a [gocron.Job.RunNow].
// Removing the job, stopping the scheduler or closing the client releases it.
func (l *Locker) HoldUntilNextRun(scheduler gocron.Scheduler) {
	if l != nil && scheduler != nil {
		l.scheduler.Store(&scheduler)
	}
}

// withClaim calls lock unless another host has claimed the job. ctx is the job's.
func (l *Locker) withClaim(ctx context.Context, job string, lock func() (*ticketing.Ticket, error)) (*ticketing.Ticket, error) {
	scheduler := l.scheduler.Load()
	if scheduler == nil {
		return lock()
	}
	// If a release fails here or below, the claim has already ended, or expires with its lease.
	if previous, ok := l.claims.LoadAndDelete(job); ok {
		_ = previous.(*ticketing.Ticket).Exit()
	}
	options := append(slices.Clip(l.options), ticketing.HoldAtLeast(0))
	claim, err := l.broker.TryAcquire(ctx, ticketing.KeyFor(l.prefix+job+":claim"), options...)
	if err != nil {
		return nil, err
	}
	ticket, err := lock()
	if err != nil {
		_ = claim.Exit()
		return nil, err
	}
	l.claims.Store(job, claim)
	// In the background, because a scheduler that is stopping responds only after its jobs have returned.
	go func() {
		// If a queued run starts after the claim, its minimum hold makes it count as the next run.
		select {
		case <-time.After(untilNextRun(*scheduler, job, l.minHold/2)):
		case <-claim.Context().Done():
		case <-ctx.Done():
		}
		_ = claim.Exit()
		l.claims.CompareAndDelete(job, claim)
	}()
	return ticket, nil
}

// untilNextRun returns the time until margin before the next run of the jobs with this name, or maxClaim.
func untilNextRun(scheduler gocron.Scheduler, name string, margin time.Duration) time.Duration {
	delay, from := maxClaim, time.Now().Add(margin)
	for _, job := range scheduler.Jobs() {
		// The list starts with the runs that are queued.
		for count := 2; job.Name() == name && count <= maxRuns; count *= 2 {
			runs, _ := job.NextRuns(count)
			if next := slices.IndexFunc(runs, from.Before); next >= 0 {
				delay = min(delay, runs[next].Sub(from))
				break
			}
			if len(runs) < count {
				break
			}
		}
	}
	return delay
}
