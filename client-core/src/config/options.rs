//! Client credentials, TLS options and the options of acquires and campaigns.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use ticketing_protocol::limits::UNLIMITED_HOLDERS;

/// Options for an acquire. Use struct update syntax to override the defaults.
///
/// ```
/// use std::time::Duration;
/// use ticketing::AcquireOptions;
///
/// let options = AcquireOptions { lease: Duration::from_secs(10), ..AcquireOptions::default() };
/// assert_eq!(options.wait, Duration::from_secs(30));
/// assert_eq!(options.min_remaining, None);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcquireOptions {
    /// How long to wait for the lock, up to 24 hours. 0 is a try-lock that never queues. More than 255 s
    /// requires protocol extension 4. Fractions of a second are rounded up. Default: 30 s.
    pub wait: Duration,
    /// The lease TTL, 1 s to 250 s, after which the server releases the lock. Make it longer than the slowest
    /// run of the critical section. Fractions of a second are rounded up. Default: 60 s.
    pub lease: Duration,
    /// The minimum lease time that must remain when the grant arrives. With less, the client releases the
    /// lock and returns [`InsufficientLease`](crate::ErrorKind::InsufficientLease). Must be below 99.5% of
    /// the lease, because the rest is reserved for clock drift. Default: any nonzero time.
    pub min_remaining: Option<Duration>,
}

impl AcquireOptions {
    pub(crate) const DEFAULT: Self =
        Self { wait: Duration::from_secs(30), lease: Duration::from_secs(60), min_remaining: None };
}

impl Default for AcquireOptions {
    fn default() -> Self {
        Self::DEFAULT
    }
}

/// The options of an acquire that the server never sees.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AcquirePolicy {
    pub(crate) resolve: bool,
    pub(crate) deadline: Option<Duration>,
    /// The acquire starts a [`hold`](crate::TicketBroker::hold), which implies `resolve`.
    pub(crate) is_hold: bool,
    /// The time limit of a `hold`. Within its first lease, it needs no server that renews.
    pub(crate) keep: Option<Duration>,
    /// The longest auto-renewal, which only a `hold` limits.
    pub(crate) max_renewal_secs: Option<u8>,
}

/// What starts when the program receives a grant.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StartPlan {
    /// Without one, a `hold` is renewed without a limit, and any other ticket is not renewed.
    pub(crate) keep: Option<RenewalPlan>,
    /// Counted from the grant.
    pub(crate) min_hold: Duration,
}

/// Options for a [`hold`](crate::TicketBroker::hold_with).
///
/// ```
/// use std::time::Duration;
/// use ticketing::HoldOptions;
///
/// let nightly = HoldOptions::default().with_hold_at_least(Duration::from_secs(30));
/// let build = HoldOptions::default().with_limit(4).with_wait(Duration::from_secs(3600));
/// # let _ = (nightly, build);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub struct HoldOptions {
    pub(crate) wait: Option<Duration>,
    pub(crate) lease: Duration,
    pub(crate) keep: Option<Duration>,
    pub(crate) deadline: Option<Duration>,
    pub(crate) hold_at_least: Duration,
    pub(crate) limit: u16,
}

impl Default for HoldOptions {
    fn default() -> Self {
        let (lease, hold_at_least) = (Self::LEASE, Duration::ZERO);
        Self { wait: None, lease, keep: None, deadline: None, hold_at_least, limit: 1 }
    }
}

impl HoldOptions {
    /// Outlasts the lease of a crashed holder.
    pub(crate) const WAIT: Duration = Duration::from_secs(60);
    /// Survives an outage of 15 s, whenever that starts.
    pub(crate) const LEASE: Duration = Duration::from_secs(30);

    /// Sets how long to wait for the lock, up to 24 hours. Default: 60 s, or 0 for `try_hold`.
    pub const fn with_wait(mut self, wait: Duration) -> Self {
        self.wait = Some(wait);
        self
    }

    /// Sets the auto-renewed lease, 1 s to 250 s. A crashed holder is replaced within this time. Default: 30 s.
    pub const fn with_lease(mut self, lease: Duration) -> Self {
        self.lease = lease;
        self
    }

    /// Limits auto-renewal, like [`Ticket::keep`](crate::Ticket::keep). Default: the server's `--max-hold`.
    ///
    /// It never shortens the first lease, so a short limit also needs a short [lease](Self::with_lease). A limit
    /// within that lease also works on a server without renewal.
    pub const fn with_keep(mut self, up_to: Duration) -> Self {
        self.keep = Some(up_to);
        self
    }

    /// Cancels the acquire at an unrounded time, like [`Acquire::deadline`](crate::Acquire::deadline).
    pub const fn with_deadline(mut self, after: Duration) -> Self {
        self.deadline = Some(after);
        self
    }

    /// Sets a [minimum hold](crate::Ticket::hold_at_least). A shorter lease is raised to it, up to 250 s.
    pub const fn with_hold_at_least(mut self, duration: Duration) -> Self {
        self.hold_at_least = duration;
        self
    }

    /// Makes the key a semaphore with up to `limit` holders; see [`Acquire::limit`](crate::Acquire::limit).
    pub const fn with_limit(mut self, limit: u16) -> Self {
        self.limit = limit;
        self
    }

    /// Requests a shared (read) lock; see [`Acquire::shared`](crate::Acquire::shared).
    pub const fn shared(self) -> Self {
        self.with_limit(UNLIMITED_HOLDERS)
    }
}

/// Options for a [campaign](crate::TicketBroker::campaign_with).
///
/// ```
/// use std::time::Duration;
/// use ticketing::CampaignOptions;
///
/// let options = CampaignOptions::default().with_wait(Duration::from_secs(60));
/// assert_eq!(options.lease, Duration::from_secs(10));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CampaignOptions {
    /// How long to wait for the leadership, up to 24 hours. 0 tries once. Default: until elected.
    pub wait: Option<Duration>,
    /// The auto-renewed lease, 1 s to 250 s. A crashed leader is replaced within this time. Default: 10 s.
    pub lease: Duration,
    /// The unrounded time after which the campaign is cancelled; see [`Acquire::deadline`](crate::Acquire::deadline).
    /// Default: none.
    pub deadline: Option<Duration>,
}

impl Default for CampaignOptions {
    fn default() -> Self {
        Self::DEFAULT
    }
}

impl CampaignOptions {
    pub(crate) const DEFAULT: Self = Self { wait: None, lease: Duration::from_secs(10), deadline: None };

    /// Limits the [wait](Self::wait).
    #[must_use]
    pub const fn with_wait(mut self, wait: Duration) -> Self {
        self.wait = Some(wait);
        self
    }

    /// Sets the [deadline](Self::deadline).
    #[must_use]
    pub const fn with_deadline(mut self, after: Duration) -> Self {
        self.deadline = Some(after);
        self
    }

    /// Sets the [lease](Self::lease).
    #[must_use]
    pub const fn with_lease(mut self, lease: Duration) -> Self {
        self.lease = lease;
        self
    }
}

/// The secret shared by client and server. It is never sent over the wire, and its `Debug` output is
/// redacted.
///
/// ```
/// use ticketing::Secret;
/// assert_eq!(format!("{:?}", Secret::from("a secret of 16+ bytes")), "Secret(..)");
/// ```
#[derive(Clone, Default)]
pub struct Secret(Vec<u8>);

impl Secret {
    /// Whether no secret is set.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Keeps only the first secret. Servers read one secret per line, so a value from a file or environment
    /// variable may have a line ending, or two secrets during rotation.
    pub(crate) fn into_first_line(self) -> Result<Vec<u8>, ticketing_inputs::BadSecrets> {
        if !self.0.iter().any(|byte| matches!(byte, b'\n' | b'\r')) {
            return Ok(self.0);
        }
        Ok(ticketing_inputs::secrets(&self.0)?.into_iter().next().unwrap_or_default())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

impl From<&str> for Secret {
    fn from(secret: &str) -> Self {
        Self(secret.as_bytes().to_vec())
    }
}

impl From<String> for Secret {
    fn from(secret: String) -> Self {
        Self(secret.into_bytes())
    }
}

impl From<Vec<u8>> for Secret {
    fn from(secret: Vec<u8>) -> Self {
        Self(secret)
    }
}

/// Options for verifying the server's certificate, and the optional client certificate.
///
/// By default, the operating system's verifier and roots validate the chain, and the certificate must match
/// the host of each address.
///
/// ```
/// use ticketing::TlsOptions;
///
/// let private_ca = TlsOptions::default().with_ca_file("/etc/ticketing/ca.pem");
/// let by_ip = TlsOptions::default().with_server_name("locks.internal");
/// # let _ = (private_ca, by_ip);
/// ```
#[derive(Clone, Default)]
pub struct TlsOptions {
    /// A PEM file of CA certificates to trust instead of the system roots.
    pub ca_file: Option<PathBuf>,
    /// CA certificates as PEM bytes. Can be combined with `ca_file`.
    pub ca_pem: Option<Vec<u8>>,
    /// The name that the certificate must match, instead of each address's host.
    pub server_name: Option<String>,
    pub(crate) accept_any_certificate: bool,
    pub(crate) cert_file: Option<PathBuf>,
    pub(crate) key_file: Option<PathBuf>,
}

impl TlsOptions {
    /// Trusts the CA certificates in this PEM file instead of the system roots.
    #[must_use]
    pub fn with_ca_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.ca_file = Some(path.into());
        self
    }

    /// Trusts these PEM certificates instead of the system roots.
    #[must_use]
    pub fn with_ca_pem(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.ca_pem = Some(pem.into());
        self
    }

    /// Requires the certificate to match this name instead of each address's host.
    #[must_use]
    pub fn with_server_name(mut self, name: impl Into<String>) -> Self {
        self.server_name = Some(name.into());
        self
    }

    /// Presents a client certificate to servers that request one. `cert` is a PEM file with the certificate
    /// and any intermediates, and `key` one with its unencrypted private key. They can be the same file.
    ///
    /// Both are read again on every reconnect. If they are then unusable or the server rejects them, the
    /// client logs a warning and uses the last pair that worked.
    #[must_use]
    pub fn with_client_certificate(mut self, cert: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        (self.cert_file, self.key_file) = (Some(cert.into()), Some(key.into()));
        self
    }

    /// Disables certificate verification. Anyone on the network path can then read and modify traffic, and
    /// forge grants. For testing only.
    #[must_use]
    pub fn dangerously_accept_any_certificate(mut self) -> Self {
        self.accept_any_certificate = true;
        self
    }
}

impl fmt::Debug for TlsOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsOptions")
            .field("ca_file", &self.ca_file)
            .field("ca_pem", &self.ca_pem.as_ref().map(Vec::len))
            .field("server_name", &self.server_name)
            .field("accept_any_certificate", &self.accept_any_certificate)
            .field("cert_file", &self.cert_file)
            .field("key_file", &self.key_file)
            .finish()
    }
}

/// The schedule of an auto-renewal. Durations count from its start. For the CLI, whose command has its own
/// grace period, and for adapters that extend a lock. Not part of the stable API.
#[derive(Clone, Copy, Debug)]
pub struct RenewalPlan {
    /// The time limit, as in [`Ticket::keep`](crate::Ticket::keep).
    pub up_to: Duration,
    /// The minimum lease time that remains at the limit.
    pub margin: Duration,
    /// A time, and the lease in seconds that replaces the ticket's own from then on, if it is longer.
    pub later_lease: Option<(Duration, u8)>,
    /// Limits how long before the expiry a loss is signalled.
    pub max_notice: Duration,
}

impl From<Duration> for RenewalPlan {
    fn from(up_to: Duration) -> Self {
        Self { up_to, margin: Duration::ZERO, later_lease: None, max_notice: Duration::MAX }
    }
}
