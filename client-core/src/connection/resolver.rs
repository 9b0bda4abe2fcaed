//! Name resolution that outlasts a slow name server, and a shortage of threads or descriptors.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::SetOnce;
use tokio::time::timeout;

use crate::config::address::Address;
use crate::system::background::spawn;
use crate::system::fork::{ForkSafeMutex, delaying_fork};

/// How long an attempt waits for a lookup if earlier addresses are known, and lookups have been fast.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(250);

/// How long an attempt waits for a name without known addresses. The system resolver normally fails sooner.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);

/// Members can be replaced without limit, each under a new name.
const MAX_NAMES: usize = 256;

type Lookup = SetOnce<io::Result<Vec<SocketAddr>>>;

/// Resolves a client's host names, with at most one thread for each.
#[derive(Clone, Debug, Default)]
pub(crate) struct Resolver(Arc<ForkSafeMutex<BTreeMap<Arc<str>, Name>>>);

#[derive(Debug, Default)]
struct Name {
    /// The result of the last successful lookup.
    known: Vec<SocketAddr>,
    pending: Option<Arc<Lookup>>,
    /// The pending lookup, or else the last one, has exceeded [`REFRESH_TIMEOUT`].
    is_slow: bool,
}

/// The addresses to try.
pub(super) struct Resolved {
    pub(super) addresses: Vec<SocketAddr>,
    /// Set if the lookup failed, so that any addresses may be outdated.
    pub(super) error: Option<io::Error>,
    /// The lookup that was too slow to wait for.
    pending: Option<Arc<Lookup>>,
}

impl Resolved {
    /// Completes with the new addresses if the pending lookup replaces all of these.
    pub(super) async fn moved(&self) -> Vec<SocketAddr> {
        if let Some(lookup) = &self.pending
            && let Ok(new) = lookup.wait().await
            && !new.iter().any(|address| self.addresses.contains(address))
        {
            return new.clone();
        }
        std::future::pending().await
    }
}

impl Resolver {
    /// A resolver for a forked child, which knows the same addresses.
    pub(super) fn inherit(&self) -> Self {
        let known = |(text, name): (&Arc<str>, &Name)| {
            (Arc::clone(text), Name { known: name.known.clone(), ..Name::default() })
        };
        Self(Arc::new(ForkSafeMutex::new(self.0.with(|names| names.iter().map(known).collect()))))
    }

    pub(super) async fn resolve(&self, address: &Address) -> Resolved {
        if let Ok(ip) = address.host.parse::<IpAddr>() {
            return Resolved { addresses: vec![(ip, address.port).into()], error: None, pending: None };
        }
        let (host, port) = (address.host.clone(), address.port);
        self.resolve_with(&address.text, move || Ok((&*host, port).to_socket_addrs()?.collect())).await
    }

    async fn resolve_with(
        &self,
        text: &Arc<str>,
        call: impl FnOnce() -> io::Result<Vec<SocketAddr>> + Send + 'static,
    ) -> Resolved {
        let (known, lookup, is_new, is_slow) = self.0.with(|names| {
            if names.len() >= MAX_NAMES && !names.contains_key(text) {
                names.retain(|_, name| name.pending.is_some());
            }
            let name = names.entry(Arc::clone(text)).or_default();
            let is_new = name.pending.is_none();
            (name.known.clone(), Arc::clone(name.pending.get_or_insert_default()), is_new, name.is_slow)
        });
        if is_new {
            let (this, name, started) = (self.clone(), Arc::clone(text), Instant::now());
            if let Err(error) = spawn(move || this.complete(&name, started, delaying_fork(call))) {
                self.complete(
                    text,
                    started,
                    Err(io::Error::new(error.kind(), format!("cannot start a thread: {error}"))),
                );
            }
        }
        let result = if known.is_empty() {
            timeout(LOOKUP_TIMEOUT, lookup.wait()).await.ok()
        } else if is_slow {
            lookup.get()
        } else {
            timeout(REFRESH_TIMEOUT, lookup.wait()).await.ok()
        };
        match result {
            Some(Ok(addresses)) => Resolved { addresses: addresses.clone(), error: None, pending: None },
            Some(Err(error)) => {
                let error = Some(io::Error::new(error.kind(), error.to_string()));
                Resolved { addresses: known, error, pending: None }
            }
            None => {
                self.0.with(|names| names.get_mut(text).map(|name| name.is_slow |= name.pending.is_some()));
                let error = known.is_empty().then(|| io::ErrorKind::TimedOut.into());
                Resolved { addresses: known, error, pending: Some(lookup) }
            }
        }
    }

    fn complete(&self, text: &str, started: Instant, result: io::Result<Vec<SocketAddr>>) {
        let lookup = self.0.with(|names| {
            let name = names.get_mut(text)?;
            if let Ok(addresses) = &result {
                name.known.clone_from(addresses);
            }
            name.is_slow = started.elapsed() > REFRESH_TIMEOUT;
            name.pending.take()
        });
        if let Some(lookup) = lookup {
            let _ = lookup.set(result);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use futures_util::FutureExt as _;

    use super::*;

    fn ports(resolved: &Resolved) -> Vec<u16> {
        resolved.addresses.iter().map(SocketAddr::port).collect()
    }

    #[tokio::test]
    async fn known_addresses_outlast_a_failed_or_hung_lookup() {
        let (resolver, name) = (Resolver::default(), Arc::from("locks:1"));
        let at = |port| vec![SocketAddr::from(([127, 0, 0, 1], port))];
        let fail = || Err(io::Error::other("no name server"));
        assert_eq!(ports(&resolver.resolve_with(&name, fail).await), [0; 0]);
        assert_eq!(ports(&resolver.resolve_with(&name, move || Ok(at(1))).await), [1]);
        assert_eq!(ports(&resolver.resolve_with(&name, fail).await), [1]);
        assert_eq!(ports(&resolver.inherit().resolve_with(&name, fail).await), [1]);

        let resolver = resolver.inherit();
        let (resume, resumed) = mpsc::channel();
        let hang = move || resumed.recv().map(at).map_err(io::Error::other);
        assert_eq!(ports(&resolver.resolve_with(&name, hang).await), [1]);
        let stale = resolver.resolve_with(&name, move || Ok(at(3))).now_or_never().expect("no second wait");
        assert_eq!(ports(&stale), [1], "one lookup at a time");
        resume.send(2).unwrap();
        assert_eq!(stale.moved().await, at(2));
        while ports(&resolver.resolve_with(&name, fail).await) != [2] {}
    }
}
