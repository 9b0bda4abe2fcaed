package ticketing

import (
	"context"
	"time"
)

// Tickets is a set of locks that were acquired together. It behaves like a [Ticket], and its methods apply to all
// its locks.
//
// Each lock has its own token. The error of a release or renewal describes one lock, and lists the rest in its Others
// field.
type Tickets struct{ holding *holding }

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

// Domain is like [Ticket.Domain].
func (t *Tickets) Domain() string { return t.held().first().Domain }

// Remaining is like [Ticket.Remaining], for the shortest lease.
func (t *Tickets) Remaining() time.Duration { return t.held().Remaining() }

// Context is like [Ticket.Context].
func (t *Tickets) Context() context.Context { return t.held().Context() }

// LossContext is like [Ticket.LossContext].
func (t *Tickets) LossContext() context.Context { return t.held().LossContext() }

// RequestStop is like [Ticket.RequestStop].
func (t *Tickets) RequestStop() { t.held().RequestStop() }

// Renew is like [Ticket.Renew].
func (t *Tickets) Renew(ctx context.Context, lease time.Duration) error {
	return t.held().Renew(ctx, lease)
}

// Keep is like [Ticket.Keep].
func (t *Tickets) Keep(upTo time.Duration) error { return t.held().Keep(upTo) }

// Release is like [Ticket.Release].
func (t *Tickets) Release() error { return t.held().Release() }

// Enter is like [Ticket.Enter].
func (t *Tickets) Enter() error { return t.held().Enter() }

// Exit is like [Ticket.Exit].
func (t *Tickets) Exit() error { return t.held().Exit() }

func (t *Tickets) held() *holding {
	if t == nil {
		return nil
	}
	return t.holding
}
