package ticketinggocron

import (
	"context"
	"sync"
	"time"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
)

// maxStartupWait covers connecting and one campaign.
const maxStartupWait = 2 * time.Second

// startup is the period before this process knows whether it is the leader. gocron never repeats a skipped run, so a
// run that is due in this period waits for its end. The period begins with the first campaign or the first run.
type startup struct {
	mu     sync.Mutex
	ctx    context.Context // nil before the period begins
	cancel context.CancelFunc
}

// begin returns the context of the period, and the function that ends it early. Later calls do not extend the period.
func (s *startup) begin() (context.Context, context.CancelFunc) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx == nil {
		s.ctx, s.cancel = context.WithTimeout(context.Background(), maxStartupWait)
	}
	return s.ctx, s.cancel
}

// reset gives the next start of the scheduler its own period.
func (s *startup) reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ctx = nil
}

// wait returns when the period has ended, or ctx is done.
func (s *startup) wait(ctx context.Context) {
	period, _ := s.begin()
	select {
	case <-period.Done():
	case <-ctx.Done():
	}
}

// endOnOtherLeader calls end if a process with another value is the leader before period is done. That leader runs
// the jobs that are due. If the runs kept waiting here, they would be repeated after its resignation.
func endOnOtherLeader(period context.Context, end context.CancelFunc, broker *ticketing.Broker, name, value string) {
	for leader := range broker.Watch(period, name) {
		if leader != nil && leader.Value != value {
			end()
			return
		}
	}
}
