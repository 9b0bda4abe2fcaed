package ticketing

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"time"

	"github.com/ticketing-lock/ticketing/bindings/go/internal/native"
)

// Kind is the category of an [Error], and a target for [errors.Is]. Its value is the same in every language.
// Later versions may add kinds.
type Kind string

// The error kinds.
const (
	ErrTimeout            Kind = "timeout"             // The wait elapsed, or TryAcquire found the lock held.
	ErrBusy               Kind = "busy"                // The server is at a limit or lost leadership.
	ErrNotConnected       Kind = "not_connected"       // No server or no leader was reachable in time.
	ErrIndeterminate      Kind = "indeterminate"       // The outcome of the acquire is unknown; see Error.Verify.
	ErrNotAcquired        Kind = "not_acquired"        // The verified acquire was not granted and never will be.
	ErrInsufficientLease  Kind = "insufficient_lease"  // The grant had too little lease left, and was released.
	ErrNotHeld            Kind = "not_held"            // The lease has expired, or the lock was already released.
	ErrReleaseUnconfirmed Kind = "release_unconfirmed" // At worst, the lock is held until its lease expires.
	ErrAuth               Kind = "auth"                // The server rejected the credential, or denied access to the key.
	ErrTLS                Kind = "tls"                 // TLS setup failed, or the certificate is untrusted.
	ErrWrongDomain        Kind = "wrong_domain"        // The server belongs to another fencing domain.
	ErrInvalidInput       Kind = "invalid_input"       // An argument is invalid. Nothing was sent.
	ErrClientCapacity     Kind = "client_capacity"     // Too many pending requests, or no free descriptor or thread.
	ErrClosed             Kind = "closed"              // The client is closed.
	ErrUnsupported        Kind = "unsupported"         // The server lacks a required protocol extension.
	ErrInternal           Kind = "internal"            // The client panicked, which is a bug. The outcome is unknown.

	// ErrLost matches every Error that has a LossReason. The Kind of such an error is ErrNotHeld or ErrClosed.
	ErrLost Kind = "lost"
)

// Error returns the name of the kind.
func (k Kind) Error() string { return "ticketing: " + string(k) }

// LossReason is the cause of a lost lock. Later versions may add reasons.
type LossReason string

// The loss reasons.
const (
	LossTimeLimit          LossReason = "time_limit"          // The time passed to Keep has elapsed.
	LossRenewalRejected    LossReason = "renewal_rejected"    // The server declined to extend the lease.
	LossRenewalUnconfirmed LossReason = "renewal_unconfirmed" // No server responded in time, or the process was paused.
	LossNotHeld            LossReason = "not_held"            // The server no longer has the grant.
	LossClosed             LossReason = "closed"              // The client was closed, or the elector was stopped.
	LossLeaseExpiring      LossReason = "lease_expiring"      // The lease is about to expire, and is not auto-renewed.
	LossRevoked            LossReason = "revoked"             // An operator released the lock by force.
)

// Statuses of the C ABI that are not error kinds.
const (
	statusCancelled   = "cancelled"
	statusLost        = "lost"
	statusPanic       = "panic"
	statusStaleHandle = "stale_handle"
)

// Error is the failure of a call, or the loss of a lock. Fields that are unknown or do not apply are zero.
type Error struct {
	Kind            Kind
	Key             string
	Owner           uint64     // the owner ID of the acquire
	Token           uint64     // the fencing token of the failed renewal or release
	LossReason      LossReason // why the lock was lost
	Transient       bool       // whether the same call may succeed later
	MayHaveReleased bool       // for ErrReleaseUnconfirmed: the release was sent, and its response was lost
	Others          []*Error   // the errors for the other locks of a multi-lock release or renewal

	message     string
	acquisition acquisition // of an indeterminate acquire
	details     *details
}

// details owns a handle, so that a copy of an Error also keeps it valid.
type details struct {
	handle native.Details
	_      *byte // The runtime batches small objects without pointers, which would delay the cleanup.
}

// Error returns the message, with its causes.
func (e *Error) Error() string {
	if e == nil {
		return "<nil>"
	}
	if e.message == "" {
		return e.Kind.Error()
	}
	return "ticketing: " + e.message
}

// Is reports whether target is the error's [Kind], or is [ErrLost] and the error reports a loss.
func (e *Error) Is(target error) bool {
	return e != nil && (target == e.Kind || target == ErrLost && e.LossReason != "")
}

// Verify queries the leader for the outcome of an [ErrIndeterminate] acquire, for up to timeout. If the lock was granted,
// it returns a ticket with the options of that acquire. After [Broker.Hold], it is an unscoped hold; see [AsHold].
//
// [ErrNotAcquired] is final. After [ErrIndeterminate], the outcome is still unknown and Verify can be repeated.
func (e *Error) Verify(ctx context.Context, timeout time.Duration) (*Ticket, error) {
	if e == nil || e.details == nil || e.acquisition.broker == nil {
		return nil, invalid("only an indeterminate acquire can be verified")
	}
	defer runtime.KeepAlive(e.details)
	a := e.acquisition
	a.parent, a.hasWork = context.Background(), false
	return asTicket(a.run(ctx, &native.Request{Op: native.OpVerify, Details: e.details.handle, Duration: timeout}))
}

// irregularNames are the exceptions to the rule in goName.
var irregularNames = map[string]string{
	"drain_timeout": "WithDrainTimeout", "expect_domain": "WithExpectDomain", "keep": "Keep", "secret": "WithSecret",
	"secret_file": "WithSecretFile", "up_to": "upTo", "max_pending": "WithMaxPending",
}

// goName spells a name of the library in Pascal case. A single word is unchanged, because it can also be an argument,
// such as the lease of Renew.
func goName(name string) string {
	if irregular, ok := irregularNames[name]; ok {
		return irregular
	}
	words := strings.FieldsFunc(name, func(r rune) bool { return r == '_' })
	if len(words) < 2 {
		return name
	}
	for i, word := range words {
		words[i] = strings.ToUpper(word[:1]) + word[1:]
	}
	return strings.Join(words, "")
}

func newError(f *native.Failure) *Error {
	e := &Error{
		Kind:            Kind(f.Status),
		Key:             f.Key,
		Owner:           f.Owner,
		Token:           f.Token,
		LossReason:      LossReason(f.LossReason),
		Transient:       f.Transient,
		MayHaveReleased: f.MayHaveReleased,
	}
	for i, part := range f.Message {
		if i%2 == 1 {
			part = goName(part)
		}
		e.message += part
	}
	switch {
	case f.Status == statusPanic:
		e.Kind = ErrInternal
	case f.Status == statusLost && e.LossReason == LossClosed:
		e.Kind = ErrClosed
	case f.Status == statusLost:
		e.Kind = ErrNotHeld
	}
	for _, other := range f.Others {
		e.Others = append(e.Others, newError(other))
	}
	if f.Details != 0 {
		e.details = &details{handle: f.Details}
		runtime.AddCleanup(e.details, native.Details.Free, f.Details)
	}
	return e
}

func invalid(format string, arguments ...any) error {
	return &Error{Kind: ErrInvalidInput, message: fmt.Sprintf(format, arguments...)}
}
