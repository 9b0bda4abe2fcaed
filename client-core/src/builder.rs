//! Client configuration and startup.

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ticketing_protocol::handshake::Domain;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use crate::broker::{BrokerRef, Directory, Shared, flush_at_exit, run_tasks};
use crate::client::TicketBroker;
use crate::config::address::Address;
use crate::config::client_name;
use crate::config::credential_file::read_secret;
use crate::config::identity::{BadIdentity, Identity};
use crate::config::options::{Secret, TlsOptions};
use crate::config::tls::{BadTls, Tls};
use crate::config::variables::Variables;
use crate::connection::{Config, Credential, Sources};
use crate::lock::release::compensate;
use crate::operation::error::{Cause, TicketError};
use crate::operation::input::Invalid;
use crate::state::quota::Quotas;
use crate::system::background::BackgroundThread;
use crate::system::descriptors::check_free;
use crate::system::environment::{Environment, try_random};
use crate::types::message::Message;

/// Default limit on pending acquires and, separately, on pending releases.
const MAX_PENDING: usize = 16_384;

/// How long a close waits for running critical sections, by default.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Builds a [`TicketBroker`].
///
/// ```no_run
/// # fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use ticketing::{TicketBroker, TlsOptions};
///
/// let broker = TicketBroker::builder()
///     .addresses(["locks-1.internal:5225", "locks-2.internal:5225", "locks-3.internal:5225"])
///     .secret(std::env::var("TICKETING_CLIENT_SECRET")?)
///     .tls(TlsOptions::default().with_ca_file("/etc/ticketing/ca.pem"))
///     .build()?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default)]
#[must_use = "a builder does nothing before build()"]
pub struct Builder {
    addresses: Vec<String>,
    secret: Secret,
    secret_file: Option<PathBuf>,
    tls: Option<TlsOptions>,
    domain: Option<Domain>,
    max_pending: Option<usize>,
    only_configured: bool,
    client_name: Option<String>,
    drain_timeout: Option<Duration>,
    environment: Option<Environment>,
    is_threadless: bool,
}

impl TicketBroker {
    /// Returns a builder for a client.
    ///
    /// ```
    /// # tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
    /// let broker = ticketing::TicketBroker::builder()
    ///     .address("localhost:5225")
    ///     .secret("a secret of 16+ bytes")
    ///     .build()?;
    /// assert_eq!(broker.connections().len(), 2, "a single address gets two connections");
    /// # broker.close().await;
    /// # Ok::<(), ticketing::TicketError>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// Creates a client with default settings: no secret, no TLS.
    ///
    /// Returns immediately and connects in the background, retrying until a server is available.
    ///
    /// # Errors
    /// See [`Builder::build`].
    pub fn connect<A: AsRef<str>>(addresses: impl IntoIterator<Item = A>) -> Result<Self, TicketError> {
        Self::builder().addresses(addresses).build()
    }

    /// Creates a client from the `TICKETING_*` environment variables. Returns immediately and connects in the
    /// background.
    ///
    /// # Errors
    /// See [`Builder::from_env`] and [`Builder::build`].
    pub fn from_env() -> Result<Self, TicketError> {
        Builder::from_env()?.build()
    }
}

impl Builder {
    /// Returns a builder with the settings of these environment variables:
    ///
    /// | Variable | Setting |
    /// |---|---|
    /// | `TICKETING_SERVERS` | The addresses, separated by commas. Required. |
    /// | `TICKETING_CLIENT_SECRET_FILE`, or else `TICKETING_CLIENT_SECRET` | The client secret |
    /// | `TICKETING_TLS` | `1` enables TLS, as does each of the next four. |
    /// | `TICKETING_TLS_CA`, `TICKETING_TLS_NAME` | The CA file, and the name that the certificate must match |
    /// | `TICKETING_TLS_CLIENT_CERT`, `TICKETING_TLS_CLIENT_KEY` | The client certificate |
    /// | `TICKETING_EXPECT_DOMAIN` | The only fencing domain to accept |
    /// | `TICKETING_CLIENT_NAME` | The name that operators see. Empty for none. |
    ///
    /// # Errors
    /// `InvalidInput`: a variable is missing, empty, invalid or misspelled. The message names it.
    pub fn from_env() -> Result<Self, TicketError> {
        Self::from_variables(std::env::vars_os())
    }

    /// Like [`from_env`](Self::from_env), for the CLI, whose flags override variables. Not part of the stable API.
    #[doc(hidden)]
    pub fn from_variables(
        variables: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Result<Self, TicketError> {
        let Variables { servers, secret, secret_file, tls, domain, client_name } =
            Variables::parse(variables).map_err(|problem| Invalid::Named(problem.into()))?;
        Ok(Self {
            addresses: vec![servers],
            secret,
            secret_file,
            tls,
            domain,
            client_name,
            ..Self::default()
        })
    }

    /// Adds a server address as `host:port`.
    ///
    /// IPv6 addresses need brackets, and the default port is 5225. Host names are resolved on every
    /// connection attempt; if that is slow or fails, the previous result is used. A comma-separated list is
    /// also accepted: `"locks-1:5225, locks-2:5225"`.
    pub fn address(mut self, address: impl AsRef<str>) -> Self {
        self.addresses.push(address.as_ref().to_owned());
        self
    }

    /// Adds several server addresses, each in the format of [`address`](Self::address).
    ///
    /// List all nodes of a cluster. A node that later moves to another machine is discovered through the
    /// others.
    pub fn addresses<A: AsRef<str>>(mut self, addresses: impl IntoIterator<Item = A>) -> Self {
        self.addresses.extend(addresses.into_iter().map(|address| address.as_ref().to_owned()));
        self
    }

    /// Sets the client secret. If it has several lines, as a secret file may, the first is used. Default:
    /// none.
    #[doc(alias = "token")]
    pub fn secret(mut self, secret: impl Into<Secret>) -> Self {
        self.secret = secret.into();
        self
    }

    /// Reads the client secret from the first line of a file. It cannot be combined with
    /// [`secret`](Self::secret).
    ///
    /// [`build`](Self::build) reads the file, and fails if it is unreadable or empty. Like a CA file, it is read
    /// again on every reconnect, unless it is a pipe. If it is then unreadable or the server rejects it, the
    /// client logs a warning and uses the last secret that worked.
    pub fn secret_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.secret_file = Some(path.into());
        self
    }

    /// Enables TLS. Default: plain TCP.
    pub fn tls(mut self, options: TlsOptions) -> Self {
        self.tls = Some(options);
        self
    }

    /// Accepts only servers in this fencing domain, so that tokens stay comparable. Default: any domain.
    pub fn expect_domain(mut self, domain: Domain) -> Self {
        self.domain = Some(domain);
        self
    }

    /// Limits the number of pending acquires and, separately, of pending releases. Default: 16,384.
    ///
    /// Requests over the limit fail with `ClientCapacity`. A cancelled acquire counts until its response
    /// arrives and, if it was granted, until the lock is released.
    pub fn max_pending(mut self, requests: usize) -> Self {
        self.max_pending = Some(requests);
        self
    }

    /// Restricts the client to the configured addresses, for networks that forbid other connections.
    ///
    /// By default the client also connects to the leader and the members that a server advertises.
    /// Each must be in the same fencing domain and, with TLS, have a certificate valid for its name.
    ///
    /// ```
    /// let builder = ticketing::TicketBroker::builder().address("locks.internal").only_configured(true);
    /// # let _ = builder;
    /// ```
    pub fn only_configured(mut self, only: bool) -> Self {
        self.only_configured = only;
        self
    }

    /// Sets the client name that operators see next to the locks that it holds.
    ///
    /// Truncated to 48 bytes; an empty string means no name. Default: program, host and PID, such as
    /// `payroll.py@db3[4242]`.
    ///
    /// ```
    /// let builder = ticketing::TicketBroker::builder().address("locks.internal").client_name("payroll 2");
    /// # let _ = builder;
    /// ```
    pub fn client_name(mut self, name: impl Into<String>) -> Self {
        self.client_name = Some(name.into());
        self
    }

    /// Replaces the program in the default client name, for the CLI's jobs. Not part of the stable API.
    #[doc(hidden)]
    pub fn program_name(mut self, program: &str) -> Self {
        self.client_name.get_or_insert_with(|| client_name::name_for(program));
        self
    }

    /// Sets how long [`close`](TicketBroker::close) waits for running sections and terms. Default: 5 s.
    ///
    /// They get a stop request and stay auto-renewed. At the timeout they get a loss, and their leases expire.
    pub fn drain_timeout(mut self, timeout: Duration) -> Self {
        self.drain_timeout = Some(timeout);
        self
    }

    /// Uses the clock, randomness and transport of a simulation.
    #[doc(hidden)]
    pub fn environment(mut self, environment: Environment) -> Self {
        self.environment = Some(environment);
        self.threadless()
    }

    /// Runs all tasks on the current runtime, as a simulation requires, and adds no exit hook. Not part of the stable API.
    #[doc(hidden)]
    pub fn threadless(mut self) -> Self {
        self.is_threadless = true;
        self
    }

    /// Starts the client. Returns immediately and connects in the background.
    ///
    /// The current tokio runtime reads and writes the connections. Renewal, timers and reconnects run on a
    /// background thread. It takes over a connection if a renewal is overdue, or if the runtime does not poll it
    /// for up to a second. A blocked or idle runtime therefore delays requests, but keeps and releases its locks.
    ///
    /// # Errors
    /// - `InvalidInput`: a setting is invalid, or there is no current runtime.
    /// - `Tls`: a certificate, key or server name is invalid.
    /// - `ClientCapacity`: the process has no free thread or descriptor.
    ///
    /// # Panics
    /// Tokio panics if the runtime has timers or I/O disabled. Build it with `enable_all`, as
    /// `#[tokio::main]` does.
    pub fn build(self) -> Result<TicketBroker, TicketError> {
        let is_threadless = self.is_threadless;
        let settings = self.load(None)?;
        let current = Handle::try_current().map_err(|_| Invalid::NoRuntime)?;
        if settings.config.environment.connect.is_none() {
            assert_runtime_drivers();
        }
        if is_threadless {
            return Ok(settings.start(current, None));
        }
        let thread = BackgroundThread::of_caller().map_err(Cause::NoThread)?;
        let broker = settings.start(thread.runtime.clone(), Some((current, thread)));
        flush_at_exit(&broker.shared());
        Ok(broker)
    }

    /// Validates the settings and reads the files. A forked child passes the sources of its `parent`.
    pub(crate) fn load(self, parent: Option<&Sources>) -> Result<Settings, TicketError> {
        let mut addresses = Vec::new();
        for address in self.addresses.iter().flat_map(|text| Address::list(text)) {
            let address = address.map_err(Invalid::Address)?;
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        let max_pending = self.max_pending.unwrap_or(MAX_PENDING);
        if max_pending == 0 {
            return Err(Invalid::MaxPending.into());
        }
        match addresses.as_slice() {
            [] => return Err(Invalid::NoAddress.into()),
            // Open two connections, so that losing one does not interrupt service.
            [only] => addresses.push(only.clone()),
            _ => {}
        }
        let environment = self.environment.unwrap_or(Environment::SYSTEM);
        let sources = match parent {
            Some(parent) => parent.inherit(load_tls(self.tls, &addresses).ok()),
            // The system's certificate verifier does not report why it found no certificates.
            None => load_sources(self.secret, self.secret_file, self.tls, &addresses)
                .map_err(|cause| check_free(1).map_or_else(Cause::NoDescriptor, |()| cause))?,
        };
        // Clients that started at a fixed ID would take over each other's grants.
        let first_owner = self.environment.map_or_else(try_random, |given| Some((given.random)()));
        let config = Config {
            sources,
            expected_domain: self.domain,
            client_name: self.client_name.unwrap_or_else(client_name::default_name),
            drain_timeout: self.drain_timeout.unwrap_or(DRAIN_TIMEOUT),
            first_owner: first_owner.ok_or(Cause::NoRandomness)?,
            environment,
        };
        Ok(Settings { config, addresses, max_pending, only_configured: self.only_configured })
    }
}

/// Validated settings.
pub(crate) struct Settings {
    config: Config,
    addresses: Vec<Address>,
    max_pending: usize,
    only_configured: bool,
}

impl Settings {
    /// Starts the client's tasks on `runtime`. They lend the sessions to the `caller`'s runtime, if there is one.
    pub(crate) fn start(
        self,
        runtime: Handle,
        caller: Option<(Handle, Arc<BackgroundThread>)>,
    ) -> TicketBroker {
        let Self { config, addresses, max_pending, only_configured } = self;
        let (compensations, jobs) = mpsc::unbounded_channel();
        let directory =
            Directory::new(addresses.iter().map(|address| Arc::clone(&address.text)), only_configured);
        let quotas = Quotas::new(max_pending, compensations, config.environment.now);
        let shared = Arc::new(Shared::new(runtime, caller, config, directory, quotas));
        let releases = compensate(Arc::clone(&shared), jobs);
        shared.spawn(run_tasks(Arc::clone(&shared), addresses, releases));
        TicketBroker(Arc::new(BrokerRef(shared)))
    }
}

fn load_sources(
    secret: Secret,
    secret_file: Option<PathBuf>,
    tls: Option<TlsOptions>,
    addresses: &[Address],
) -> Result<Sources, Cause> {
    Ok(Sources::new(
        load_secret(secret, secret_file).map_err(Cause::Invalid)?,
        load_identity(tls.as_ref()).map_err(BadTls::Identity).map_err(Cause::BadTls)?,
        load_tls(tls, addresses).map_err(Cause::BadTls)?,
    ))
}

fn load_secret(secret: Secret, file: Option<PathBuf>) -> Result<Arc<Credential<Vec<u8>>>, Invalid> {
    match file.map(absolute) {
        None => secret
            .into_first_line()
            .map(Credential::fixed)
            .map_err(|error| Invalid::Named(Message::new("invalid `secret`: ").text(error))),
        Some(_) if !secret.is_empty() => {
            Err(Invalid::named("both `secret` and `secret_file` are set: set only one"))
        }
        Some(path) => Credential::load(vec![path.clone()], move || {
            read_secret(&path).map_err(|error| {
                Invalid::Named(
                    Message::new("cannot read `secret_file` ")
                        .text(ticketing_inputs::quote_path(&path))
                        .text(": ")
                        .text(error),
                )
            })
        }),
    }
}

fn load_tls(
    options: Option<TlsOptions>,
    addresses: &[Address],
) -> Result<Arc<Credential<Option<Tls>>>, BadTls> {
    let Some(mut options) = options else { return Ok(Credential::fixed(None)) };
    options.ca_file = options.ca_file.map(absolute);
    let addresses = addresses.to_vec();
    Credential::load(Vec::from_iter(options.ca_file.clone()), move || {
        Tls::new(&options, addresses.iter().map(|address| &*address.host)).map(Some)
    })
}

fn load_identity(options: Option<&TlsOptions>) -> Result<Arc<Credential<Option<Identity>>>, BadIdentity> {
    match options.map(|tls| [&tls.cert_file, &tls.key_file].map(|path| path.clone().map(absolute))) {
        None | Some([None, None]) => Ok(Credential::fixed(None)),
        Some([Some(cert), Some(key)]) => {
            Credential::load(vec![cert.clone(), key.clone()], move || Identity::read(&cert, &key).map(Some))
        }
        Some(_) => Err(BadIdentity::Incomplete),
    }
}

/// The working directory may change before a reload. Symbolic links stay, because rotation replaces them.
fn absolute(path: PathBuf) -> PathBuf {
    std::path::absolute(&path).ok().filter(|path| path.exists()).unwrap_or(path)
}

/// Panics if the runtime lacks the time or I/O driver. Tokio has no way to query them, and failing here is
/// better than failing in the first acquire.
fn assert_runtime_drivers() {
    drop(tokio::time::sleep(Duration::ZERO));
    #[cfg(unix)]
    drop(tokio::net::UnixStream::pair());
}
