package linearizability

import (
	"fmt"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
)

const keyCount = 3

type kind string

// A history contains only the operations that the model constrains or that can free a lock.
//
// Failures are omitted, because the service does not order them: a try-lock can fail on a deposed
// leader. That includes an indeterminate acquire that verify did not resolve to a ticket. If it was
// granted, it only delayed other acquires until its lease expired, so a history is linearizable
// with it exactly if it is linearizable without it.
const (
	granted  kind = "granted"
	renewed  kind = "renewed"
	released kind = "released"
	// An unconfirmed release can take effect at any later time, or never. Taking effect during the
	// call permits the most histories, because a free lock only enables acquires and the holder
	// does not use its token again. So the operation needs no open-ended interval, which would
	// make the search exponential.
	maybeReleased kind = "maybe released"
)

// An operation is a call and its outcome. Times are offsets on one monotonic clock.
type operation struct {
	client     int
	kind       kind
	key        int
	token      uint64
	start, end time.Duration
	// The earliest time at which the lease can expire, for a grant or a renewal.
	expiry time.Duration
}

func (o operation) String() string {
	return fmt.Sprintf("key %d: %s, token %d", o.key, o.kind, o.token)
}

// A state covers all keys, because tokens increase across keys. It is comparable with ==.
type state struct {
	lastToken uint64
	locks     [keyCount]lock
}

// A lock with token 0 is free.
type lock struct {
	token  uint64
	expiry time.Duration
}

// apply is the sequential specification. It reports whether the operation is legal in this state.
func (s state) apply(o operation) (state, bool) {
	current := &s.locks[o.key]
	isHolder := current.token == o.token
	switch o.kind {
	case granted:
		// Expiry is not observable. It can precede any grant that was still pending at that time.
		isFree := current.token == 0 || current.expiry <= o.end
		if !isFree || o.token <= s.lastToken {
			return s, false
		}
		s.lastToken, *current = o.token, lock{o.token, o.expiry}
		return s, true
	case renewed:
		current.expiry = max(current.expiry, o.expiry)
		return s, isHolder
	default:
		if isHolder {
			*current = lock{}
		}
		return s, isHolder || o.kind == maybeReleased
	}
}

var model = porcupine.Model{
	Init: func() any { return state{} },
	Step: func(before, input, _ any) (bool, any) {
		after, isLegal := before.(state).apply(input.(operation))
		return isLegal, after
	},
	DescribeOperation: func(input, _ any) string { return input.(operation).String() },
}

func check(history []operation) (porcupine.CheckResult, porcupine.LinearizationInfo) {
	operations := make([]porcupine.Operation, len(history))
	for i, o := range history {
		operations[i] = porcupine.Operation{ClientId: o.client, Input: o, Call: int64(o.start), Return: int64(o.end)}
	}
	return porcupine.CheckOperationsVerbose(model, operations, timeout)
}

func TestModel(t *testing.T) {
	// at returns an operation on key 0. A lease expires 100 after the start.
	at := func(start, end time.Duration, kind kind, token uint64) operation {
		return operation{kind: kind, token: token, start: start, end: end, expiry: start + 100}
	}
	onOtherKey := func(o operation) operation {
		o.key = 1
		return o
	}
	// Each history follows this grant.
	first := at(0, 1, granted, 5)
	for expected, histories := range map[porcupine.CheckResult]map[string][]operation{
		porcupine.Ok: {
			"hand-off to a waiter":               {at(2, 11, granted, 6), at(10, 12, released, 5)},
			"grant after expiry":                 {at(2, 100, granted, 6)},
			"grant of another key":               {onOtherKey(at(2, 3, granted, 6))},
			"grant after an unconfirmed release": {at(2, 3, maybeReleased, 5), at(50, 51, granted, 6)},
			"unconfirmed release after expiry":   {at(100, 101, granted, 6), at(102, 103, maybeReleased, 5), at(104, 105, released, 6)},
			"release before a late expiry":       {at(200, 201, released, 5)},
		},
		porcupine.Illegal: {
			"two holders":                           {at(2, 99, granted, 6)},
			"grant before the release":              {at(2, 3, granted, 6), at(4, 5, maybeReleased, 5)},
			"repeated token":                        {at(2, 3, released, 5), at(4, 5, granted, 5)},
			"lower token for another key":           {onOtherKey(at(2, 3, granted, 4))},
			"lost renewal":                          {at(50, 51, renewed, 5), at(120, 121, granted, 6)},
			"renewal by an earlier holder":          {at(100, 101, granted, 6), at(102, 103, renewed, 5)},
			"release by an earlier holder":          {at(100, 101, granted, 6), at(102, 103, released, 5)},
			"earlier holder frees the current lock": {at(100, 101, granted, 6), at(102, 103, maybeReleased, 5), at(104, 105, granted, 7)},
		},
	} {
		for name, history := range histories {
			if result, _ := check(append(history, first)); result != expected {
				t.Errorf("%s: got %s, want %s", name, result, expected)
			}
		}
	}
}
