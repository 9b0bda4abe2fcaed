package ticketing

import (
	"cmp"
	"encoding/hex"
	"strings"
	"time"

	"github.com/ticketing-lock/ticketing/bindings/go/internal/native"
)

// Option configures a client. See [FromEnv] and [Connect].
type Option func(*config) error

type config native.Config

// WithSecret sets the client secret that the servers share. It is never sent. An empty secret means none.
func WithSecret(secret string) Option {
	return func(c *config) error { c.Secret = secret; return nil }
}

// WithSecretFile reads the client secret from a file, and again on each reconnect, so that it can be rotated.
func WithSecretFile(path string) Option {
	return func(c *config) error { c.SecretFile = &path; return rejectNUL("secret file path", path) }
}

// TLSConfig configures certificate verification. The zero value uses the operating system's trust store.
type TLSConfig struct {
	CAFile     string // a PEM file of certificates to trust instead of the trust store; read again on each reconnect
	CAPEM      []byte // the same as PEM data; may be combined with CAFile
	ServerName string // the name that the certificate must match; by default, the host of each address

	// InsecureSkipVerify disables verification. Anyone on the network path can then grant locks.
	InsecureSkipVerify bool
}

// WithTLS enables TLS.
func WithTLS(tls TLSConfig) Option {
	return func(c *config) error {
		c.TLS, c.SkipVerify = true, tls.InsecureSkipVerify
		c.CAFile, c.CAPEM, c.ServerName = tls.CAFile, tls.CAPEM, tls.ServerName
		return rejectNUL("CAFile or ServerName", tls.CAFile+tls.ServerName)
	}
}

// WithClientCertificate enables TLS, and presents a client certificate to servers that request one. Both PEM files
// are read again on each reconnect, so that they can be rotated.
func WithClientCertificate(certFile, keyFile string) Option {
	return func(c *config) error {
		c.TLS, c.CertFile, c.KeyFile = true, &certFile, &keyFile
		return rejectNUL("certificate or key file path", certFile+keyFile)
	}
}

// WithExpectDomain restricts the client to the servers of one fencing domain, given as 32 hexadecimal digits.
func WithExpectDomain(domain string) Option {
	return func(c *config) error {
		bytes, err := hex.DecodeString(domain)
		if err != nil || len(bytes) != 16 {
			return invalid("invalid expected domain %q: expected 32 hexadecimal digits", domain)
		}
		c.ExpectDomain = (*[16]byte)(bytes)
		return nil
	}
}

// WithMaxPending limits the pending acquires and, separately, the pending releases. The default is 16,384.
// Further calls fail with [ErrClientCapacity].
func WithMaxPending(limit int) Option {
	return func(c *config) error {
		if limit < 1 {
			return invalid("invalid max pending %d: must be at least 1", limit)
		}
		c.MaxPending = limit
		return nil
	}
}

// WithOnlyConfigured stops the client from following a redirect to a leader that is not in its address list.
func WithOnlyConfigured() Option {
	return func(c *config) error { c.OnlyConfigured = true; return nil }
}

// WithClientName sets the name that operators see on the client's locks, truncated to 48 bytes. The default is the
// program, host and PID, such as "payroll@db3[42]". An empty name sends none.
func WithClientName(name string) Option {
	return func(c *config) error { c.ClientName = &name; return rejectNUL("client name", name) }
}

// WithDrainTimeout sets how long [Broker.Close] waits for running blocks and terms. The default is 5 s, and 0 does not
// wait. A negative duration is [ErrInvalidInput].
func WithDrainTimeout(d time.Duration) Option {
	return func(c *config) error { c.DrainTimeout = &d; return nil }
}

// apply returns the configuration with the options.
func (c *config) apply(options []Option) (*native.Config, error) {
	for i, option := range options {
		if option == nil {
			return nil, invalid("option %d is nil", i)
		}
		if err := option(c); err != nil {
			return nil, err
		}
	}
	return (*native.Config)(c), rejectNUL("addresses", c.Addresses)
}

// rejectNUL guards a value that is passed as a C string, which would be silently truncated.
func rejectNUL(name, value string) error {
	if strings.ContainsRune(value, 0) {
		return invalid("invalid %s: contains a NUL byte", name)
	}
	return nil
}

// AcquireOption configures an acquire. A value that is out of range is [ErrInvalidInput], and is never clamped.
type AcquireOption func(*acquisition)

// set returns an option that the library implements; see [native.Options].
func set(name string, value any) AcquireOption {
	return func(a *acquisition) { a.options[name] = value }
}

// setLifetime is like set, for a duration that [checkUnit] must accept.
func setLifetime(option, name string, d time.Duration) AcquireOption {
	return func(a *acquisition) {
		a.options[name], a.err = d.Seconds(), cmp.Or(a.err, checkUnit(option, d))
	}
}

// checkUnit rejects a bare number, such as Lease(30), which Go reads as nanoseconds. A wait is exempt, because the time
// until a deadline can be that short.
func checkUnit(name string, d time.Duration) error {
	if d > 0 && d < time.Millisecond {
		return invalid("invalid %s %v: must be at least 1ms; for seconds, write %d*time.Second", name, d, int64(d))
	}
	return nil
}

// Wait sets the maximum time in the queue: 0 (try once) to 24 h, rounded up to whole seconds. The default is 30 s,
// or 60 s for a hold. The deadline of the context can shorten the wait, but does not extend it.
func Wait(d time.Duration) AcquireOption {
	return set("wait", d.Seconds())
}

// Deadline cancels the acquire d after the call, with [ErrTimeout], or [ErrNotConnected] if no server is responding.
// Unlike the deadline of the context, it does not limit the work of [Broker.Hold]. [Wait] still applies.
// Renewing the late grant of a hold can add up to 5 s.
//
// The deadline also limits [Resolve]. A late grant is released, or expires if no server is reachable.
func Deadline(d time.Duration) AcquireOption {
	return set("deadline", d.Seconds())
}

// Resolve verifies an indeterminate acquire within the call; see [Error.Verify]. If the lock was not granted, a new
// acquire queues for the rest of the [Wait]. [ErrIndeterminate] then means that no leader responded in time.
// A hold always does this.
func Resolve() AcquireOption {
	return set("resolve", true)
}

// Lease sets the lease TTL: 1 ms to 250 s, rounded up to whole seconds. The default is 30 s for a hold, and 60 s for an
// acquire with [Keep].
func Lease(d time.Duration) AcquireOption {
	return setLifetime("Lease", "lease", d)
}

// Shared acquires a read lock, which excludes only exclusive holders. A reader queues behind a waiting writer.
// It cannot be combined with [Limit].
//
// Shared, a Limit above 1 and a [Wait] above 255 s fail with [ErrUnsupported] until the servers have been upgraded.
func Shared() AcquireOption {
	return set("shared", true)
}

// Limit acquires a permit of a semaphore with at most n holders (1 to 65,535). If holders disagree, the smallest limit
// applies. The default, 1, is an exclusive lock.
func Limit(n int) AcquireOption {
	return set("limit", n)
}

// MinRemaining releases a grant that arrives with less than d of its lease left, and fails with
// [ErrInsufficientLease]. By default, any unexpired lease is accepted.
func MinRemaining(d time.Duration) AcquireOption {
	return set("min_remaining", d.Seconds())
}

// HoldAtLeast keeps the lock held until d after the grant, up to the server's --max-hold. The server defers an earlier
// release, even if the process exits. A shorter lease is raised to d, up to 250 s. d is 0, or at least 1 ms.
func HoldAtLeast(d time.Duration) AcquireOption {
	return setLifetime("HoldAtLeast", "hold_at_least", d)
}

// Keep auto-renews the lease for up to upTo; see [Ticket.Keep]. If that fails, the lock is released and the acquire
// returns the error. upTo is at least 1 ms, or 0 to disable auto-renewal. For a hold, the default is no limit.
func Keep(upTo time.Duration) AcquireOption {
	return func(a *acquisition) {
		a.keep = upTo
		setLifetime("Keep", "keep", upTo)(a)
	}
}
