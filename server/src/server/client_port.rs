//! Tells the other members what clients find at this node's client port.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use ticketing_cluster::{ClientPort, Cluster, PortCertificate};
use ticketing_peer::{Endpoint, Resolver};
use tokio::time::{sleep, timeout};

use crate::counters::Counters;
use crate::shared::Shared;

/// Interval between announcements.
const INTERVAL: Duration = Duration::from_secs(1);

/// Timeout of a probe, and the pause before the next one.
const PROBE_TIME: Duration = Duration::from_secs(3);

/// A client that exits also abandons its handshakes, but one that rejects the certificate retries.
const MIN_ABANDONED: u64 = 3;

/// Tracks whether clients reject the certificate. The server does not know their CAs, so only their handshakes show that.
#[derive(Default)]
struct Distrust {
    issuers: u32,
    authenticated: u64,
    /// The number of abandoned handshakes when either of them last changed.
    baseline: u64,
    /// Whether a client has authenticated since the issuers last changed.
    was_accepted: bool,
    /// The result of the last update.
    is_distrusted: bool,
    /// Whether clients have authenticated both before and after a period of distrust. A health check or a misconfigured
    /// client then causes the abandoned handshakes, and would move the leadership whenever the node is idle.
    is_refuted: bool,
}

impl Distrust {
    fn update(&mut self, issuers: u32, sessions: u64, counters: &Counters) -> bool {
        let (authenticated, abandoned) = (counters.authenticated.get(), counters.tls_abandoned.get());
        if issuers != self.issuers {
            *self = Self { issuers, authenticated, baseline: abandoned, ..Self::default() };
        } else if authenticated != self.authenticated {
            self.is_refuted |= self.was_accepted && self.is_distrusted;
            (self.authenticated, self.baseline, self.was_accepted) = (authenticated, abandoned, true);
        }
        // Clients also abandon the handshakes of an overloaded node, whose sessions then vouch for the certificate.
        let is_trusted = self.is_refuted || self.was_accepted && sessions > 0;
        self.is_distrusted = abandoned >= self.baseline + MIN_ABANDONED && !is_trusted;
        self.is_distrusted
    }
}

/// Runs until it is dropped. `bound` is the address of the client listener.
pub(super) async fn announce(shared: Arc<Shared>, cluster: Cluster, bound: SocketAddr) {
    let probed = Mutex::new(None);
    let result = || probed.lock().unwrap_or_else(PoisonError::into_inner);
    let probe = async {
        let Some(advertised) = &shared.advertise else { return };
        if !is_bound_at(bound, advertised) {
            let endpoint = Resolver::default().endpoint(advertised);
            while timeout(PROBE_TIME, dial_self(&shared, &endpoint)).await != Ok(true) {
                *result() = Some(false);
                sleep(PROBE_TIME).await;
            }
        }
        *result() = Some(true);
    };
    let announce = async {
        let mut distrust = Distrust::default();
        loop {
            let current = shared.credentials.current();
            let flags = [("--tls-cert", current.tls.is_some()), ("--tenants-file", current.policy.is_some())];
            let flags = flags.into_iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag.to_owned());
            let sessions = shared.addresses.sessions() as u64;
            // Behind NAT, clients can reach an address that the node itself cannot.
            let has_remote_clients = sessions > 0 && !bound.ip().is_loopback();
            let is_reachable = result().filter(|is_reachable| *is_reachable || !has_remote_clients);
            let certificate =
                shared.advertise.as_ref().and_then(|it| shared.credentials.active().port_certificate(it));
            let certificate = certificate.map(|it| PortCertificate {
                is_distrusted: distrust.update(it.issuers, sessions, &shared.counters),
                ..it
            });
            let flags = flags.collect();
            cluster.announce_client_port(ClientPort { flags, is_reachable, certificate, sessions });
            sleep(INTERVAL).await;
        }
    };
    tokio::join!(probe, announce);
}

/// Whether the listener evidently covers the advertised address, so that no probe is needed.
fn is_bound_at(bound: SocketAddr, advertised: &str) -> bool {
    let is_any = bound.ip().is_unspecified();
    match advertised.parse::<SocketAddr>() {
        Ok(address) => {
            address == bound
                || is_any && (address.port(), address.is_ipv4()) == (bound.port(), bound.is_ipv4())
        }
        Err(_) => is_any && advertised.ends_with(&format!(":{}", bound.port())),
    }
}

/// Returns `false` if the connection fails, and never completes if another process has accepted it.
async fn dial_self(shared: &Shared, advertised: &Endpoint) -> bool {
    let before = shared.counters.accepted.get();
    let Ok(_connection) = advertised.connect().await else { return false };
    while shared.counters.accepted.get() == before {
        sleep(Duration::from_millis(20)).await;
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distrust_lasts_until_the_certificate_changes_or_a_client_accepts_it() {
        let (mut distrust, counters) = (Distrust::default(), Counters::default());
        let steps = [
            (1, 0, 0, 0, false),
            (1, 2, 0, 0, false),
            (1, 1, 0, 0, true),
            (1, 0, 0, 0, true),
            (1, 9, 1, 1, false),
            (1, 3, 0, 1, false),
            // The clients have removed the CA.
            (1, 0, 0, 0, true),
            // Sessions outlast a reload.
            (2, 3, 1, 1, false),
            (2, 3, 0, 1, true),
        ];
        for (step, (issuers, abandoned, authenticated, sessions, expected)) in steps.into_iter().enumerate() {
            counters.tls_abandoned.add(abandoned);
            counters.authenticated.add(authenticated);
            assert_eq!(distrust.update(issuers, sessions, &counters), expected, "{step}");
        }
    }

    /// Each period of distrust can cause a leadership transfer.
    #[test]
    fn a_client_with_a_wrong_ca_cannot_keep_discrediting_a_certificate_that_others_accept() {
        let (mut distrust, counters) = (Distrust::default(), Counters::default());
        for issuers in [1, 2] {
            distrust.update(issuers, 0, &counters);
            let periods = (0..10).filter(|_| {
                counters.authenticated.add(1);
                assert!(!distrust.update(issuers, 0, &counters));
                counters.tls_abandoned.add(MIN_ABANDONED);
                distrust.update(issuers, 0, &counters)
            });
            assert_eq!(periods.count(), 1, "{issuers}");
        }
    }

    #[test]
    fn only_a_differing_address_is_probed() {
        for (bound, advertised, expected) in [
            ("10.0.0.1:5225", "10.0.0.1:5225", true),
            ("0.0.0.0:5225", "10.0.0.1:5225", true),
            ("0.0.0.0:5225", "node-a:5225", true),
            ("0.0.0.0:5225", "node-a:15225", false),
            ("0.0.0.0:5225", "[fd00::1]:5225", false),
            ("127.0.0.1:5225", "10.0.0.1:5225", false),
            ("127.0.0.1:5225", "node-a:5225", false),
        ] {
            assert_eq!(is_bound_at(bound.parse().unwrap(), advertised), expected, "{bound} {advertised}");
        }
    }
}
