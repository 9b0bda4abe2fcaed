//! What the connections and the admin pages of a server share.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ticketing_engine::ConnId;
use ticketing_protocol::Extensions;
use tokio::sync::{Semaphore, mpsc, watch};

use crate::client::addresses::ClientAddresses;
use crate::client::mailbox::Message;
use crate::client::refusals::{RefusalKind, RefusalLog};
use crate::clock::Clock;
use crate::config::{Config, Limits};
use crate::counters::Counters;
use crate::credentials::Credentials;
use crate::handover::{Handover, Senders};
use crate::phase::Phase;
use crate::status::Status;

/// What the connections and the admin pages of a server share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) clock: Clock,
    pub(crate) limits: Limits,
    pub(crate) counters: Arc<Counters>,
    pub(crate) credentials: Credentials,
    pub(crate) phase: watch::Sender<Phase>,
    /// What this server is to clients, which changes in a cluster.
    pub(crate) status: watch::Sender<Status>,
    /// The server's own address as clients know it; `None`: where they came in.
    pub(crate) advertise: Option<String>,
    pub(crate) driver: mpsc::Sender<Message>,
    pub(crate) last_conn: AtomicU64,
    pub(crate) addresses: ClientAddresses,
    pub(crate) refusals: RefusalLog,
    /// What clients may ask for.
    pub(crate) offered: Extensions,
    /// Tells a server that serves alone from every other one.
    pub(crate) run: Option<u32>,
    pub(crate) senders: Senders,
}

/// What its settings allow a server to speak.
const fn offered(config: &Config) -> Extensions {
    match (config.place_grace_secs, config.max_hold_secs) {
        (0, 0) => Extensions::FIRST,
        (0, _) => Extensions::RENEWALS,
        (_, 0) => Extensions::PLACES,
        (..) => Extensions::ALL,
    }
}

impl Shared {
    /// Those of a server that begins, and the inbox of its driver.
    pub(crate) fn new(
        config: &Config,
        credentials: Credentials,
        clock: Clock,
        status: Status,
        run: Option<u32>,
    ) -> (Self, mpsc::Receiver<Message>) {
        // A connection has at most one batch, its end and its lost grants under way at a time.
        let messages = (config.limits.connections as usize).saturating_mul(3).saturating_add(1);
        let (driver, inbox) = mpsc::channel(messages.min(Semaphore::MAX_PERMITS));
        let phase = if config.restart_grace.is_zero() { Phase::Serving } else { Phase::Grace };
        let shared = Self {
            clock,
            limits: config.limits,
            counters: Arc::default(),
            credentials,
            phase: watch::Sender::new(phase),
            status: watch::Sender::new(status),
            advertise: config.advertise.clone(),
            driver,
            last_conn: AtomicU64::new(0),
            addresses: ClientAddresses::default(),
            refusals: RefusalLog::default(),
            offered: offered(config),
            run,
            senders: Senders::default(),
        };
        (shared, inbox)
    }

    /// The driver's part of leadership transfers.
    pub(crate) fn handover(&self) -> Handover {
        Handover::new(self.senders.clone())
    }

    /// A number that no connection had before.
    pub(crate) fn next_conn(&self) -> ConnId {
        ConnId(self.last_conn.fetch_add(1, Ordering::Relaxed) + 1)
    }

    /// Whether it is time for another log line about clients that were refused for this.
    pub(crate) fn may_log(&self, refusal: RefusalKind) -> bool {
        self.refusals.is_due(refusal, self.clock.now())
    }
}
