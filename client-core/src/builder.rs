//! From settings to a running broker.

use std::sync::Arc;

use ticketing_protocol::handshake::Domain;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use crate::address::Address;
use crate::broker::{BrokerRef, Directory, Shared, keep};
use crate::client::TicketBroker;
use crate::client_name;
use crate::connection::Config;
use crate::environment::Environment;
use crate::error::{Cause, TicketError};
use crate::input::Invalid;
use crate::options::{Secret, TlsOptions};
use crate::quota::Quotas;
use crate::release::compensate;
use crate::tls::Tls;

/// How many acquires, and how many releases, may be pending at once.
const MAX_PENDING: usize = 16_384;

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
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing before build()"]
pub struct Builder {
    addresses: Vec<String>,
    secret: Secret,
    older_secret: Secret,
    tls: Option<TlsOptions>,
    domain: Option<Domain>,
    max_pending: usize,
    only_configured: bool,
    client_name: Option<String>,
    environment: Environment,
}

impl Default for Builder {
    fn default() -> Self {
        Self {
            addresses: Vec::new(),
            secret: Secret::default(),
            older_secret: Secret::default(),
            tls: None,
            domain: None,
            max_pending: MAX_PENDING,
            only_configured: false,
            client_name: None,
            environment: Environment::SYSTEM,
        }
    }
}

impl TicketBroker {
    /// Starts to build a broker.
    ///
    /// ```
    /// # tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
    /// let broker = ticketing::TicketBroker::builder()
    ///     .address("localhost:5225")
    ///     .secret("a secret of 16+ bytes")
    ///     .build()?;
    /// assert_eq!(broker.connections().len(), 2, "two, since there is a single address");
    /// # broker.close().await;
    /// # Ok::<(), ticketing::TicketError>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// A broker with defaults: no secret, no TLS. Returns at once and connects
    /// in the background; a server that is not there yet is found when it comes.
    ///
    /// # Errors
    /// As [`Builder::build`].
    pub fn connect<A: AsRef<str>>(addresses: impl IntoIterator<Item = A>) -> Result<Self, TicketError> {
        Self::builder().addresses(addresses).build()
    }
}

impl Builder {
    /// Adds the address of a server: `host:port`, an IPv6 address in
    /// brackets; without a port it is 5225. Names are resolved at each attempt.
    /// Several may stand in one text, as in a setting that a program passes on:
    /// `"locks-1:5225, locks-2:5225"`.
    pub fn address(mut self, address: impl AsRef<str>) -> Self {
        self.addresses.push(address.as_ref().to_owned());
        self
    }

    /// Adds the addresses of several servers, each as [`address`](Self::address)
    /// takes it: name all nodes of a cluster. One that was replaced on another
    /// machine since is found through the others.
    pub fn addresses<A: AsRef<str>>(mut self, addresses: impl IntoIterator<Item = A>) -> Self {
        self.addresses.extend(addresses.into_iter().map(|address| address.as_ref().to_owned()));
        self
    }

    /// The secret shared with the servers. Default: none. Of several lines, as a file may have them, the
    /// first counts.
    #[doc(alias = "token")]
    pub fn secret(mut self, secret: impl Into<Secret>) -> Self {
        self.secret = secret.into();
        self
    }

    /// The older name of [`secret`](Self::secret). A broker is built with one of the two.
    #[doc(hidden)]
    pub fn token(mut self, secret: impl Into<Secret>) -> Self {
        self.older_secret = secret.into();
        self
    }

    /// Speaks TLS. Default: plain TCP.
    pub fn tls(mut self, options: TlsOptions) -> Self {
        self.tls = Some(options);
        self
    }

    /// Talks only to servers of this fencing domain, so that tokens stay
    /// comparable. Default: any.
    pub fn expect_domain(mut self, domain: Domain) -> Self {
        self.domain = Some(domain);
        self
    }

    /// How many acquires, and how many releases, may be pending at once; more
    /// are refused with `ClientCapacity`. An acquire whose caller has gone counts until
    /// it is answered, and until its lock is given back if it was granted.
    /// Default: 16,384.
    pub fn max_pending(mut self, requests: usize) -> Self {
        self.max_pending = requests;
        self
    }

    /// Whether to dial only the addresses that were given. By default a server may name
    /// another one as the leader, which is dialled too: where it was named over an open
    /// session, and if it belongs to the same fencing domain (and shows a certificate for
    /// its name, with TLS). For networks in which clients must not go anywhere else.
    ///
    /// ```
    /// let builder = ticketing::TicketBroker::builder().address("locks.internal").only_configured(true);
    /// # let _ = builder;
    /// ```
    pub fn only_configured(mut self, only: bool) -> Self {
        self.only_configured = only;
        self
    }

    /// How this client calls itself to the operators of the servers, who see it beside the locks that it
    /// holds. The first 48 bytes count. Default: program and host, such as `payroll.py@db3`; empty: no name.
    ///
    /// ```
    /// let builder = ticketing::TicketBroker::builder().address("locks.internal").client_name("payroll 2");
    /// # let _ = builder;
    /// ```
    pub fn client_name(mut self, name: impl Into<String>) -> Self {
        self.client_name = Some(name.into());
        self
    }

    /// Takes time, chance and connections from a simulation.
    #[doc(hidden)]
    pub fn environment(mut self, environment: Environment) -> Self {
        self.environment = environment;
        self
    }

    /// Starts the broker's tasks on the current tokio runtime. Returns at once
    /// and connects in the background.
    ///
    /// # Errors
    /// `InvalidInput` for settings that make no sense, or outside a runtime;
    /// `Tls` for certificates or names that cannot be used.
    ///
    /// # Panics
    /// On a runtime without timers or without IO, with the words of tokio: it must be
    /// built with `enable_all`, as `#[tokio::main]` does.
    pub fn build(self) -> Result<TicketBroker, TicketError> {
        let mut addresses = Vec::new();
        for address in self.addresses.iter().flat_map(|text| Address::list(text)) {
            let address = address.map_err(Invalid::Address)?;
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        if self.max_pending == 0 {
            return Err(Invalid::MaxPending.into());
        }
        let secret = match (self.secret, self.older_secret) {
            (secret, older) if older.is_empty() => secret,
            (secret, older) if secret.is_empty() => older,
            _ => return Err(Invalid::TwoSecrets.into()),
        };
        match addresses.as_slice() {
            [] => return Err(Invalid::NoAddress.into()),
            // One lost socket must not stop the service.
            [only] => addresses.push(only.clone()),
            _ => {}
        }
        let hosts = addresses.iter().map(|address| &*address.host);
        let tls = self.tls.as_ref().map(|options| Tls::new(options, hosts)).transpose();
        let environment = self.environment;
        let config = Config {
            secret: secret.into_first_line(),
            tls: tls.map_err(Cause::BadTls)?,
            expected_domain: self.domain,
            client_name: self.client_name.unwrap_or_else(|| client_name::of_this_process().to_owned()),
            first_owner: (environment.random)(),
            environment,
        };
        let runtime = Handle::try_current().map_err(|_| Invalid::NoRuntime)?;
        if environment.connect.is_none() {
            demand_drivers();
        }
        let (compensations, jobs) = mpsc::unbounded_channel();
        let directory =
            Directory::new(addresses.iter().map(|address| Arc::clone(&address.text)), self.only_configured);
        let quotas = Quotas::new(self.max_pending, compensations, environment.now);
        let shared = Arc::new(Shared::new(runtime.clone(), config, directory, quotas));
        let releases = compensate(Arc::clone(&shared), jobs);
        runtime.spawn((environment.task)(Box::pin(keep(Arc::clone(&shared), addresses, releases))));
        Ok(TicketBroker(Arc::new(BrokerRef(shared))))
    }
}

/// Panics where the runtime lacks what every connection needs. A runtime does not tell
/// what it has; to find out here is better than in the first acquire.
fn demand_drivers() {
    drop(tokio::time::sleep(std::time::Duration::ZERO));
    #[cfg(unix)]
    drop(tokio::net::UnixStream::pair());
}
