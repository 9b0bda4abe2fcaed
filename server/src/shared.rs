//! State shared by the client connections and the admin API.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use ticketing_cluster::Voters;
use ticketing_engine::ConnId;
use ticketing_protocol::Extensions;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};

use crate::client::addresses::ClientAddresses;
use crate::client::key_exchange::KeyExchangePool;
use crate::client::mailbox::Message;
use crate::client::overflow::Overflow;
use crate::client::rejection_log::{RejectionKind, RejectionLog};
use crate::client::revocations::Revocations;
use crate::clock::Clock;
use crate::config::{ServerLimits, ValidSettings};
use crate::counters::Counters;
use crate::credentials::Credentials;
use crate::handover::{Handover, Senders};
use crate::history::History;
use crate::phase::Phase;
use crate::status::Status;

/// A stop of the server waits, for a limited time, until these channels close: one for an asynchronous wait, and
/// one for a blocking wait.
pub(crate) type StopGuard = (oneshot::Sender<()>, std::sync::mpsc::Sender<()>);

/// State shared by the client connections and the admin API.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) clock: Clock,
    pub(crate) limits: ServerLimits,
    pub(crate) counters: Arc<Counters>,
    pub(crate) credentials: Credentials,
    pub(crate) phase: watch::Sender<Phase>,
    /// The status announced to clients. It changes only in a cluster.
    pub(crate) status: watch::Sender<Status>,
    /// The address to advertise to clients; `None` uses the local address of each connection.
    pub(crate) advertise: Option<String>,
    pub(crate) driver: mpsc::Sender<Message>,
    pub(crate) last_conn: AtomicU64,
    pub(crate) addresses: Arc<ClientAddresses>,
    pub(crate) overflow: Arc<Overflow>,
    pub(crate) history: History,
    pub(crate) rejection_log: RejectionLog,
    /// The protocol extensions that clients may request.
    pub(crate) offered: Extensions,
    /// Announced to clients, which warn of an auto-renewal that would outlast it.
    pub(crate) max_hold_secs: u32,
    /// A random ID that distinguishes this standalone server process from all others.
    pub(crate) run: Option<u32>,
    pub(crate) senders: Senders,
    pub(crate) revocations: Revocations,
    /// Set only with TLS.
    pub(crate) key_exchanges: OnceLock<KeyExchangePool>,
    /// Set only in a cluster.
    pub(crate) voters: OnceLock<watch::Receiver<Option<Voters>>>,
    /// The threads of the history and of the event log own this state, and must not write after the server has stopped.
    pub(crate) _stop_guard: Option<Arc<StopGuard>>,
}

/// The protocol extensions that the settings allow.
const fn offered(config: &ValidSettings) -> Extensions {
    let places = if config.place_grace_secs > 0 { Extensions::PLACES } else { Extensions::NONE };
    // Elections and adoptions require renewals, and include them.
    let elections = if config.max_hold_secs > 0 {
        Extensions::ELECTIONS.union(Extensions::ADOPTIONS)
    } else {
        Extensions::NONE
    };
    let members = if config.cluster.is_some() { Extensions::MEMBERS } else { Extensions::NONE };
    let always = Extensions::SHARES.union(Extensions::REVOCATIONS).union(Extensions::DEFERRALS);
    always.union(Extensions::CHAINS).union(Extensions::HOLDERS).union(places).union(elections).union(members)
}

impl Shared {
    /// Returns the initial state and the driver's inbox.
    pub(crate) fn new(
        config: &ValidSettings,
        credentials: Credentials,
        clock: Clock,
        status: Status,
        run: Option<u32>,
    ) -> (Self, mpsc::Receiver<Message>) {
        // A connection has at most three messages in flight: a batch, its close and its undelivered grants.
        let messages = (config.limits.connections as usize).saturating_mul(3).saturating_add(2);
        let (driver, inbox) = mpsc::channel(messages.min(Semaphore::MAX_PERMITS));
        if let Some(policy) = credentials.current().policy {
            // The channel is empty, so the quotas precede every request.
            let _ = driver.try_send(Message::Quotas(Arc::clone(&policy.quotas)));
        }
        let shared = Self {
            clock,
            limits: config.limits,
            counters: Arc::default(),
            credentials,
            phase: watch::Sender::new(Phase::Serving),
            status: watch::Sender::new(status),
            advertise: config.advertise.clone(),
            driver,
            last_conn: AtomicU64::new(0),
            addresses: Arc::new(ClientAddresses::new(clock)),
            overflow: Arc::default(),
            history: History::new(config),
            rejection_log: RejectionLog::default(),
            offered: offered(config),
            max_hold_secs: config.max_hold_secs,
            run,
            senders: Senders::default(),
            revocations: Revocations::default(),
            key_exchanges: OnceLock::new(),
            voters: OnceLock::new(),
            _stop_guard: None,
        };
        (shared, inbox)
    }

    /// The driver's part of leadership transfers.
    pub(crate) fn handover(&self) -> Handover {
        Handover::new(self.senders.clone())
    }

    /// Notifies the clients that the forced release of this token has committed. `holder` names its credential.
    pub(crate) fn announce_revocation(&self, token: u64, key: &[u8], holder: Option<&str>) {
        match self.credentials.current().policy {
            Some(policy) => policy.add_revocation(token, key, holder),
            None => self.revocations.add(token),
        }
        // Every session already waits for the status, so no second waker per connection is needed.
        self.status.send_modify(|_| {});
    }

    /// Whether connections use the capacity that is reserved for handshakes, even without the overflow.
    pub(crate) fn is_short_of_connections(&self) -> bool {
        let open = self.counters.connections.get().saturating_sub(self.overflow.open().into());
        open > self.limits.tenant_connections().into()
    }

    /// The capacity for overflow sessions: the unused quotas, and half of the reserve for handshakes.
    pub(crate) fn spare_connections(&self) -> u32 {
        let Some(policy) = self.credentials.current().policy else { return 0 };
        let capacity = self.limits.connections.midpoint(self.limits.tenant_connections());
        policy.tenants.values().fold(capacity, |spare, tenant| spare.saturating_sub(tenant.connections()))
    }

    /// Wakes the sessions if some have to [make room](crate::client::access::Access::has_capacity) for other tenants.
    pub(crate) fn evict_excess_sessions(&self) {
        if self.is_short_of_connections()
            && let Some(policy) = self.credentials.current().policy
        {
            for tenant in policy.tenants.values().filter(|it| it.connections() > it.max_connections()) {
                tenant.state.must_shrink.store(true, Ordering::Relaxed);
                self.status.send_modify(|_| {});
            }
        }
    }

    /// Notifies the clients of the voters, and of every change until the cluster is dropped.
    pub(crate) async fn announce_voters(self: Arc<Self>, voters: watch::Receiver<Option<Voters>>) {
        let mut voters = self.voters.get_or_init(|| voters).clone();
        voters.mark_changed();
        while voters.changed().await.is_ok() {
            self.status.send_modify(|_| {});
        }
    }

    /// Allocates a unique connection ID.
    pub(crate) fn next_conn(&self) -> ConnId {
        ConnId(self.last_conn.fetch_add(1, Ordering::Relaxed) + 1)
    }

    /// Whether the rate limit allows another log line for this kind of rejection.
    pub(crate) fn may_log(&self, kind: RejectionKind) -> bool {
        self.rejection_log.is_due(kind, self.clock.now())
    }
}
