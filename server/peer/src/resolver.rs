//! Name resolution that outlasts a slow or unreachable name server.
//!
//! A lookup can block for many seconds and cannot be cancelled. It therefore runs on a thread of its own,
//! outside any connection timeout, and not on the runtime's blocking pool, which the disk needs.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};
use std::{fmt, io, thread};

use tokio::net::{TcpStream, lookup_host};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::socket;

/// How long a result is used without starting another lookup.
const FRESH_FOR: Duration = Duration::from_millis(100);

/// How long after the start of a lookup a connection attempt still waits for it, if earlier addresses are known.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(50);

/// How long to wait for a name without known addresses. The system resolver normally fails sooner.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);

/// The head start of each address of a name, as in RFC 8305.
pub(crate) const STAGGER: Duration = Duration::from_millis(250);

/// Above this, unused names are evicted. Members can be replaced without limit, each under a new name.
const MAX_NAMES: usize = 64;

type Lookup = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

/// Caches the last addresses of each host name, with at most one lookup in flight for each. Clones share the cache.
#[derive(Clone)]
pub struct Resolver {
    lookup: Arc<Lookup>,
    hosts: Arc<Mutex<BTreeMap<String, Arc<Host>>>>,
}

struct Host {
    name: String,
    lookup: Arc<Lookup>,
    state: watch::Sender<HostState>,
    /// The origin of the host's latest inbound connection, without a port, while a connection from there is open.
    source: Mutex<Weak<SocketAddr>>,
}

#[derive(Default)]
struct HostState {
    /// The result of the last successful lookup, without ports.
    addresses: Vec<SocketAddr>,
    /// Set if the last lookup failed.
    error: Option<String>,
    /// When the lookup in flight started.
    started: Option<Instant>,
    /// When the last lookup completed.
    completed: Option<Instant>,
}

/// A `host:port` address, and the cached IP addresses of its host.
#[derive(Clone)]
pub struct Endpoint {
    address: Arc<str>,
    /// `None` for an IP address.
    name: Option<(Arc<Host>, u16)>,
}

impl Default for Resolver {
    /// Uses the system resolver.
    fn default() -> Self {
        Self::new(|host| Ok((host, 0).to_socket_addrs()?.collect()))
    }
}

impl Resolver {
    fn new(lookup: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static) -> Self {
        Self { lookup: Arc::new(lookup), hosts: Arc::default() }
    }

    /// The endpoint for `host:port`. The first one of a host starts a lookup.
    #[must_use]
    pub fn endpoint(&self, address: &str) -> Endpoint {
        let name = address.rsplit_once(':').filter(|_| address.parse::<SocketAddr>().is_err());
        let name = name.and_then(|(host, port)| Some((host, port.parse().ok()?)));
        Endpoint { address: address.into(), name: name.map(|(host, port)| (self.host(host), port)) }
    }

    fn host(&self, name: &str) -> Arc<Host> {
        let mut hosts = self.hosts.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(host) = hosts.get(name) {
            return Arc::clone(host);
        }
        if hosts.len() >= MAX_NAMES {
            hosts.retain(|_, host| Arc::strong_count(host) > 1);
        }
        let (lookup, state) = (Arc::clone(&self.lookup), watch::Sender::default());
        let host = Arc::new(Host { name: name.to_owned(), lookup, state, source: Mutex::default() });
        hosts.insert(name.to_owned(), Arc::clone(&host));
        drop(hosts);
        host.refresh();
        host
    }
}

impl Host {
    /// Starts a lookup, unless one is in flight or has just completed.
    fn refresh(self: &Arc<Self>) {
        let is_due = self.state.send_if_modified(|state| {
            let is_due =
                state.started.is_none() && state.completed.is_none_or(|at| at.elapsed() >= FRESH_FOR);
            if is_due {
                state.started = Some(Instant::now());
            }
            is_due
        });
        if is_due {
            let (host, builder) = (Arc::clone(self), thread::Builder::new().name("resolver".to_owned()));
            if let Err(error) = builder.spawn(move || host.complete((host.lookup)(&host.name))) {
                self.complete(Err(io::Error::other(format!("cannot start a thread: {error}"))));
            }
        }
    }

    fn complete(&self, result: io::Result<Vec<SocketAddr>>) {
        let is_stale = |state: &HostState| state.error.is_some() && !state.addresses.is_empty();
        let was_stale = is_stale(&self.state.borrow());
        let error = result.as_ref().err().map(ToString::to_string);
        self.state.send_modify(|state| {
            (state.started, state.completed) = (None, Some(Instant::now()));
            state.error.clone_from(&error);
            if let Ok(addresses) = result {
                state.addresses = addresses;
            }
        });
        if is_stale(&self.state.borrow()) != was_stale {
            match error {
                Some(error) => {
                    warn!(host = self.name, error, "DNS lookup failed; using the last known addresses");
                }
                None => info!(host = self.name, "DNS lookup succeeded again"),
            }
        }
    }

    async fn until(&self, condition: impl FnMut(&HostState) -> bool) {
        // The sender lives as long as `self`.
        let _ = self.state.subscribe().wait_for(condition).await;
    }
}

impl HostState {
    fn has_any(&self, addresses: &[SocketAddr]) -> bool {
        self.addresses.iter().any(|known| addresses.iter().any(|address| address.ip() == known.ip()))
    }
}

impl Endpoint {
    /// An endpoint without a cache. If `address` has a host name, [`Self::connect`] blocks on its lookup.
    #[must_use]
    pub fn uncached(address: &str) -> Self {
        Self { address: address.into(), name: None }
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.address
    }

    /// Records that the node at this endpoint has authenticated from `address`, until the result is dropped.
    pub(crate) fn connected_from(&self, mut address: SocketAddr) -> Option<Arc<SocketAddr>> {
        // A dual-stack listener reports IPv4 peers with mapped addresses.
        address.set_ip(address.ip().to_canonical());
        address.set_port(0);
        let mut latest = self.name.as_ref()?.0.source.lock().unwrap_or_else(PoisonError::into_inner);
        let shared = latest.upgrade().filter(|known| **known == address).unwrap_or_else(|| address.into());
        *latest = Arc::downgrade(&shared);
        Some(shared)
    }

    /// The same port at the address that the host has [connected from](Self::connected_from), if DNS lacks that address.
    pub(crate) fn source(&self) -> Option<Self> {
        let (host, port) = self.name.as_ref()?;
        let mut address = *host.source.lock().unwrap_or_else(PoisonError::into_inner).upgrade()?;
        address.set_port(*port);
        (!host.state.borrow().has_any(&[address])).then(|| Self::uncached(&address.to_string()))
    }

    /// Waits for up to 30 seconds until the first lookup of the host has succeeded or failed.
    pub(crate) async fn first_lookup(&self) {
        if let Some((host, _)) = &self.name {
            let _ = timeout(LOOKUP_TIMEOUT, host.until(|state| state.completed.is_some())).await;
        }
    }

    /// Looks the host up again. If its addresses are known, only a fast lookup is awaited.
    pub(crate) async fn refresh(&self) {
        let Some((host, _)) = &self.name else { return };
        host.refresh();
        let limit = {
            let state = host.state.borrow();
            let Some(started) = state.started else { return };
            if state.addresses.is_empty() {
                LOOKUP_TIMEOUT
            } else {
                REFRESH_TIMEOUT.saturating_sub(started.elapsed())
            }
        };
        let _ = timeout(limit, host.until(|state| state.started.is_none())).await;
    }

    /// Completes when the host has none of these addresses any more.
    pub(crate) async fn moved_from(&self, addresses: &[SocketAddr]) {
        match &self.name {
            Some((host, _)) => host.until(|state| !state.has_any(addresses)).await,
            None => std::future::pending().await,
        }
    }

    /// Connects to the last known addresses, and starts again if a lookup replaces them. It has no timeout.
    ///
    /// # Errors
    /// No address is known, or none accepts the connection.
    pub async fn connect(&self) -> io::Result<TcpStream> {
        let Some((host, port)) = &self.name else {
            let addresses = lookup_host(&*self.address).await?.collect::<Vec<_>>();
            return connect_to_any(&addresses).await;
        };
        host.refresh();
        loop {
            let mut addresses = host.state.borrow().addresses.clone();
            if addresses.is_empty() {
                let error = host.state.borrow().error.clone();
                let error = error.as_deref().unwrap_or("the DNS lookup has not completed");
                return Err(io::Error::other(format!("cannot resolve {}: {error}", host.name)));
            }
            for address in &mut addresses {
                address.set_port(*port);
            }
            tokio::select! {
                biased;
                () = self.moved_from(&addresses) => {}
                connected = connect_to_any(&addresses) => return connected,
            }
        }
    }
}

/// Starts the next attempt after a failure or a delay, so that an address that drops packets cannot use up the timeout.
async fn connect_to_any(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let (mut untried, mut attempts) = (addresses.iter(), JoinSet::new());
    let mut failure = io::ErrorKind::AddrNotAvailable.into();
    loop {
        if let Some(&address) = untried.next() {
            attempts.spawn(socket::connect(address));
        }
        tokio::select! {
            biased;
            attempt = attempts.join_next() => match attempt.transpose()? {
                Some(Ok(stream)) => return Ok(stream),
                Some(Err(error)) => failure = error,
                None => return Err(failure),
            },
            () = sleep(STAGGER), if untried.len() > 0 => {}
        }
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.address.fmt(f)
    }
}

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Resolver").finish_non_exhaustive()
    }
}
