//! Client settings and acquire options.

use ticketing::bridge::{AcquireArgs, Config, TlsConfig};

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

/// The options of an acquire. Durations are in seconds.
#[derive(uniffi::Record)]
pub struct AcquireOptions {
    pub(crate) wait: Option<f64>,
    pub(crate) lease: Option<f64>,
    pub(crate) min_remaining: Option<f64>,
    pub(crate) hold_at_least: Option<f64>,
    pub(crate) limit: Option<i64>,
    pub(crate) shared: bool,
}

impl From<BrokerSettings> for Config {
    fn from(settings: BrokerSettings) -> Self {
        let mut config = Self::default();
        config.addresses = settings.addresses;
        config.secret = settings.secret.unwrap_or_default().into();
        config.legacy_secret = settings.token.unwrap_or_default().into();
        config.tls = settings.tls.map(Into::into);
        config.expect_domain = settings.expect_domain;
        config.max_pending = settings.max_pending.map(|requests| requests as usize);
        config.only_configured = settings.only_configured;
        config.client_name = settings.client_name;
        config
    }
}

impl From<TlsSettings> for TlsConfig {
    fn from(settings: TlsSettings) -> Self {
        let mut config = Self::default();
        config.ca_file = settings.ca_file.map(Into::into);
        config.ca_pem = settings.ca_pem;
        config.server_name = settings.server_name;
        config.dangerously_accept_any_certificate = settings.dangerously_accept_any_certificate;
        config
    }
}

impl From<AcquireOptions> for AcquireArgs {
    fn from(options: AcquireOptions) -> Self {
        let default = Self::default();
        let mut args = Self::new(
            options.wait.unwrap_or(default.wait),
            options.lease.unwrap_or(default.lease),
            options.min_remaining.unwrap_or(default.min_remaining),
            options.hold_at_least.unwrap_or(default.hold_at_least),
        );
        (args.limit, args.shared) = (options.limit, options.shared);
        args
    }
}
