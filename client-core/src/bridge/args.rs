//! Settings and arguments as a binding receives them, and their validation.
//!
//! # Adding an acquire option
//! An option passes through three types, because the bindings, Rust and the protocol use different units.
//! `git grep -w deadline client-core/src` shows a complete example.
//!
//! 1. Add a row to the table in this file, and convert it in `check`.
//! 2. Add it to `AcquirePolicy` and `HoldOptions` in `config/options.rs`, and copy it in `hold.rs`. Add no field
//!    to `AcquireOptions`, because users construct it.
//! 3. Add a method to `Acquire` and `AcquireAll`, and to their blocking forms. `with_policy` applies it.
//! 4. If the request or the ticket needs it, let `with_policy` copy it into `AcquireParams`. If it affects the
//!    held lock, pass it on in `Rules`, and handle it in `state/lifecycle.rs`.
//! 5. Check the code that repeats or resumes an acquire: `multi_lock.rs`, `recovery.rs`, `verify.rs`,
//!    `election/leadership.rs`, `requeue.rs` and `unbounded.rs`.
//! 6. Declare it in each SDK, as listed below, and run `cargo xtask docs`. The native halves of the Python,
//!    Node.js and JVM SDKs read the table, and need no change.
//! 7. Add it to the format of the conformance scenarios and to each SDK's runner, and write a scenario.
//!
//! | SDK | Files |
//! |---|---|
//! | Python | The signatures in `_broker.py` |
//! | Node.js | `params.js` |
//! | C | `options.rs`, and both initializers in `macros.h` |
//! | Go | `options.go` |
//! | Java, Kotlin | `AcquireOptions.java`, `Options.kt` |
//! | Ruby | The signatures in `broker.rb`, and `settings.rs`, `acquire.rs` and `broker.rs` in `bindings/uniffi` |
//! | CLI | `mod.rs`, `validate.rs` and `ignored_env.rs` in `args/`, and `commands/acquire.rs` |

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use ticketing_protocol::limits::UNLIMITED_HOLDERS;

use super::error::ErrorInfo;
use super::options::{OptionSource, OptionType, options};
use crate::config::options::{AcquirePolicy, StartPlan};
use crate::config::variables::Variables;
use crate::operation::input::{
    AcquireParams, Invalid, check_key, check_limit, check_min_hold, hold_renewal_secs, lease_for_min_hold,
    secs,
};
use crate::{AcquireOptions, Builder, CampaignOptions, Domain, HoldOptions, Secret, TicketError, TlsOptions};

/// Client settings. See the methods of [`Builder`] with the same names.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Config {
    /// Each element is one `host:port` or a comma-separated list.
    pub addresses: Vec<String>,
    /// The client secret; empty for none.
    pub secret: Secret,
    /// A file with the client secret, which is read again on each reconnect.
    pub secret_file: Option<PathBuf>,
    /// `None` for plain TCP.
    pub tls: Option<TlsConfig>,
    /// The only fencing domain to accept, as 32 hexadecimal digits.
    pub expect_domain: Option<String>,
    /// The limit on pending acquires and, separately, on pending releases.
    pub max_pending: Option<usize>,
    /// Whether to connect only to `addresses`.
    pub only_configured: bool,
    /// The name that operators see.
    pub client_name: Option<String>,
    /// How long a close waits for running blocks and terms, in seconds.
    pub drain_timeout: Option<f64>,
}

/// TLS settings. See [`TlsOptions`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct TlsConfig {
    /// A PEM file of CA certificates to trust instead of the system roots.
    pub ca_file: Option<PathBuf>,
    /// CA certificates as PEM bytes.
    pub ca_pem: Option<Vec<u8>>,
    /// The name that the certificate must match.
    pub server_name: Option<String>,
    /// Disables verification.
    pub dangerously_accept_any_certificate: bool,
    /// A PEM file with the client certificate chain. Requires `key_file`.
    pub cert_file: Option<PathBuf>,
    /// A PEM file with the private key of `cert_file`.
    pub key_file: Option<PathBuf>,
}

impl Config {
    /// Reads the settings from the environment of the binding's runtime; see [`Builder::from_env`]. Only the
    /// variables that start with `TICKETING_` matter.
    ///
    /// # Errors
    /// `InvalidInput`, which names the variable.
    pub fn from_env<K: Into<OsString>, V: Into<OsString>>(
        environment: impl IntoIterator<Item = (K, V)>,
    ) -> Result<Self, ErrorInfo> {
        let Variables { servers, secret, secret_file, tls, domain, client_name } =
            Variables::parse(environment).map_err(ErrorInfo::invalid)?;
        let tls = tls.map(|TlsOptions { ca_file, server_name, cert_file, key_file, .. }| TlsConfig {
            ca_file,
            server_name,
            cert_file,
            key_file,
            ..TlsConfig::default()
        });
        let (addresses, expect_domain) = (vec![servers], domain.as_ref().map(Domain::to_string));
        Ok(Self { addresses, secret, secret_file, tls, expect_domain, client_name, ..Self::default() })
    }

    pub(super) fn into_builder(self) -> Result<Builder, ErrorInfo> {
        let builder = Builder::default().addresses(self.addresses).only_configured(self.only_configured);
        let mut builder = builder.secret(self.secret);
        if let Some(tls) = self.tls {
            builder = builder.tls(TlsOptions {
                ca_file: tls.ca_file,
                ca_pem: tls.ca_pem,
                server_name: tls.server_name,
                accept_any_certificate: tls.dangerously_accept_any_certificate,
                cert_file: tls.cert_file,
                key_file: tls.key_file,
            });
        }
        if let Some(digits) = self.expect_domain {
            let invalid = || invalid("expect_domain", format!(" {digits:?}: expected 32 hexadecimal digits"));
            builder = builder.expect_domain(Domain::parse(&digits).ok_or_else(invalid)?);
        }
        if let Some(path) = self.secret_file {
            builder = builder.secret_file(path);
        }
        if let Some(requests) = self.max_pending {
            builder = builder.max_pending(requests);
        }
        if let Some(timeout) = self.drain_timeout {
            builder = builder.drain_timeout(seconds("drain_timeout", timeout)?);
        }
        Ok(self.client_name.into_iter().fold(builder, Builder::client_name))
    }
}

options! {
    /// The arguments of an acquire, in seconds. See [`AcquireOptions`].
    pub struct AcquireArgs {
        /// The call is a [`hold`](crate::TicketBroker::hold), which has its own default wait and lease, resolves its
        /// acquire, and is an auto-renewed block from its [claim](super::Call::claim) on.
        hold: bool = false, Flag;
        /// The maximum time in the queue.
        wait: f64 = if hold { HoldOptions::WAIT } else { AcquireOptions::DEFAULT.wait }.as_secs_f64(), Seconds;
        /// The lease TTL, or `None` for the [default](AcquireArgs::lease_secs).
        lease: Option<f64> = None, Seconds;
        /// The time limit of the auto-renewal, which the claim starts. `None` means no limit for a `hold`, and no
        /// renewal otherwise.
        keep: Option<f64> = None, Seconds;
        /// The lease time that must remain when the grant is claimed. 0 accepts any unexpired lease.
        min_remaining: f64 = 0.0, Seconds;
        /// The [minimum hold](crate::Ticket::hold_at_least), or 0. A shorter `lease` is raised to it, up to 250 s.
        hold_at_least: f64 = 0.0, Seconds;
        /// The maximum number of holders; see [`Acquire::limit`](crate::Acquire::limit). `None` means 1, unless
        /// the lock is `shared`.
        limit: Option<i64> = None, Integer;
        /// Whether the lock is [shared](crate::Acquire::shared). It cannot be combined with a `limit`.
        shared: bool = false, Flag;
        /// Whether to [resolve](crate::Acquire::resolve) an indeterminate outcome.
        resolve: bool = false, Flag;
        /// The unrounded time after which the acquire is [cancelled](crate::Acquire::deadline).
        deadline: Option<f64> = None, Seconds;
    }
}

/// [`AcquireArgs`] in the types of the Rust API.
#[derive(Clone, Copy, Debug)]
pub(super) struct CheckedArgs {
    pub(super) options: AcquireOptions,
    pub(super) limit: u16,
    pub(super) policy: AcquirePolicy,
    pub(super) plan: StartPlan,
}

impl AcquireArgs {
    /// The arguments of a `hold` with no options.
    pub const HOLD: Self = Self { hold: true, wait: HoldOptions::WAIT.as_secs_f64(), ..Self::DEFAULT };

    /// The lease, or its default.
    #[must_use]
    pub fn lease_secs(&self) -> f64 {
        let default = if self.hold { HoldOptions::LEASE } else { AcquireOptions::DEFAULT.lease };
        self.lease.unwrap_or(default.as_secs_f64())
    }

    /// Creates the arguments of an exclusive acquire. They are validated by the request.
    #[must_use]
    pub const fn new(wait: f64, lease: f64, min_remaining: f64, hold_at_least: f64) -> Self {
        Self { wait, lease: Some(lease), min_remaining, hold_at_least, ..Self::DEFAULT }
    }

    /// Validates an acquire without a client, so that an adapter can fail at startup.
    ///
    /// # Errors
    /// The `InvalidInput` that the acquire would return.
    pub fn validate(self, key: &str) -> Result<(), ErrorInfo> {
        let CheckedArgs { options, .. } = self.check()?;
        check_key(key).and(AcquireParams::check(&options)).map_err(TicketError::from)?;
        Ok(())
    }

    /// Returns the maximum number of holders.
    pub(super) fn check_limit(self) -> Result<u16, ErrorInfo> {
        match (self.shared, self.limit) {
            (true, None) => Ok(UNLIMITED_HOLDERS),
            (true, Some(_)) => {
                Err(ErrorInfo::of_invalid(Invalid::named("both `shared` and `limit` are set: set only one")))
            }
            (false, limit) => Ok(check_limit(limit.unwrap_or(1), 1).map_err(TicketError::from)?),
        }
    }

    pub(super) fn check(self) -> Result<CheckedArgs, ErrorInfo> {
        let (wait, lease) = (seconds("wait", self.wait)?, seconds("lease", self.lease_secs())?);
        let keep = self.keep.map(|keep| seconds("keep", keep)).transpose()?;
        let is_hold = self.hold;
        let min_remaining = Some(seconds("min_remaining", self.min_remaining)?);
        let min_hold = seconds("hold_at_least", self.hold_at_least)?;
        let max_renewal_secs = is_hold.then(|| hold_renewal_secs(lease));
        let lease = lease_for_min_hold(lease, min_hold).map_err(TicketError::from)?;
        let limit = self.check_limit()?;
        let deadline = self.deadline.map(|deadline| seconds("deadline", deadline)).transpose()?;
        let policy = AcquirePolicy { resolve: self.resolve, deadline, is_hold, keep, max_renewal_secs };
        let plan = StartPlan { keep: keep.map(Into::into), min_hold };
        Ok(CheckedArgs { options: AcquireOptions { wait, lease, min_remaining }, limit, policy, plan })
    }
}

options! {
    /// The arguments of a campaign, in seconds. See [`CampaignOptions`].
    pub struct CampaignArgs {
        /// The maximum time until the election is won, or `None` for no limit.
        wait: Option<f64> = None, Seconds;
        /// The auto-renewed lease.
        lease: f64 = CampaignOptions::DEFAULT.lease.as_secs_f64(), Seconds;
        /// The unrounded time after which the campaign is cancelled.
        deadline: Option<f64> = None, Seconds;
    }
}

impl CampaignArgs {
    pub(super) fn check(self) -> Result<CampaignOptions, ErrorInfo> {
        let wait = self.wait.map(|wait| seconds("wait", wait)).transpose()?;
        let deadline = self.deadline.map(|deadline| seconds("deadline", deadline)).transpose()?;
        Ok(CampaignOptions { wait, lease: seconds("lease", self.lease)?, deadline })
    }
}

fn invalid(name: &str, problem: String) -> ErrorInfo {
    ErrorInfo::of_invalid(Invalid::option(name, problem))
}

/// Converts the argument `name` to a duration. It rounds up to a nanosecond, so that the core can round up to
/// a second, and saturates at the maximum, which the core rejects where it matters.
///
/// # Errors
/// `InvalidInput` if the value is negative, infinite or NaN.
pub fn seconds(name: &str, secs: f64) -> Result<Duration, ErrorInfo> {
    if secs == 0.0 {
        return Ok(Duration::ZERO);
    }
    if !secs.is_finite() || secs < 0.0 {
        return Err(invalid(name, format!(" {secs}: expected a finite, non-negative number of seconds")));
    }
    let nearest = Duration::try_from_secs_f64(secs).unwrap_or(Duration::MAX);
    Ok(if nearest.as_secs_f64() < secs { nearest.saturating_add(Duration::from_nanos(1)) } else { nearest })
}

/// Checks the minimum hold of a scheduled job against the shortest interval between its firings, both in seconds.
/// `name` is the binding's name of the option.
///
/// # Errors
/// `InvalidInput` if a value is out of range, or the lock would still be held at the next firing.
pub fn check_schedule(name: &str, min_hold: f64, interval: f64) -> Result<(), ErrorInfo> {
    let (min_hold, interval) = (seconds(name, min_hold)?, seconds("interval", interval)?);
    let problem = if check_min_hold(min_hold).is_err() {
        "must be at most the server's --max-hold".to_owned()
    } else if min_hold >= interval {
        format!("must be below the schedule's interval of {}, or firings are skipped", secs(&interval))
    } else {
        return Ok(());
    };
    let (min_hold, example) = (secs(&min_hold), secs(&(interval / 2).min(Duration::from_secs(30))));
    Err(invalid(
        name,
        format!(
            " {min_hold}: {problem}; use a value that covers the clock skew between hosts, such as {example}"
        ),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_minimum_hold_must_end_before_the_next_firing() {
        check_schedule("hold", 59.9, 60.0).unwrap();
        check_schedule("hold", 82_800.0, 86_400.0).unwrap();
        for (hold, interval, words) in [
            (60.0, 60.0, "invalid hold 60 s: must be below the schedule's interval of 60 s"),
            (2.0, 1.0, "such as 0.5 s"),
            (-1.0, 60.0, "invalid hold -1"),
            (1.0, f64::NAN, "invalid interval"),
        ] {
            let error = check_schedule("hold", hold, interval).unwrap_err();
            assert!(error.message().contains(words), "{error}");
        }
    }

    #[test]
    fn an_acquire_can_be_validated_without_a_client() {
        let valid = AcquireArgs::default();
        assert!(valid.validate("k").is_ok() && valid.validate("a b").is_err());
        for args in [
            AcquireArgs { lease: Some(251.0), ..valid },
            AcquireArgs { hold_at_least: 1e10, ..valid },
            AcquireArgs { keep: Some(-1.0), ..valid },
            AcquireArgs { limit: Some(0), ..valid },
            AcquireArgs { deadline: Some(-1.0), ..valid },
        ] {
            assert!(args.validate("k").is_err(), "{args:?}");
        }
    }

    #[test]
    fn only_options_are_respelled() {
        let spelled = |error: ErrorInfo| error.message_with(|name| format!("<{name}>"));
        let args = AcquireArgs { lease: Some(251.0), ..AcquireArgs::default() };
        assert_eq!(
            spelled(args.validate("k").unwrap_err()),
            "invalid <lease> of 251 s: must be 1 s to 250 s; use <keep> to hold a lock for longer, \
             which <hold> does by default; a reservation belongs in the database, not in a lock"
        );
        let config = Config { expect_domain: Some("`keep` invalid up_to".into()), ..Config::default() };
        assert_eq!(
            spelled(config.into_builder().unwrap_err()),
            r#"invalid <expect_domain> "`keep` invalid up_to": expected 32 hexadecimal digits"#
        );
    }

    #[test]
    fn seconds_are_never_clamped_and_never_shortened() {
        for bad in [f64::NAN, f64::INFINITY, f64::NEG_INFINITY, -0.001] {
            assert!(seconds("wait", bad).unwrap_err().message().starts_with("invalid wait"), "{bad}");
        }
        assert_eq!(seconds("wait", 1e300).unwrap(), Duration::MAX);
        assert_eq!(seconds("wait", -0.0).unwrap(), Duration::ZERO);
        for secs in [1e-12, 0.1, 1.000_000_000_1, 250.0] {
            assert!(seconds("wait", secs).unwrap().as_secs_f64() >= secs, "{secs}");
        }
    }
}
