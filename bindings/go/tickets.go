package ticketing

import "context"

// Tickets is a set of locks that were acquired together. It behaves like a [Ticket], and its methods apply to all
// its locks.
type Tickets struct{ *holding }

// Token returns the fencing token of a key, or 0 if the key is not in the set.
func (t *Tickets) Token(key string) uint64 {
	if h := t.held(); h != nil {
		for _, lock := range h.locks {
			if lock.Key == key {
				return lock.Token
			}
		}
	}
	return 0
}

// Grants returns the locks as plain data, in key order. The tickets stay valid.
func (t *Tickets) Grants() []Grant { return t.held().grants() }

// Detach is like [Ticket.Detach], and returns the grants in key order.
func (t *Tickets) Detach() ([]Grant, error) { return t.held().detach() }

// LossContext is like [Ticket.LossContext].
func (t *Tickets) LossContext() context.Context { return t.held().LossContext() }

// RequestStop is like [Ticket.RequestStop].
func (t *Tickets) RequestStop() { t.held().RequestStop() }

func (t *Tickets) held() *holding {
	if t == nil {
		return nil
	}
	return t.holding
}
