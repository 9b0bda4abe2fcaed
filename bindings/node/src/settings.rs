//! Client options and durations, as passed from JavaScript.

use std::time::Duration;

use napi::bindgen_prelude::Buffer;
use napi_derive::napi;
use ticketing::{Builder, Domain, ErrorKind, TlsOptions};

use crate::failure::Failure;

/// The client options. JavaScript has already checked their types.
#[napi(object, object_to_js = false)]
pub struct Settings {
    /// The server addresses.
    pub addresses: Vec<String>,
    /// The client secret.
    pub secret: Option<Buffer>,
    /// The older name of `secret`.
    pub token: Option<Buffer>,
    /// The TLS options, if TLS is enabled.
    pub tls: Option<Tls>,
    /// The only fencing domain to accept.
    pub expect_domain: Option<String>,
    /// The limit on pending acquires, and separately on pending releases.
    pub max_pending: Option<u32>,
    /// Whether to connect only to the configured addresses.
    pub only_configured: Option<bool>,
    /// The client name shown to operators.
    pub client_name: Option<String>,
}

/// Certificate verification options.
#[napi(object, object_to_js = false)]
pub struct Tls {
    /// A PEM file of the certificates to trust.
    pub ca_file: Option<String>,
    /// The certificates to trust, as PEM bytes.
    pub ca_pem: Option<Buffer>,
    /// The name that the certificate must have.
    pub server_name: Option<String>,
    /// Whether to skip certificate verification.
    pub dangerously_accept_any_certificate: bool,
}

impl Settings {
    pub(crate) fn into_builder(self) -> Result<Builder, Box<Failure>> {
        let mut builder = Builder::default().addresses(&self.addresses);
        if let Some(secret) = self.secret {
            builder = builder.secret(Vec::from(secret));
        }
        if let Some(secret) = self.token {
            builder = builder.token(Vec::from(secret));
        }
        if let Some(tls) = self.tls {
            builder = builder.tls(tls.into());
        }
        if let Some(digits) = self.expect_domain {
            let domain = Domain::parse(&digits).ok_or_else(|| {
                let message =
                    format!("invalid expectDomain {digits:?}: must be exactly 32 hexadecimal digits");
                Box::new(Failure::new(ErrorKind::InvalidInput.as_str(), message))
            })?;
            builder = builder.expect_domain(domain);
        }
        if let Some(requests) = self.max_pending {
            builder = builder.max_pending(requests as usize);
        }
        if let Some(name) = self.client_name {
            builder = builder.client_name(name);
        }
        Ok(builder.only_configured(self.only_configured.unwrap_or_default()))
    }
}

impl From<Tls> for TlsOptions {
    fn from(tls: Tls) -> Self {
        let mut options = Self::default();
        options.ca_file = tls.ca_file.map(Into::into);
        options.ca_pem = tls.ca_pem.map(Into::into);
        options.server_name = tls.server_name;
        if tls.dangerously_accept_any_certificate {
            options.dangerously_accept_any_certificate()
        } else {
            options
        }
    }
}

/// Converts seconds to a duration, rounding up to a nanosecond so that the core can round up to a
/// second. Invalid values (which JavaScript already rejects) and overflows saturate to the maximum,
/// which the core rejects where it matters.
pub(crate) fn duration(secs: f64) -> Duration {
    let nearest = Duration::try_from_secs_f64(secs).unwrap_or(Duration::MAX);
    if nearest.as_secs_f64() < secs { nearest.saturating_add(Duration::from_nanos(1)) } else { nearest }
}
