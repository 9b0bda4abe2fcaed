//! What a broker is told, and durations, as other languages have them.

use std::time::Duration;

use ticketing::{Builder, Domain, TlsOptions};

use crate::error::TicketError;

/// The settings of a broker.
#[derive(uniffi::Record)]
pub struct BrokerSettings {
    /// Where the servers are, as `host:port`: all nodes of a cluster.
    pub addresses: Vec<String>,
    /// The older name of `secret`. Give one of the two.
    #[uniffi(default = None)]
    pub token: Option<Vec<u8>>,
    /// Speaks TLS. Default: plain TCP.
    #[uniffi(default = None)]
    pub tls: Option<TlsSettings>,
    /// Talks only to servers of this fencing domain: 32 hexadecimal digits. Default: any.
    #[uniffi(default = None)]
    pub expect_domain: Option<String>,
    /// How many acquires, and how many releases, may be pending at once. Default: 16,384.
    #[uniffi(default = None)]
    pub max_pending: Option<u32>,
    /// Dials these addresses alone. By default a leader that a server names is dialled too.
    #[uniffi(default = false)]
    pub only_configured: bool,
    /// What operators see beside the locks that this broker holds; the first 48 bytes count. Default:
    /// program and host, such as `payroll.rb@db3`; empty: no name.
    #[uniffi(default = None)]
    pub client_name: Option<String>,
    /// The secret shared with the servers, as bytes, which nothing prints by accident. It never
    /// crosses the wire. Default: none.
    #[uniffi(default = None)]
    pub secret: Option<Vec<u8>>,
}

/// How a server's certificate is verified.
///
/// By default the operating system's own verifier and roots check the chain, and the host
/// part of each address is the name that the certificate must have.
#[derive(uniffi::Record)]
pub struct TlsSettings {
    /// A PEM file with the certificates to trust, in place of the system's.
    #[uniffi(default = None)]
    pub ca_file: Option<String>,
    /// The same as bytes; both may be given.
    #[uniffi(default = None)]
    pub ca_pem: Option<Vec<u8>>,
    /// The name that the certificate must have, in place of each address's host.
    #[uniffi(default = None)]
    pub server_name: Option<String>,
    /// Turns every check of the certificate off: anyone on the path can then read and change
    /// all that is said, and hand out locks. For experiments only.
    #[uniffi(default = false)]
    pub dangerously_accept_any_certificate: bool,
}

impl BrokerSettings {
    pub(crate) fn into_builder(self) -> Result<Builder, TicketError> {
        let Self { addresses, secret, token, tls, expect_domain, max_pending, only_configured, client_name } =
            self;
        let mut builder = Builder::default().addresses(addresses).only_configured(only_configured);
        if let Some(secret) = secret {
            builder = builder.secret(secret);
        }
        if let Some(secret) = token {
            builder = builder.token(secret);
        }
        if let Some(tls) = tls {
            builder = builder.tls(tls.into());
        }
        if let Some(digits) = expect_domain {
            let domain = Domain::parse(&digits).ok_or_else(|| {
                TicketError::invalid(format!(
                    "the expected domain is {digits:?}; it must be 32 hexadecimal digits"
                ))
            })?;
            builder = builder.expect_domain(domain);
        }
        if let Some(requests) = max_pending {
            builder = builder.max_pending(requests as usize);
        }
        if let Some(name) = client_name {
            builder = builder.client_name(name);
        }
        Ok(builder)
    }
}

impl From<TlsSettings> for TlsOptions {
    fn from(tls: TlsSettings) -> Self {
        let TlsSettings { ca_file, ca_pem, server_name, dangerously_accept_any_certificate } = tls;
        let mut options = Self::default();
        options.ca_file = ca_file.map(Into::into);
        options.ca_pem = ca_pem;
        options.server_name = server_name;
        if dangerously_accept_any_certificate {
            options.dangerously_accept_any_certificate()
        } else {
            options
        }
    }
}

/// Seconds as a duration, rounded up to a nanosecond, so that the core can round up to a
/// second. What is too long to count is the longest there is, which the core refuses where
/// it matters.
pub(crate) fn duration(name: &str, secs: f64) -> Result<Duration, TicketError> {
    if !secs.is_finite() || secs < 0.0 {
        return Err(TicketError::invalid(format!(
            "{name} is {secs}; it must be a finite, non-negative number of seconds"
        )));
    }
    let nearest = Duration::try_from_secs_f64(secs).unwrap_or(Duration::MAX);
    let too_short = nearest.as_secs_f64() < secs;
    Ok(if too_short { nearest.saturating_add(Duration::from_nanos(1)) } else { nearest })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test")]

    use super::*;

    #[test]
    fn seconds_are_never_rounded_down() {
        for secs in [0.0, 0.1, 1.0, 1.000_000_000_1, 4.35, 249.999_999_999_9, 1e300] {
            let duration = duration("wait", secs).unwrap();
            assert!(
                duration == Duration::MAX || duration.as_secs_f64() >= secs,
                "{secs} became {duration:?}"
            );
        }
        assert_eq!(duration("wait", 2.0).unwrap(), Duration::from_secs(2));
    }

    #[test]
    fn what_is_no_length_of_time_is_refused() {
        for secs in [-1.0, -1e-300, f64::NAN, f64::INFINITY, f64::NEG_INFINITY] {
            let refused = duration("lease", secs);
            assert!(matches!(refused, Err(TicketError::InvalidInput { .. })), "{secs}: {refused:?}");
        }
    }
}
