package ticketing

import "context"

// Ticket is a held lock. It belongs to no goroutine.
//
// A ticket alone does not protect a database, because a process can be paused past its lease. Store the
// [Ticket.Token] with the data, and reject writes with a smaller token in the same transaction.
//
// The garbage collector never releases a lock. If it collects a ticket that was neither released nor detached, the
// client logs a warning and lets the lease expire.
//
// The zero Ticket holds no lock: its methods return zero values, cancelled contexts or [ErrInvalidInput]. A failed
// acquire returns a nil pointer, so check the error before you defer [Ticket.Release].
type Ticket struct{ *holding }

// Key returns the key of the lock.
func (t *Ticket) Key() string { return t.held().first().Key }

// Token returns the fencing token. It is greater than that of every earlier grant in the [Ticket.Domain].
func (t *Ticket) Token() uint64 { return t.held().first().Token }

// Generation returns the number to fence with: the [Share.Generation] of a share, and otherwise the token.
func (t *Ticket) Generation() uint64 { return t.held().first().Generation() }

// Slot returns the [Share.Slot] of a share, and otherwise 0.
func (t *Ticket) Slot() int { return t.held().first().Slot() }

// Owner returns the owner ID of the acquire, as sent to the server.
func (t *Ticket) Owner() uint64 { return t.held().first().Owner }

// Grant returns the lock as plain data. The ticket stays valid.
func (t *Ticket) Grant() Grant {
	if t.held() == nil {
		return Grant{}
	}
	return t.holding.grants()[0]
}

// Detach converts the ticket to plain data and stops auto-renewal. The lock stays held, even after [Broker.Close],
// until its lease expires or a client adopts or releases it. It fails with [ErrNotHeld] after a release or detach.
func (t *Ticket) Detach() (Grant, error) {
	grants, err := t.held().detach()
	if err != nil {
		return Grant{}, err
	}
	return grants[0], nil
}

// LossContext returns a context that is cancelled by a loss or a release, but not by a stop request. Use it for the
// work that finishes after [Ticket.Context] is done. Its cause has the same form.
func (t *Ticket) LossContext() context.Context { return t.held().LossContext() }

// RequestStop cancels [Ticket.Context], so that the work finishes. The lock stays held and auto-renewed.
func (t *Ticket) RequestStop() { t.held().RequestStop() }

func (t *Ticket) held() *holding {
	if t == nil {
		return nil
	}
	return t.holding
}
