package ticketing_test

import (
	"context"
	"io"
	"iter"
	"testing"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	"github.com/ticketing-lock/ticketing/bindings/go/ticketingtest"
)

func TestCampaignPublishesItsValueUntilLeadReturns(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	const value = "é \x00 value"
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	expect(t, broker.Campaign(ctx, "election", value, func(ctx context.Context, ticket *ticketing.Ticket) error {
		cancel(io.EOF)
		leader := must(broker.Leader(t.Context(), "election"))
		if leader == nil || *leader != (ticketing.Leader{Value: value, Token: ticket.Token()}) {
			t.Errorf("got the leader %+v", leader)
		}
		return context.Cause(ctx)
	}, longLease), io.EOF)
	if status := must(broker.Status(t.Context(), "election")); status != (ticketing.KeyStatus{}) {
		t.Errorf("got %+v after the resignation", status)
	}
}

func TestWatchEndsAfterAnErrorAndCanBeRestarted(t *testing.T) {
	t.Parallel()
	broker := ticketingtest.Start(t).Connect(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	watch := broker.Watch(ctx, "election")
	for _, err := range watch {
		expect(t, err, nil)
		break
	}
	next, stop := iter.Pull2(watch)
	defer stop()
	if leader, err, ok := next(); leader != nil || err != nil || !ok {
		t.Fatalf("a second loop started with %v, %v, %v", leader, err, ok)
	}
	cancel()
	_, err, _ := next()
	expect(t, err, context.Canceled)
	if _, _, ok := next(); ok {
		t.Error("the sequence continued after an error")
	}
}
