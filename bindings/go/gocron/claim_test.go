package ticketinggocron

import (
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"
)

// pastScheduler has one job, whose runs are all in the past, as they are with a fake clock.
type pastScheduler struct {
	gocron.Scheduler
	t *testing.T
}

type pastJob struct {
	gocron.Job
	t *testing.T
}

func (s pastScheduler) Jobs() []gocron.Job { return []gocron.Job{pastJob{t: s.t}} }

func (pastJob) Name() string { return "job" }

func (j pastJob) NextRuns(count int) ([]time.Time, error) {
	if count > 1<<20 {
		j.t.Fatalf("%d runs were requested", count)
	}
	return make([]time.Time, count), nil
}

func TestSearchForTheNextRunIsBounded(t *testing.T) {
	if delay := untilNextRun(pastScheduler{t: t}, "job", 0); delay != maxClaim {
		t.Errorf("got %v, want %v", delay, maxClaim)
	}
}
