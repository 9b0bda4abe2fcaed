package ticketing

import (
	"context"
	"iter"

	"github.com/ticketing-lock/ticketing/bindings/go/internal/native"
)

// Leader is the winner of an election.
type Leader struct {
	Value string // the value that it passed to Campaign
	Token uint64 // its fencing token, which is greater than that of every earlier leader

	_ struct{} // Later versions may add fields.
}

// KeyStatus is the state of a key at one instant during a query. It can be outdated on arrival.
type KeyStatus struct {
	Leader  *Leader // nil if the key is free, or its holder did not campaign
	Holders int     // 0 if the key is free, and more than 1 only for shares
	Waiters int     // the length of the queue

	_ struct{} // Later versions may add fields.
}

// Campaign waits until this client is elected leader of name, publishes value, calls lead, and resigns however lead
// exits. name is a key, and value is one non-empty line of UTF-8, at most 160 bytes together with name.
//
// It is a block like [Broker.Hold], and fails after a loss. The context passed to lead is also cancelled when the
// leadership is lost. That is before a successor is elected, except after a forced release or while this process is
// paused, so fence the leader's writes with the ticket. To campaign repeatedly, use [Broker.Elector].
//
// The options are [Wait] (by default, no limit), [Lease] (by default, 10 s) and [Deadline].
// The errors are those of Hold. [ErrUnsupported] means that the servers do not support elections.
func (b *Broker) Campaign(
	ctx context.Context, name, value string, lead func(context.Context, *Ticket) error, options ...AcquireOption,
) error {
	_, err := acquireAndRun(ctx, b, &native.Request{Op: native.OpCampaign, Key: name, Value: value}, lead, options)
	return err
}

// Status returns the leader, holders and waiters of any key. The read is linearizable.
//
// It fails with [ErrNotConnected] after 5 s without a response, with [ErrBusy] if the server is at a limit, and with
// [ErrUnsupported] if the server does not support elections.
func (b *Broker) Status(ctx context.Context, key string) (KeyStatus, error) {
	return b.observe(ctx, &native.Request{Op: native.OpStatus, Key: key})
}

// Leader returns the leader of an election, or nil if there is none. See [Broker.Status].
func (b *Broker) Leader(ctx context.Context, name string) (*Leader, error) {
	status, err := b.Status(ctx, name)
	return status.Leader, err
}

// Watch yields the current leader of an election, and then each change. A nil leader means that there is none.
// It can skip a short-lived leader. After the first result, it waits through outages.
//
// The sequence ends after it yields an error: one of [Broker.Status], [ErrClosed], or that of ctx. Each loop over it
// starts again with the current leader.
func (b *Broker) Watch(ctx context.Context, name string) iter.Seq2[*Leader, error] {
	return func(yield func(*Leader, error) bool) {
		request := native.Request{Op: native.OpStatus, Key: name}
		for {
			status, err := b.observe(ctx, &request)
			request.Op, request.Token = native.OpWatch, 0
			if status.Leader != nil {
				request.Token = status.Leader.Token
			}
			if !yield(status.Leader, err) || err != nil {
				return
			}
		}
	}
}

func (b *Broker) observe(ctx context.Context, request *native.Request) (KeyStatus, error) {
	result, err := b.run(ctx, request)
	if err != nil {
		return KeyStatus{}, err
	}
	status := KeyStatus{Holders: result.Holders, Waiters: result.Waiters}
	if result.First.Token != 0 {
		status.Leader = &Leader{Value: result.Value, Token: result.First.Token}
	}
	return status, nil
}
