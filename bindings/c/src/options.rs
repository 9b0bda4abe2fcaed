//! Client, acquire and campaign options.

use std::ffi::{c_char, c_int, c_uint};

use ticketing::Domain;
use ticketing::bridge::{AcquireArgs, CampaignArgs, Config, TlsConfig};

use crate::failure::Failure;
use crate::raw::{MAX_BYTES, array, environment, string};
use crate::sized::{Extensible, Structs};
use crate::warnings;

/// The ABI version. It changes when programs must be recompiled.
pub const TICKETING_ABI_VERSION: c_uint = 1;

/// A sanity limit on the number of server addresses.
const MAX_ADDRESSES: usize = 1024;

/// Client options. Initialize with TICKETING_BROKER_OPTIONS_INIT.
#[repr(C)]
pub struct BrokerOptions {
    /// sizeof(ticketing_broker_options).
    pub size: usize,
    /// TICKETING_ABI_VERSION. The library rejects a version other than its own.
    pub abi_version: c_uint,
    /// Nonzero to use TLS; 0 for plain TCP.
    pub tls: c_int,
    /// Server addresses. Each NUL-terminated string holds one "host:port" or a comma-separated
    /// list. The default port is 5225. List every node of a cluster.
    pub addresses: *const *const c_char,
    /// Number of elements in addresses.
    pub address_count: usize,
    /// Must be NULL.
    pub reserved: *const u8,
    /// Must be 0.
    pub reserved_len: usize,
    /// TLS: path of a PEM file of trusted certificates. NULL: the system trust store.
    pub ca_file: *const c_char,
    /// TLS: trusted certificates as PEM data. May be combined with ca_file.
    pub ca_pem: *const u8,
    /// Length of ca_pem in bytes.
    pub ca_pem_len: usize,
    /// TLS: the name to verify the certificate against. NULL: the host of each address.
    pub server_name: *const c_char,
    /// Disables certificate verification. Anyone on the network path can then grant locks.
    pub dangerously_accept_any_certificate: c_int,
    /// Nonzero if expect_domain is set.
    pub has_expect_domain: c_int,
    /// Use only servers in this fencing domain.
    pub expect_domain: [u8; 16],
    /// Maximum number of pending acquires and, separately, of pending releases. 0: 16,384.
    pub max_pending: usize,
    /// Nonzero to connect only to addresses. 0: also connect to a leader that a server reports.
    pub only_configured: c_int,
    /// Name that operators see on this client's locks, truncated to 48 bytes. NULL: program,
    /// host and PID, such as `payroll@db3[42]`. Empty: no name.
    pub client_name: *const c_char,
    /// The client secret shared with the servers. NULL: none.
    pub secret: *const u8,
    /// Length of secret in bytes.
    pub secret_len: usize,
    /// Path of a file with the client secret, instead of secret. Like ca_file, it is read again on
    /// each reconnect. Setting it enables warnings on stderr; see ticketing_elector_open.
    pub secret_file: *const c_char,
    /// TLS: path of a PEM file with the client certificate chain. NULL: none. Like secret_file, it
    /// is read again on each reconnect, and enables warnings on stderr.
    pub cert_file: *const c_char,
    /// TLS: path of a PEM file with the private key of cert_file.
    pub key_file: *const c_char,
    /// Seconds that a close waits for running blocks and terms; see ticketing_broker_close. 0: 5 s.
    pub drain_timeout: f64,
    /// Nonzero makes a drain_timeout of 0 mean no wait. Use it for a computed timeout.
    pub has_drain_timeout: c_int,
    /// With from_env: a NULL-terminated array of "NAME=value" strings. NULL: the process's environment.
    pub environment: *const *const c_char,
    /// Nonzero to read the addresses, the secret, the TLS options, the expected domain and the client
    /// name from TICKETING_SERVERS and the other TICKETING_ variables; leave those fields unset. A
    /// missing, empty or misspelled variable is TICKETING_INVALID_INPUT. Enables warnings on stderr.
    pub from_env: c_int,
}

/// Acquire options. Initialize with TICKETING_HOLD_OPTIONS_INIT or TICKETING_ACQUIRE_OPTIONS_INIT; the
/// defaults below are the latter's. Durations are in seconds; wait and lease are rounded up to whole
/// seconds, and values are never clamped.
#[repr(C)]
#[derive(Default)]
pub struct AcquireOptions {
    /// sizeof(ticketing_acquire_options).
    pub size: usize,
    /// Maximum time in the queue, up to 24 h. 0: try once without queueing. Default: 30.
    pub wait: f64,
    /// Lease duration (TTL), 1 s to 250 s. The server releases the lock on expiry. Default: 60.
    pub lease: f64,
    /// Minimum lease remaining when the grant arrives. With less, the lock is released and the call
    /// returns TICKETING_INSUFFICIENT_LEASE. Default: 0, which accepts any unexpired lease.
    pub min_remaining: f64,
    /// Minimum hold from the grant, up to the server's --max-hold; a shorter lease is raised to it, up
    /// to 250 s. After an earlier release, the server frees the lock then, also if the process has
    /// exited. Default: 0.
    pub hold_at_least: f64,
    /// Maximum number of holders, including this one: 1 for an exclusive lock, up to 65,535 for a
    /// semaphore. If holders disagree, the smallest limit applies. Default: 0, for not set.
    pub limit: i64,
    /// Nonzero makes a limit of 0 invalid instead of not set. Use it for a computed limit.
    pub has_limit: c_int,
    /// Nonzero for a read lock, which excludes only exclusive holders. Not together with a limit.
    pub shared: c_int,
    /// Unrounded time from the call after which the client cancels the acquire, with TICKETING_TIMEOUT,
    /// or TICKETING_NOT_CONNECTED during an outage. wait still applies. Default: 0, for none.
    pub deadline: f64,
    /// Nonzero makes a deadline of 0 expire immediately. Use it for a computed deadline.
    pub has_deadline: c_int,
    /// Nonzero to verify an indeterminate acquire within the call, and to start a new one if it was
    /// not granted. TICKETING_INDETERMINATE then means that no leader responded in time.
    pub resolve: c_int,
    /// Nonzero for a hold, as set by TICKETING_HOLD_OPTIONS_INIT. It implies resolve, and enables
    /// warnings on stderr. A server without renewal yields TICKETING_UNSUPPORTED, unless keep is
    /// within the lease.
    ///
    /// The ticket's block starts when the program receives the ticket, so ticketing_ticket_enter
    /// would start a nested one. The lease is auto-renewed until ticketing_ticket_exit, also if the
    /// work hangs; keep sets a limit. Poll ticketing_should_stop during the work.
    ///
    /// ticketing_ticket_exit and ticketing_release return TICKETING_NOT_HELD, with a loss_reason, if
    /// the lock was lost; the work may have committed. Any other failed release is only a warning.
    /// ticketing_ticket_free also ends the block, but cannot report a loss.
    pub hold: c_int,
    /// Auto-renews the lease for at most this time, like ticketing_keep. Default: 0, for not set: a hold
    /// has no limit, and any other lease is not renewed.
    pub keep: f64,
    /// Nonzero makes a keep of 0 mean no renewal instead of not set. The lease of a hold is then its
    /// time limit.
    pub has_keep: c_int,
    /// Must be 0.
    pub reserved: c_int,
}

/// Campaign options. Initialize with TICKETING_CAMPAIGN_OPTIONS_INIT. Durations are in seconds.
#[repr(C)]
pub struct CampaignOptions {
    /// sizeof(ticketing_campaign_options).
    pub size: usize,
    /// Maximum time until the election is won, up to 24 h. Default: 0, for no limit.
    pub wait: f64,
    /// Nonzero makes a wait of 0 a single attempt.
    pub has_wait: c_int,
    /// The auto-renewed lease, 1 s to 250 s. A crashed leader is replaced when it expires. Default: 10.
    pub lease: f64,
    /// As in ticketing_acquire_options.
    pub deadline: f64,
    /// As in ticketing_acquire_options.
    pub has_deadline: c_int,
}

// SAFETY: `repr(C)`, the size is the first field, and every bit pattern is valid.
unsafe impl Extensible for BrokerOptions {}

// SAFETY: as above.
unsafe impl Extensible for AcquireOptions {
    const FIRST_SIZE: usize = std::mem::offset_of!(Self, keep);
}

// SAFETY: as above.
unsafe impl Extensible for CampaignOptions {}

/// Converts a field in which zero means "not set", unless its `has_` flag is set.
fn optional<T: Default + PartialEq>(value: T, flag: c_int) -> Option<T> {
    (flag != 0 || value != T::default()).then_some(value)
}

impl AcquireOptions {
    pub(crate) unsafe fn read(from: *const Self) -> Result<AcquireArgs, Failure> {
        if from.is_null() {
            return Ok(AcquireArgs::default());
        }
        let given = Structs::new(from, "options")?.read(0)?;
        if given.reserved != 0 {
            return Err(Failure::invalid("options->reserved must be 0"));
        }
        let mut args = AcquireArgs::new(given.wait, given.lease, given.min_remaining, given.hold_at_least);
        (args.shared, args.resolve) = (given.shared != 0, given.resolve != 0);
        args.hold = given.hold != 0;
        if args.hold {
            // It can wait a minute for a server.
            warnings::enable();
        }
        args.keep = optional(given.keep, given.has_keep);
        args.limit = optional(given.limit, given.has_limit);
        args.deadline = optional(given.deadline, given.has_deadline);
        Ok(args)
    }
}

impl CampaignOptions {
    pub(crate) unsafe fn read(from: *const Self) -> Result<CampaignArgs, Failure> {
        let mut args = CampaignArgs::default();
        if !from.is_null() {
            let given = Structs::new(from, "options")?.read(0)?;
            (args.wait, args.lease) = (optional(given.wait, given.has_wait), given.lease);
            args.deadline = optional(given.deadline, given.has_deadline);
        }
        Ok(args)
    }
}

impl BrokerOptions {
    pub(crate) unsafe fn read(from: *const Self) -> Result<Config, Failure> {
        let given = Structs::new(from, "options")?.read(0)?;
        if given.abi_version != TICKETING_ABI_VERSION {
            return Err(Failure::invalid(format!(
                "ABI version mismatch: the program uses {}, the library {TICKETING_ABI_VERSION}; \
                 recompile with this library's header",
                given.abi_version
            )));
        }
        if !given.reserved.is_null() || given.reserved_len != 0 {
            return Err(Failure::invalid(
                "options->reserved must be NULL and reserved_len 0; pass the client secret in secret and secret_len",
            ));
        }
        let bytes = |from: *const u8, len, name| array(from, len, MAX_BYTES, name).map(<[u8]>::to_vec);
        let text =
            |from: *const c_char, name| (!from.is_null()).then(|| string(from, None, 0, name)).transpose();

        let mut config = Config::default();
        for &address in array(given.addresses, given.address_count, MAX_ADDRESSES, "addresses")? {
            config.addresses.push(string(address, None, 0, "an address")?);
        }
        config.secret = bytes(given.secret, given.secret_len, "secret")?.into();
        config.secret_file = text(given.secret_file, "secret_file")?.map(Into::into);
        config.expect_domain =
            (given.has_expect_domain != 0).then(|| Domain(given.expect_domain).to_string());
        config.max_pending = Some(given.max_pending).filter(|&limit| limit != 0);
        config.only_configured = given.only_configured != 0;
        config.client_name = text(given.client_name, "client_name")?;
        config.drain_timeout = optional(given.drain_timeout, given.has_drain_timeout);

        let mut tls = TlsConfig::default();
        tls.ca_file = text(given.ca_file, "ca_file")?.map(Into::into);
        tls.ca_pem =
            (!given.ca_pem.is_null()).then(|| bytes(given.ca_pem, given.ca_pem_len, "ca_pem")).transpose()?;
        tls.server_name = text(given.server_name, "server_name")?;
        tls.cert_file = text(given.cert_file, "cert_file")?.map(Into::into);
        tls.key_file = text(given.key_file, "key_file")?.map(Into::into);
        tls.dangerously_accept_any_certificate = given.dangerously_accept_any_certificate != 0;
        // A caller that configures a certificate must not use plaintext by accident.
        let has_file = tls.ca_file.is_some() || tls.cert_file.is_some() || tls.key_file.is_some();
        let is_set = has_file || tls.ca_pem.is_some() || tls.server_name.is_some();
        if given.tls == 0 && (is_set || tls.dangerously_accept_any_certificate) {
            return Err(Failure::invalid("TLS options are set but tls is 0; set it to 1"));
        }
        config.tls = (given.tls != 0).then_some(tls);
        match given.from_env {
            0 if given.environment.is_null() => {}
            0 => return Err(Failure::invalid("environment is set but from_env is 0; set it to 1")),
            _ => config = given.merge(&config, Config::from_env(environment(given.environment))?)?,
        }
        let has_certificate = config.tls.as_ref().is_some_and(|tls| tls.cert_file.is_some());
        if given.from_env != 0 || config.secret_file.is_some() || has_certificate {
            warnings::enable();
        }
        Ok(config)
    }

    /// Adds the settings that have no variable. Any other would be ignored, which could disable TLS unnoticed.
    fn merge(&self, given: &Config, mut config: Config) -> Result<Config, Failure> {
        let settings = [
            (!given.addresses.is_empty(), "addresses"),
            (self.secret_len > 0 || given.secret_file.is_some(), "secret"),
            (given.tls.is_some(), "TLS options"),
            (given.expect_domain.is_some(), "expected domain"),
            (given.client_name.is_some(), "client name"),
        ];
        if let Some((_, name)) = settings.into_iter().find(|&(is_set, _)| is_set) {
            let message = format!(
                "a client that reads the environment takes its {name} only from TICKETING_ variables"
            );
            return Err(Failure::invalid(message));
        }
        (config.max_pending, config.drain_timeout) = (given.max_pending, given.drain_timeout);
        config.only_configured = given.only_configured;
        Ok(config)
    }
}
