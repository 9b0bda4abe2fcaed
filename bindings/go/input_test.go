package ticketing_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	"github.com/ticketing-lock/ticketing/bindings/go/ticketingtest"
)

func TestInvalidConfiguration(t *testing.T) {
	address := ticketingtest.Start(t).Address
	descriptors := countDescriptors()
	for _, addresses := range []string{"", address + "\x00", "\xff", "127.0.0.1:port"} {
		expect(t, errorOf(ticketing.Connect(addresses)), ticketing.ErrInvalidInput, "address")
	}
	for words, option := range map[string]ticketing.Option{
		"option 0 is nil":  nil,
		"domain":           ticketing.WithExpectDomain("0f"),
		"max pending":      ticketing.WithMaxPending(-1),
		"WithDrainTimeout": ticketing.WithDrainTimeout(-time.Second),
		"client name":      ticketing.WithClientName("a\x00b"),
		"missing-secret":   ticketing.WithSecretFile(t.TempDir() + "/missing-secret"),
		"/use keep":        ticketing.WithSecretFile(t.TempDir() + "/use keep"),
		"CAFile":           ticketing.WithTLS(ticketing.TLSConfig{CAFile: "ca.pem\x00"}),
	} {
		expect(t, errorOf(ticketing.Connect(address, option)), ticketing.ErrInvalidInput, words)
	}
	// Empty data must not select the system trust store.
	for _, config := range []ticketing.TLSConfig{{CAFile: t.TempDir() + "/missing.pem"}, {CAPEM: []byte{}}} {
		expect(t, errorOf(ticketing.Connect(address, ticketing.WithTLS(config))), ticketing.ErrTLS)
	}
	eventually(t, "the failed calls have closed their descriptors", func() bool { return countDescriptors() <= descriptors })
}

func TestInvalidArguments(t *testing.T) {
	t.Parallel()
	ctx, broker := t.Context(), ticketingtest.Start(t).Connect(t)
	ticket := must(broker.Acquire(ctx, "held", longLease))
	lead := func(context.Context, *ticketing.Ticket) error { return nil }
	var nilContext context.Context
	for i, test := range []struct {
		err   error
		words string
	}{
		{errorOf(broker.Acquire(nilContext, "key", longLease)), "ctx is nil"},
		{errorOf(broker.Enqueue(nilContext, "key", longLease)), "ctx is nil"},
		{broker.Hold(ctx, "key", nil), "work is nil"},
		{errorOf(broker.Acquire(ctx, "key", longWait, nil, longLease)), "option 1 is nil"},
		{errorOf(broker.Acquire(ctx, "", longLease)), "key"},
		{errorOf(broker.Acquire(ctx, "\xed\xa0\x80", longLease)), "UTF-8"},
		{errorOf(broker.Acquire(ctx, "two words", longLease)), "KeyFor"},
		{broker.Campaign(ctx, "key", "value", lead, ticketing.AsHold()), "accepts only"},
		{errorOf(broker.Elector("key", "value", lead, ticketing.AsHold())), "accepts only"},
		{errorOf(broker.AcquireAll(ctx, nil, longLease)), "keys"},
		{errorOf(broker.AcquireAll(ctx, []string{"key", "\xff"}, longLease)), "keys[1]"},
		{errorOf(broker.Acquire(ctx, "key", ticketing.Wait(-1), longLease)), "wait"},
		{errorOf(broker.Acquire(ctx, "key", ticketing.Lease(math.MaxInt64))), "lease"},
		{errorOf(broker.Acquire(ctx, "key", ticketing.Keep(-1))), "Keep"},
		{errorOf(broker.Acquire(ctx, "key", ticketing.Lease(time.Hour))), "use Keep"},
		{errorOf(broker.Acquire(ctx, "key", ticketing.Limit(0), longLease)), "limit"},
		{errorOf(broker.Acquire(ctx, "key", ticketing.Limit(1<<32+2), longLease)), "limit"},
		{broker.Campaign(ctx, "key", "\xff", lead), "UTF-8"},
		{broker.Campaign(ctx, "key", "value", lead, ticketing.Wait(-1)), "wait"},
		{broker.Campaign(ctx, "key", "value", lead, ticketing.Shared()), "accepts only"},
		{broker.Campaign(ctx, "key", "value", lead, ticketing.Limit(0)), "accepts only"},
		{broker.Campaign(ctx, "key", "", lead, ticketing.HoldAtLeast(0)), "invalid value"},
		{broker.Campaign(ctx, "key", "value", lead, ticketing.Keep(time.Hour)), "accepts only"},
		{errorOf(broker.Adopt(ctx, ticketing.Grant{Key: "key", Token: 1, Share: ticketing.Share{Slot: 1}}, time.Minute)), "slot"},
		{errorOf(broker.Adopt(ctx, ticketing.Grant{}, time.Minute)), "key"},
		{errorOf(broker.Adopt(ctx, ticketing.Grant{Key: "\xff", Token: 1}, time.Minute)), "UTF-8"},
		{errorOf(broker.AdoptAll(ctx, nil, time.Minute)), "grant"},
		{errorOf(broker.Acquire(ctx, ticketing.KeyFor(strings.Repeat("k", 17<<20)), longLease)), "too long"},
		{broker.WaitReady(ctx, -1), "timeout"},
		{ticket.Renew(ctx, -1), "lease"},
		{ticket.Keep(-1), "upTo"},
		{errorOf(broker.Acquire(ctx, "key", ticketing.HoldAtLeast(-time.Hour), longLease)), "HoldAtLeast"},
		{errorOf(broker.Acquire(ctx, "key", ticketing.MinRemaining(-1), longLease)), "MinRemaining"},
		{errorOf(broker.Acquire(ctx, "key", ticketing.MinRemaining(time.Hour), longLease)), "MinRemaining"},
		{errorOf(broker.Acquire(ctx, "key")), "AsHold"},
		{errorOf(broker.Acquire(ctx, "key", ticketing.Keep(0))), "AsHold"},
		{errorOf(broker.TryAcquire(ctx, "key", ticketing.Shared())), "AsHold"},
		{errorOf(broker.AcquireAll(ctx, []string{"key"}, longWait)), "AsHold"},
		{errorOf(broker.Enqueue(ctx, "key", ticketing.HoldAtLeast(time.Minute))), "AsHold"},
		{errorOf(broker.Acquire(ctx, "key", ticketing.Lease(30))), "30*time.Second"},
		{broker.Hold(ctx, "key", lead, ticketing.Keep(3600)), "3600*time.Second"},
		{broker.Hold(ctx, "key", lead, ticketing.HoldAtLeast(time.Millisecond-1)), "HoldAtLeast"},
		{broker.Campaign(ctx, "key", "value", lead, ticketing.Lease(10)), "10*time.Second"},
		{errorOf(broker.Elector("key", "value", lead, ticketing.Lease(10))), "10*time.Second"},
		{errorOf(broker.Adopt(ctx, ticket.Grant(), 60)), "60*time.Second"},
		{ticket.Renew(ctx, 30), "30*time.Second"},
		{ticket.Keep(30), "30*time.Second"},
		{errorOf(broker.TryAcquire(ctx, "key", longLease, ticketing.Wait(1))), "use Acquire"},
		{errorOf(broker.Elector("key", "value", nil)), "lead is nil"},
		{errorOf(broker.Elector("key", "value", lead, ticketing.Deadline(time.Hour))), "deadline"},
	} {
		if !errors.Is(test.err, ticketing.ErrInvalidInput) || !strings.Contains(test.err.Error(), test.words) {
			t.Errorf("case %d: got %v, want invalid input with %q", i, test.err, test.words)
		}
	}
	expect(t, ticket.Release(), nil)
	expect(t, must(broker.TryAcquire(ctx, "key", longLease, ticketing.Wait(0))).Release(), nil)
	// The time until a deadline can be this short.
	expect(t, broker.Hold(ctx, "key", lead, ticketing.Wait(30), ticketing.HoldAtLeast(time.Millisecond)), nil)
}

func TestNilAndZeroValuesReturnErrors(t *testing.T) {
	for _, broker := range []*ticketing.Broker{nil, {}} {
		expect(t, errorOf(broker.Acquire(t.Context(), "key", longLease)), ticketing.ErrInvalidInput, "Connect")
		expect(t, broker.Close(), ticketing.ErrInvalidInput, "Connect")
		if connections := broker.Connections(); connections != nil {
			t.Errorf("got the connections %v", connections)
		}
	}
	for _, waiter := range []*ticketing.Waiter{nil, {}} {
		<-waiter.Done()
		expect(t, errorOf(waiter.Wait()), ticketing.ErrInvalidInput, "Enqueue")
		expect(t, errorOf(waiter.Position(t.Context())), ticketing.ErrInvalidInput, "Enqueue")
	}
}

func TestInvalidGrantJSON(t *testing.T) {
	t.Parallel()
	original := ticketing.Grant{Key: "key", Token: 7}
	for text, words := range map[string]string{
		`{"key":"k"}`:                               "`token` is missing",
		`{"key":"\ud800","token":"1"}`:              "not valid JSON",
		"{\"key\":\"\xff\",\"token\":1}":            "UTF-8",
		`{"key":"k","token":"1","domain":"x"}`:      "`domain`",
		`{"key":"k","token":"1","remaining":1e300}`: "`remaining`",
	} {
		grant := original
		expect(t, json.Unmarshal([]byte(text), &grant), ticketing.ErrInvalidInput, words)
		expect(t, json.Unmarshal([]byte("null"), &grant), nil)
		if grant != original {
			t.Errorf("%s changed the grant to %+v", text, grant)
		}
	}
}

func TestUseAfterRelease(t *testing.T) {
	t.Parallel()
	ticket := must(ticketingtest.Start(t).Connect(t).Acquire(t.Context(), "key", longLease))
	expect(t, ticket.Release(), nil)
	for _, err := range []error{
		ticket.Release(), ticket.Renew(t.Context(), time.Minute), ticket.Keep(time.Hour), errorOf(ticket.Detach()),
	} {
		expect(t, err, ticketing.ErrNotHeld, "already released")
	}
	if grant := ticket.Grant(); grant.Key != "key" || grant.Token == 0 || grant.Remaining != 0 {
		t.Errorf("a released ticket has the grant %+v", grant)
	}
}

func TestUseAfterClose(t *testing.T) {
	t.Parallel()
	ctx, broker := t.Context(), ticketingtest.Start(t).Connect(t)
	ticket := must(broker.Acquire(ctx, "key", longLease))
	broker.Close()
	expectLoss(t, context.Cause(ticket.Context()), ticketing.LossClosed)
	for _, err := range []error{
		errorOf(broker.Enqueue(ctx, "key", longLease)),
		errorOf(broker.AcquireAll(ctx, []string{"key"}, longLease)),
		errorOf(broker.Adopt(ctx, ticket.Grant(), time.Minute)),
		ticket.Renew(ctx, time.Minute),
		ticket.Keep(time.Hour),
		ticket.Release(),
	} {
		expect(t, err, ticketing.ErrClosed)
	}
	if connections := broker.Connections(); connections != nil {
		t.Errorf("a closed client has the connections %v", connections)
	}
}

func TestSecretIsNotPrinted(t *testing.T) {
	t.Parallel()
	const secret = "a secret of 16+ bytes"
	option := ticketing.WithSecret(secret)
	broker := must(ticketing.Connect(ticketingtest.Start(t).Address, option))
	broker.Close()
	if text := fmt.Sprintf("%#v %+v", option, broker); strings.Contains(text, secret) {
		t.Error(text)
	}
}

func TestNoMethodPanicsOnANilOrZeroReceiver(t *testing.T) {
	for _, zero := range []any{
		new(ticketing.Broker), new(ticketing.Elector), new(ticketing.Error),
		new(ticketing.Ticket), new(ticketing.Tickets), new(ticketing.Waiter),
	} {
		for _, receiver := range []reflect.Value{reflect.ValueOf(zero), reflect.Zero(reflect.TypeOf(zero))} {
			for i := range receiver.NumMethod() {
				method := receiver.Method(i)
				var arguments []reflect.Value
				for j := range method.Type().NumIn() {
					arguments = append(arguments, reflect.Zero(method.Type().In(j)))
				}
				call := method.Call
				if method.Type().IsVariadic() {
					call = method.CallSlice
				}
				for _, result := range call(arguments) {
					if ctx, ok := result.Interface().(context.Context); ok {
						expect(t, context.Cause(ctx), ticketing.ErrInvalidInput)
					} else if err, _ := result.Interface().(error); result.Type() == reflect.TypeFor[error]() {
						expect(t, err, ticketing.ErrInvalidInput)
					}
				}
			}
		}
	}
}

func TestSecretFileAuthenticates(t *testing.T) {
	t.Parallel()
	path := t.TempDir() + "/secret"
	expect(t, os.WriteFile(path, []byte("a-secret-of-more-than-16-bytes\n"), 0o600), nil)
	ticketingtest.Start(t, "--client-secret-file", path).Connect(t, ticketing.WithSecretFile(path))
}
