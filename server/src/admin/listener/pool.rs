//! The open admin connections, and the eviction of those that the server is not working for.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use ticketing_engine::TenantId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

use crate::client::eviction::EvictionOrder;
use crate::config::ADMIN_CONNECTIONS;

/// How long the pool must have been full before it evicts, so that a short burst is only delayed.
const MAX_WAIT: Duration = Duration::from_millis(250);

/// The time that a connection then gets to send a request, to start one, or to read a response. It determines
/// how fast the kernel's queue advances: 3,200 connections per second.
const MIN_AGE: Duration = Duration::from_millis(20);

/// The time between two attempts to evict.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Response bytes that may wait for the slow readers of one tenant: one page of locks.
pub(crate) const TENANT_BLOCKED_BYTES: u32 = 1 << 20;

/// Counts a tenant's request as running. It is among the request's extensions, for work that outlives the connection.
pub(crate) struct TenantPermit {
    pub(crate) _permits: [Option<OwnedSemaphorePermit>; 2],
    /// One permit for each of [`TENANT_BLOCKED_BYTES`].
    pub(crate) blocked_bytes: Arc<Semaphore>,
}

/// The caller of a connection, as far as it is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Group {
    Host(IpAddr),
    Operator,
    Tenant(TenantId),
}

/// When a connection entered its stage, and its ID.
type Rank = (Instant, u64);

type Evictable = Mutex<EvictionOrder<Group, Rank, Arc<Connection>>>;

/// The listener's side of the connections.
pub(super) struct Pool {
    permits: Arc<Semaphore>,
    evictable: Arc<Evictable>,
    last_id: u64,
    /// The start of the last period in which the pool was full, and its end so far.
    full: Option<(Instant, Instant)>,
}

impl Pool {
    pub(super) fn new() -> Self {
        Self {
            permits: Arc::new(Semaphore::new(ADMIN_CONNECTIONS)),
            evictable: Arc::default(),
            last_id: 0,
            full: None,
        }
    }

    /// Adds a connection from `host`, and evicts another if necessary.
    pub(super) async fn open(&mut self, host: IpAddr) -> (Arc<Connection>, OwnedSemaphorePermit) {
        let (group, mut permit) = (Group::Host(host), Arc::clone(&self.permits).try_acquire_owned().ok());
        let permit = loop {
            if let Some(permit) = permit {
                break permit;
            }
            let now = Instant::now();
            let since =
                self.full.filter(|&(_, until)| now < until + MAX_WAIT).map_or(now, |(since, _)| since);
            if now >= since + MAX_WAIT {
                self.evict(group, now);
            }
            // The semaphore is never closed.
            permit = timeout(POLL_INTERVAL, Arc::clone(&self.permits).acquire_owned())
                .await
                .ok()
                .and_then(Result::ok);
            self.full = Some((since, Instant::now()));
        };
        self.last_id += 1;
        let state = State {
            stage: Stage::Closed,
            group,
            since: Instant::now(),
            is_evicted: false,
            task: None,
            permit: None,
        };
        let connection = Arc::new(Connection {
            id: self.last_id,
            permits: Arc::clone(&self.permits),
            evictable: Arc::clone(&self.evictable),
            state: Mutex::new(state),
        });
        connection.enter(Stage::Transferring);
        (connection, permit)
    }

    fn evict(&self, incoming: Group, now: Instant) {
        let mut evictable = lock(&self.evictable);
        let Some((group, rank)) =
            evictable.victim(incoming).filter(|(_, (since, _))| now >= *since + MIN_AGE)
        else {
            return;
        };
        let Some(victim) = evictable.remove(group, rank) else { return };
        drop(evictable);
        let mut state = victim.state();
        // It may have entered another stage in the meantime.
        if state.since == rank.0 && state.stage != Stage::Running {
            state.is_evicted = true;
            state.task.take().into_iter().for_each(Waker::wake);
        }
    }
}

/// What a connection is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// For the caller to send a request or read a response. An eviction closes the connection.
    Transferring,
    /// For earlier requests of its caller. An eviction rejects the request.
    Queued,
    /// For the handler. It is never evicted.
    Running,
    Closed,
}

/// One connection, which its stream and its requests share. Both are polled by the same task.
pub(crate) struct Connection {
    id: u64,
    permits: Arc<Semaphore>,
    evictable: Arc<Evictable>,
    state: Mutex<State>,
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connection").field("id", &self.id).finish_non_exhaustive()
    }
}

pub(crate) struct State {
    pub(super) stage: Stage,
    group: Group,
    since: Instant,
    is_evicted: bool,
    task: Option<Waker>,
    /// Held until the response to a tenant's request is flushed.
    pub(crate) permit: Option<Arc<TenantPermit>>,
}

impl Connection {
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    pub(crate) fn enter(self: &Arc<Self>, stage: Stage) {
        let group = self.state().group;
        self.enter_as(group, stage);
    }

    pub(crate) fn enter_as(self: &Arc<Self>, group: Group, stage: Stage) {
        let (mut state, mut evictable) = (self.state(), lock(&self.evictable));
        evictable.remove(state.group, (state.since, self.id));
        (state.group, state.stage, state.since) = (group, stage, Instant::now());
        match stage {
            Stage::Transferring | Stage::Queued => {
                evictable.insert(group, (state.since, self.id), Arc::clone(self));
            }
            Stage::Running => state.is_evicted = false,
            Stage::Closed => state.permit = None,
        }
    }

    pub(crate) fn poll_evicted(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.state();
        if state.is_evicted {
            return Poll::Ready(());
        }
        state.task = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Whether the connection may stay open for another request.
    pub(crate) fn may_keep_alive(&self) -> bool {
        self.permits.available_permits() >= ADMIN_CONNECTIONS / 2 && !self.state().is_evicted
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // The data is consistent at all times, so poisoning is harmless.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
