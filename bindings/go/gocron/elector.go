package ticketinggocron

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/go-co-op/gocron/v2"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
)

// ErrNotLeader means that this process is not the leader, so gocron skips the run.
var ErrNotLeader = errors.New("ticketinggocron: not the leader")

// campaignDelay is the pause before the next campaign, so that a server at its limit is not flooded.
const campaignDelay = time.Second

// Elector is a [gocron.Elector]: only the leader runs jobs. Create one with [NewElector], pass it to
// [gocron.WithDistributedElector], and call [Elector.Run].
type Elector struct {
	broker      *ticketing.Broker
	name, value string
	options     []ticketing.AcquireOption
	leadership  atomic.Pointer[ticketing.Ticket]
}

var _ gocron.Elector = (*Elector)(nil)

// NewElector returns a candidate with the arguments of [ticketing.Broker.Campaign]. value identifies this process to
// observers. Invalid arguments are reported by [Elector.Run].
func NewElector(broker *ticketing.Broker, name, value string, options ...ticketing.AcquireOption) *Elector {
	return &Elector{broker: broker, name: name, value: value, options: slices.Clone(options)}
}

// Run campaigns until ctx is done, and then resigns and returns ctx.Err(). Shut down the scheduler first, or a running
// job can overlap with the jobs of the successor.
//
// After a loss or a transient error, Run logs a warning to [slog.Default] and campaigns again. It returns any other
// error, such as [ticketing.ErrClosed] or [ticketing.ErrUnsupported].
func (e *Elector) Run(ctx context.Context) error {
	for {
		err := e.broker.Campaign(ctx, e.name, e.value, e.lead, e.options...)
		var failure *ticketing.Error
		if !errors.As(err, &failure) || !failure.Transient && failure.Kind != ticketing.ErrNotHeld {
			return err
		}
		slog.Warn("campaign failed or leadership lost; retrying", "logger", "ticketing", "election", e.name, "error", err)
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(campaignDelay):
		}
	}
}

func (e *Elector) lead(ctx context.Context, ticket *ticketing.Ticket) error {
	e.leadership.Store(ticket)
	defer e.leadership.CompareAndSwap(ticket, nil)
	<-ctx.Done()
	return ctx.Err()
}

// IsLeader returns nil if this process is the leader, and otherwise [ErrNotLeader]. It sends no request.
func (e *Elector) IsLeader(context.Context) error {
	_, err := e.Ticket()
	return err
}

// Ticket returns the lock of the current term, or [ErrNotLeader]. gocron cannot interrupt a job when the leadership is
// lost, so call this once at the start of the job, and use the ticket's context and fencing token. Do not release the
// ticket.
func (e *Elector) Ticket() (*ticketing.Ticket, error) {
	ticket := e.leadership.Load()
	// After a process pause, a job can be due before the loss has cancelled the context. Remaining reads the clock.
	if ticket == nil || ticket.Context().Err() != nil || ticket.Remaining() == 0 {
		return nil, ErrNotLeader
	}
	return ticket, nil
}
