//! Name resolution outside the timeout of a request, which a slow name server would use up.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::net::lookup_host;
use tokio::sync::SetOnce;
use tokio::time::{sleep, timeout};

/// The system resolver normally fails sooner.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);

/// Caches the addresses of each server for as long as it responds. Clones share the cache.
#[derive(Clone, Debug, Default)]
pub(crate) struct Resolver {
    addresses: Arc<Mutex<BTreeMap<String, Vec<SocketAddr>>>>,
    /// The `host:port` of the first server that responded.
    responded: Arc<SetOnce<String>>,
}

impl Resolver {
    /// The addresses of `host:port`. Once another server has responded, the lookup gets only `limit` more time, so
    /// that the name of a dead server does not delay the others.
    pub(crate) async fn resolve(&self, target: &str, limit: Duration) -> io::Result<Vec<SocketAddr>> {
        self.resolve_with(target, limit, async { Ok(lookup_host(target).await?.collect()) }).await
    }

    async fn resolve_with(
        &self,
        target: &str,
        limit: Duration,
        lookup: impl Future<Output = io::Result<Vec<SocketAddr>>>,
    ) -> io::Result<Vec<SocketAddr>> {
        if let Some(addresses) = self.cache().get(target) {
            return Ok(addresses.clone());
        }
        let overtaken = async {
            let is_other = self.responded.wait().await != target;
            sleep(if is_other { limit } else { LOOKUP_TIMEOUT }).await;
        };
        let addresses = tokio::select! {
            biased;
            addresses = lookup => addresses?,
            _ = timeout(LOOKUP_TIMEOUT, overtaken) => return Err(io::Error::other("the DNS lookup timed out")),
        };
        self.cache().insert(target.to_owned(), addresses.clone());
        Ok(addresses)
    }

    /// Records the outcome of a request. A server that has not responded may have a new address.
    pub(crate) fn record(&self, target: &str, has_responded: bool) {
        if has_responded {
            let _ = self.responded.set(target.to_owned());
        } else {
            self.cache().remove(target);
        }
    }

    fn cache(&self) -> MutexGuard<'_, BTreeMap<String, Vec<SocketAddr>>> {
        self.addresses.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_lookup_runs_once_and_a_hung_one_yields_to_a_responding_server() {
        let (resolver, start) = (Resolver::default(), Instant::now());
        let resolve = async |target, secs, port| {
            let lookup = async {
                sleep(Duration::from_secs(secs)).await;
                Ok(vec![SocketAddr::from(([127, 0, 0, 1], port))])
            };
            Some(resolver.resolve_with(target, Duration::from_secs(3), lookup).await.ok()?[0].port())
        };
        let slow = async {
            assert_eq!(resolve("slow:1", 12, 1).await, Some(1));
            resolver.record("slow:1", true);
            assert_eq!(resolve("slow:1", 12, 2).await, Some(1));
        };
        assert_eq!(tokio::join!(slow, resolve("dead:1", 999, 1)).1, None);
        assert_eq!(start.elapsed().as_secs(), 15);
        resolver.record("slow:1", false);
        assert_eq!(resolve("slow:1", 12, 2).await, Some(2));
    }
}
