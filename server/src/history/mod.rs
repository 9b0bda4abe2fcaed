//! The lock history and the event log. Both are local to a node, bounded, and never delay a grant.
//!
//! ```text
//! engine ──committed events──▶ driver ─┬─▶ ring ───────────────────────────┬─▶ search ─▶ admin API, peers
//!                                      │     └─▶ archiver thread ─▶ files ─┘
//!                                      └─▶ queue ─▶ writer thread ─▶ format ─▶ sink
//! ```
//!
//! The driver copies each iteration's events in bulk. They name clients only by connection, and the
//! readers look those up; `sweep` retains the closed connections that are still needed for that.

#[cfg(feature = "full")]
pub(crate) mod archiver;
pub(crate) mod coverage;
#[cfg(feature = "full")]
pub(crate) mod files;
#[cfg(feature = "full")]
mod format;
pub(crate) mod hold;
pub(crate) mod layout;
pub(crate) mod queue;
pub(crate) mod ring;
#[cfg(feature = "full")]
pub(crate) mod search;
#[cfg(feature = "full")]
mod sink;
#[cfg(feature = "full")]
mod space;
#[cfg(feature = "full")]
mod starts;
#[cfg(feature = "full")]
pub(crate) mod sweep;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(feature = "full")]
pub(crate) mod writer;

use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::thread::Thread;

use ticketing_engine::{HoldEvents, Recording};
use tokio::sync::Semaphore;

use crate::config::ValidSettings;
use crate::history::queue::EventQueue;
use crate::history::ring::{Ring, Unsaved};

/// The destinations of hold events. By default there are none.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    pub(crate) stores: Option<Arc<Stores>>,
    pub(crate) event_log: Option<Arc<EventQueue>>,
}

/// The state of an enabled history.
#[derive(Debug)]
pub(crate) struct Stores {
    memory: Mutex<(Ring, Unsaved)>,
    /// The data directory, if there is one.
    pub(crate) data_dir: Option<PathBuf>,
    archiver: OnceLock<Thread>,
    /// A snapshot keeps evicted segments alive, so searches of the ring run one at a time.
    pub(crate) ring_permit: Arc<Semaphore>,
    /// So do searches of the files: a hung disk then blocks only one thread.
    pub(crate) files_permit: Arc<Semaphore>,
}

impl History {
    pub(crate) fn new(config: &ValidSettings) -> Self {
        // Only the admin API reads the history.
        let stores = (config.history > 0 && config.admin.is_some()).then(|| {
            let unsaved = Unsaved { is_enabled: config.data_dir.is_some(), tenants: Vec::new() };
            Arc::new(Stores {
                memory: Mutex::new((Ring::new(config.history as usize), unsaved)),
                data_dir: config.data_dir.clone(),
                archiver: OnceLock::new(),
                ring_permit: Arc::new(Semaphore::new(1)),
                files_permit: Arc::new(Semaphore::new(1)),
            })
        });
        let queue = |_| Arc::new(EventQueue::new(config.event_log_prefixes.clone()));
        Self { stores, event_log: config.event_log.as_ref().map(queue) }
    }

    /// The events that the engine has to record.
    pub(crate) const fn recording(&self) -> Recording {
        match (&self.event_log, &self.stores) {
            (Some(_), _) => Recording::All,
            (None, Some(_)) => Recording::Ends,
            (None, None) => Recording::Off,
        }
    }

    pub(crate) fn record(&self, events: &HoldEvents) {
        self.with_ring(|ring, unsaved| ring.record(events, unsaved));
        self.event_log.iter().for_each(|queue| queue.record(events));
    }

    /// A copy of the ring that can be searched without blocking the driver; `None` if history is disabled.
    pub(crate) fn snapshot(&self) -> Option<Ring> {
        self.with_ring(|ring, _| ring.clone())
    }

    /// Blocks the driver, so `visit` must be brief and do no I/O. Wakes the archiver if it gets work.
    pub(crate) fn with_ring<T>(&self, visit: impl FnOnce(&mut Ring, &mut Unsaved) -> T) -> Option<T> {
        let stores = self.stores.as_ref()?;
        let (ring, unsaved) = &mut *stores.memory.lock().unwrap_or_else(PoisonError::into_inner);
        let was_idle = unsaved.tenants.is_empty();
        let result = visit(ring, unsaved);
        if was_idle && !unsaved.tenants.is_empty() {
            self.wake_archiver();
        }
        Some(result)
    }

    pub(crate) fn wake_archiver(&self) {
        self.stores.iter().filter_map(|stores| stores.archiver.get()).for_each(Thread::unpark);
    }
}
