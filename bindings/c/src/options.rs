//! Client and acquire options.

#![allow(unsafe_code, reason = "pointers in structs of the caller are followed here")]

use std::ffi::{c_char, c_int, c_uint};
use std::mem::offset_of;
use std::slice;

use ticketing::{Builder, Domain, TicketBroker, TlsOptions};

use crate::failure::Failure;
use crate::raw::{bytes, seconds, text};
use crate::sized::{self, Growing};

/// The ABI version. It changes when programs must be recompiled.
pub const TICKETING_ABI_VERSION: c_uint = 1;

/// A sanity limit on the number of server addresses.
const MAX_ADDRESSES: usize = 1024;

/// Client options. Initialize with TICKETING_BROKER_OPTIONS_INIT.
#[repr(C)]
#[derive(Clone, Copy)]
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
    /// Legacy alias of secret. Set only one of the two.
    pub token: *const u8,
    /// Legacy alias of secret_len.
    pub token_len: usize,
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
    /// Name that operators see on this client's locks, truncated to 48 bytes. NULL: program and
    /// host, such as "payroll@db3". Empty: no name.
    pub client_name: *const c_char,
    /// The client secret shared with the servers. NULL: none.
    pub secret: *const u8,
    /// Length of secret in bytes.
    pub secret_len: usize,
}

/// Acquire options. Initialize with TICKETING_ACQUIRE_OPTIONS_INIT. Durations are in seconds;
/// fractions are rounded up to whole seconds, and values are never clamped.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct AcquireOptions {
    /// sizeof(ticketing_acquire_options).
    pub size: usize,
    /// Maximum time in the queue, up to 255 s. 0: try once without queueing. Default: 30.
    pub wait: f64,
    /// Lease duration (TTL), 1 s to 250 s. The server releases the lock on expiry. Default: 60.
    pub lease: f64,
    /// Minimum lease remaining when the grant arrives. With less, the lock is released and the call
    /// returns TICKETING_INSUFFICIENT_LEASE. Default: 0, which accepts any unexpired lease.
    pub min_remaining: f64,
}

// SAFETY: `repr(C)`, the size is the first field, and every bit pattern is valid.
unsafe impl Growing for BrokerOptions {
    // The first version of the struct ended before this field.
    const FIRST_SIZE: usize = offset_of!(Self, only_configured);

    fn size(&mut self) -> &mut usize {
        &mut self.size
    }
}

// SAFETY: as above.
unsafe impl Growing for AcquireOptions {
    fn size(&mut self) -> &mut usize {
        &mut self.size
    }
}

impl AcquireOptions {
    /// # Safety
    /// The pointer is NULL, for the defaults, or meets the requirements of [`sized::read`].
    pub(crate) unsafe fn read(from: *const Self) -> Result<ticketing::AcquireOptions, Failure> {
        if from.is_null() {
            return Ok(ticketing::AcquireOptions::default());
        }
        // SAFETY: guaranteed by the caller.
        let given = unsafe { sized::read(from, "options") }?;
        Ok(ticketing::AcquireOptions {
            wait: seconds(given.wait, "wait")?,
            lease: seconds(given.lease, "lease")?,
            min_remaining: Some(seconds(given.min_remaining, "min_remaining")?),
        })
    }
}

impl BrokerOptions {
    /// # Safety
    /// The pointer meets the requirements of [`sized::read`], and its pointer fields are valid.
    pub(crate) unsafe fn read(from: *const Self) -> Result<Builder, Failure> {
        // SAFETY: guaranteed by the caller.
        let given = unsafe { sized::read(from, "options") }?;
        if given.abi_version != TICKETING_ABI_VERSION {
            return Err(Failure::invalid(format!(
                "ABI version mismatch: the program uses {}, the library {TICKETING_ABI_VERSION}; \
                 recompile with this library's header",
                given.abi_version
            )));
        }
        let mut builder = TicketBroker::builder();
        // SAFETY: guaranteed by the caller.
        for address in unsafe { given.addresses() }? {
            // SAFETY: guaranteed by the caller.
            let address = unsafe { text(*address, "an address") }?;
            builder = builder.address(address.ok_or_else(|| Failure::null("an address"))?);
        }
        // SAFETY: guaranteed by the caller.
        let secret = unsafe { bytes(given.secret, given.secret_len, "secret") }?;
        // SAFETY: guaranteed by the caller.
        let older = unsafe { bytes(given.token, given.token_len, "token") }?;
        builder = builder.secret(secret.to_vec()).token(older.to_vec());
        // SAFETY: guaranteed by the caller.
        if let Some(tls) = unsafe { given.tls() }? {
            builder = builder.tls(tls);
        }
        if given.has_expect_domain != 0 {
            builder = builder.expect_domain(Domain(given.expect_domain));
        }
        if given.max_pending != 0 {
            builder = builder.max_pending(given.max_pending);
        }
        // SAFETY: guaranteed by the caller.
        if let Some(name) = unsafe { text(given.client_name, "client_name") }? {
            builder = builder.client_name(name);
        }
        Ok(builder.only_configured(given.only_configured != 0))
    }

    /// # Safety
    /// `addresses` is NULL or points to `address_count` pointers.
    unsafe fn addresses<'a>(&self) -> Result<&'a [*const c_char], Failure> {
        match (self.addresses.is_null(), self.address_count) {
            // The core reports the error for an empty address list.
            (_, 0) => Ok(&[]),
            (true, _) => Err(Failure::null("addresses")),
            (false, count) if count > MAX_ADDRESSES => {
                Err(Failure::invalid(format!("too many addresses: {count}, maximum {MAX_ADDRESSES}")))
            }
            // SAFETY: guaranteed by the caller.
            (false, count) => Ok(unsafe { slice::from_raw_parts(self.addresses, count) }),
        }
    }

    /// # Safety
    /// The pointer fields are valid as documented.
    unsafe fn tls(&self) -> Result<Option<TlsOptions>, Failure> {
        let mut options = TlsOptions::default();
        // SAFETY: guaranteed by the caller.
        let (ca_file, server_name) =
            unsafe { (text(self.ca_file, "ca_file")?, text(self.server_name, "server_name")?) };
        options.ca_file = ca_file.map(Into::into);
        options.server_name = server_name.map(str::to_owned);
        if !self.ca_pem.is_null() {
            // SAFETY: guaranteed by the caller.
            options.ca_pem = Some(unsafe { bytes(self.ca_pem, self.ca_pem_len, "ca_pem") }?.to_vec());
        }
        let any = self.dangerously_accept_any_certificate != 0;
        if self.tls == 0 {
            // A caller that configures a certificate must not use plaintext by accident.
            let set = ca_file.is_some() || server_name.is_some() || options.ca_pem.is_some() || any;
            return if set {
                Err(Failure::invalid("TLS options are set but tls is 0; set it to 1"))
            } else {
                Ok(None)
            };
        }
        Ok(Some(if any { options.dangerously_accept_any_certificate() } else { options }))
    }
}
