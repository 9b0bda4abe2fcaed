package ticketing

import (
	"context"
	"time"
)

// Ticket is a held lock. It belongs to no goroutine.
//
// A ticket alone does not protect a database, because a process can be paused past its lease. Store the
// [Ticket.Token] with the data, and reject writes with a smaller token in the same transaction.
//
// The garbage collector never releases a lock. If it collects a ticket that was neither released nor detached, the
// client logs a warning and lets the lease expire.
//
// A nil Ticket holds no lock: its methods return zero values, cancelled contexts or [ErrInvalidInput].
//
// An auto-renewed ticket is not collected, so it holds its lock until the time of [Keep] has elapsed. The hold of
// [AsHold] also stays renewed.
type Ticket struct{ holding *holding }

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

// Detach converts the ticket to plain data. The lock stays held, even after [Broker.Close],
// until its lease expires or a client adopts or releases it. It fails with [ErrNotHeld] after a release or detach,
// and with [ErrInvalidInput] for a hold.
//
// Auto-renewal ends, and a lease is at most 250 s, so a detached lock cannot serve as a reservation.
func (t *Ticket) Detach() (Grant, error) {
	grants, err := t.held().detach()
	if err != nil {
		return Grant{}, err
	}
	return grants[0], nil
}

// Domain returns the fencing domain in which tokens are comparable, as 32 hexadecimal digits. It is empty if the
// server did not report one.
func (t *Ticket) Domain() string { return t.held().first().Domain }

// Remaining returns a lower bound on the remaining lease time, or 0 once the lock is no longer held.
func (t *Ticket) Remaining() time.Duration { return t.held().Remaining() }

// Context returns a context that is cancelled by a loss or a stop request. After a stop request ([Broker.Close],
// [Elector.Stop] or a cancellation), a running block still holds its lock and may finish; see [Ticket.LossContext].
//
// A loss is reported before the lease expires, by 2 s or a fifth of the lease, whichever is shorter. A forced release
// ([LossRevoked]) has no advance notice.
//
// After a loss, [context.Cause] returns an [*Error] that matches [ErrLost] and has a [LossReason]. After a release
// or detach, the cause is [context.Canceled]. The context is derived from the caller's only in a call that takes a
// function, such as [Broker.Hold].
//
// Its Err and Done methods read the clock, so they never report an expired lock as held. A context derived from it is
// cancelled by such a check, or else by a timer, which can run later than the work after a process pause.
//
// The contexts of errgroup and [context.WithTimeout] are such derived contexts. Busy cores do not delay the timer, but
// a pause does, so check ticket.Context().Err() before a step that is not fenced.
func (t *Ticket) Context() context.Context { return t.held().Context() }

// LossContext returns a context that is cancelled by a loss or a release, but not by a stop request. Use it for the
// work that finishes after [Ticket.Context] is done. It also reads the clock, and its cause has the same form.
//
// The stop requests are the end of the caller's context, [Ticket.RequestStop] and [Ticket.StepDown], and, with the
// reason [LossClosed], [Elector.Stop] and [Broker.Close]. After Close, this context is cancelled at the drain timeout.
func (t *Ticket) LossContext() context.Context { return t.held().LossContext() }

// RequestStop cancels [Ticket.Context], so that the work finishes. The lock stays held and auto-renewed.
func (t *Ticket) RequestStop() { t.held().RequestStop() }

// StepDown ends the term of an [Elector] from any goroutine, without waiting. It cancels [Ticket.Context]; once the
// function has returned, the elector resigns and campaigns again. Any other ticket treats it as [Ticket.RequestStop].
func (t *Ticket) StepDown() { t.held().RequestStop() }

// Renew extends the lease to lease (1 s to 250 s) from now. It never shortens it, and the token does not change.
//
// After an error, the previous expiry stands. [ErrNotHeld] means that the lease has expired, [ErrNotConnected] that no
// server responded within 5 s, and [ErrBusy] that the server will not extend it further.
func (t *Ticket) Renew(ctx context.Context, lease time.Duration) error {
	return t.held().Renew(ctx, lease)
}

// Keep auto-renews the lease until the lock is released or upTo has elapsed. Renewal runs outside the Go scheduler,
// so a busy program does not lose its lock. [Ticket.Context] reports a loss.
//
// It fails with [ErrUnsupported] if the server does not renew leases, and with [ErrInvalidInput] if the lease is
// already auto-renewed. The lock stays held in both cases.
func (t *Ticket) Keep(upTo time.Duration) error { return t.held().Keep(upTo) }

// Release releases the lock, and retries for up to 5 s. It takes no context, so that a cancellation cannot leave the
// lock held. The ticket is invalid afterwards, whatever the outcome.
//
// [ErrNotHeld] means that the lock was already released, or that the lease had expired and another client may have
// held the lock since. After [ErrReleaseUnconfirmed], the lock is at worst held until its lease expires.
// Never repeat work because of that error; [Ticket.Exit] only logs it.
//
// After the loss of a hold, the error matches [ErrLost]; see [AsHold].
func (t *Ticket) Release() error { return t.held().Release() }

// Enter starts a block, without changing how the lease is renewed. The client never releases the lock of a running
// block. Blocks can nest or overlap; end each one with [Ticket.Exit].
//
// After [ErrInsufficientLease] or [ErrClosed], do not start the work. The lock is then released, unless another block
// is running.
func (t *Ticket) Enter() error { return t.held().Enter() }

// Exit ends a block, or the hold of [AsHold]. The last one releases the lock, or lets the lease expire after a loss.
// It fails with [ErrLost] if the lock was lost, also before a release or detach that followed [Ticket.Enter]. Any other
// failed release is only logged. Inside a call that takes a function, an Exit without an Enter fails with
// [ErrInvalidInput].
func (t *Ticket) Exit() error { return t.held().Exit() }

func (t *Ticket) held() *holding {
	if t == nil {
		return nil
	}
	return t.holding
}
