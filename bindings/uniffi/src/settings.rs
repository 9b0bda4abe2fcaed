//! Client settings and duration conversion.

use std::time::Duration;

use ticketing::{Builder, Domain, TlsOptions};

use crate::error::TicketError;

/// Client settings.
#[derive(uniffi::Record)]
pub struct BrokerSettings {
    /// The addresses of all cluster nodes, as `host:port`.
    pub addresses: Vec<String>,
    /// Legacy alias of `secret`. Set only one of the two.
    #[uniffi(default = None)]
    pub token: Option<Vec<u8>>,
    /// Enables TLS. Default: plain TCP.
    #[uniffi(default = None)]
    pub tls: Option<TlsSettings>,
    /// Restricts the client to servers in this fencing domain (32 hexadecimal digits). Default: any
    /// domain.
    #[uniffi(default = None)]
    pub expect_domain: Option<String>,
    /// The maximum number of pending acquires and, separately, of pending releases. Default: 16,384.
    #[uniffi(default = None)]
    pub max_pending: Option<u32>,
    /// Connects only to `addresses`. By default the client also connects to a leader advertised by a
    /// server.
    #[uniffi(default = false)]
    pub only_configured: bool,
    /// The name shown to operators for this client's locks, truncated to 48 bytes. Default: program and
    /// host, such as `payroll.rb@db3`. An empty string means no name.
    #[uniffi(default = None)]
    pub client_name: Option<String>,
    /// The secret shared with the servers. It is passed as bytes to avoid accidental printing, and is
    /// never sent over the network. Default: none.
    #[uniffi(default = None)]
    pub secret: Option<Vec<u8>>,
}

/// Server certificate verification settings.
///
/// By default the chain is checked with the operating system's verifier and root certificates, and the
/// certificate must match the host part of each address.
#[derive(uniffi::Record)]
pub struct TlsSettings {
    /// A PEM file of certificates to trust instead of the system roots.
    #[uniffi(default = None)]
    pub ca_file: Option<String>,
    /// Trusted certificates as PEM bytes. Can be combined with `ca_file`.
    #[uniffi(default = None)]
    pub ca_pem: Option<Vec<u8>>,
    /// The name that the certificate must match, instead of each address's host.
    #[uniffi(default = None)]
    pub server_name: Option<String>,
    /// Disables all certificate verification. An on-path attacker can then read and modify all traffic
    /// and forge grants. For testing only.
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

/// Converts seconds to a duration, rounding up to a nanosecond so that the core can round up to a second.
/// Saturates on overflow; the core rejects out-of-range values where it matters.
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
    fn invalid_durations_are_rejected() {
        for secs in [-1.0, -1e-300, f64::NAN, f64::INFINITY, f64::NEG_INFINITY] {
            let result = duration("lease", secs);
            assert!(matches!(result, Err(TicketError::InvalidInput { .. })), "{secs}: {result:?}");
        }
    }
}
