package conformance

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
)

// outcome is a line to the scripted server.
type outcome map[string]any

var (
	errSkipped = errors.New("TryHold did not run its function")
	errBlock   = errors.New("the block has failed")
)

func result(kind string, err error) outcome {
	if err != nil {
		return failure(err)
	}
	return outcome{"kind": kind}
}

func failure(err error) outcome {
	e, ok := errors.AsType[*ticketing.Error](err)
	switch {
	case errors.Is(err, errBlock):
		return outcome{"kind": "block_error"}
	case errors.Is(err, errSkipped):
		return outcome{"kind": "skipped"}
	case errors.Is(err, context.Canceled):
		return outcome{"kind": "cancelled"}
	case errors.Is(err, ticketing.ErrNotAcquired):
		return outcome{"kind": "not_acquired"}
	case !ok:
		panic(err)
	}
	var others []string
	for _, other := range e.Others {
		others = append(others, fmt.Sprint(other.Token))
	}
	return outcome{
		"kind":      string(e.Kind),
		"message":   err.Error(),
		"transient": e.Transient,
		"owner":     nullable(e.Owner),
		"token":     nullable(e.Token),
		"reason":    nullable(e.LossReason),
		"others":    others,
	}
}

func detach(locks held) outcome {
	var grants any
	var err error
	switch locks := locks.(type) {
	case *ticketing.Ticket:
		grants, err = locks.Detach()
	case *ticketing.Tickets:
		grants, err = locks.Detach()
	}
	if err != nil {
		return failure(err)
	}
	text, err := json.Marshal(grants)
	if err != nil {
		return failure(err)
	}
	return outcome{"kind": "done", "json": string(text)}
}

func position(p ticketing.Position, err error) outcome {
	if err != nil {
		return failure(err)
	}
	return outcome{"kind": "place", "place": p.Place, "waiters": p.Waiters}
}

func leader(l *ticketing.Leader, err error) outcome {
	o := result("leader", err)
	if l != nil {
		o["token"], o["value"] = fmt.Sprint(l.Token), l.Value
	}
	return o
}

func status(s ticketing.KeyStatus, err error) outcome {
	o := leader(s.Leader, err)
	if err == nil {
		o["kind"], o["holders"], o["waiters"] = "status", s.Holders, s.Waiters
	}
	return o
}

func connections(broker *ticketing.Broker) outcome {
	list := []outcome{}
	for _, c := range broker.Connections() {
		list = append(list, outcome{
			"address":    c.Address,
			"open":       c.Open,
			"extension":  c.Extension,
			"leads":      c.Leader,
			"node":       nullable(c.Node),
			"last_error": nullable(c.LastError),
		})
	}
	return outcome{"kind": "connections", "connections": list}
}

// nullable returns the value as a string, or nil for the zero value.
func nullable[T comparable](value T) any {
	var zero T
	if value == zero {
		return nil
	}
	return fmt.Sprint(value)
}

func milliseconds(d time.Duration) float64 { return d.Seconds() * 1000 }
