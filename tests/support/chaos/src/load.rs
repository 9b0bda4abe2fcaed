//! A workload of real clients that contend for a few keys and record a history.

mod worker;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use ticketing::TicketBroker;
use ticketing_history::{Event, History, Nanos, Note, Op};
use ticketing_test_support::wait_until;

use crate::{Location, now};

/// The parameters of a workload. Probabilities are in percent.
#[derive(Clone, Debug)]
pub struct Load {
    /// The number of clients, each with its own connections and thread.
    pub brokers: usize,
    /// The number of concurrent tasks per client.
    pub workers: usize,
    /// The number of shared keys.
    pub keys: usize,
    /// The seed for all random choices. Thread scheduling remains nondeterministic.
    pub seed: u64,
    /// The acquire timeouts to choose from, in seconds.
    pub waits: &'static [u8],
    /// The lease durations to choose from, in seconds.
    pub leases: &'static [u8],
    /// The maximum hold time, except when `oversleep` applies.
    pub hold: Duration,
    /// The maximum pause before a worker's next acquire.
    pub pause: Duration,
    /// The probability that a waiter queries its queue position.
    pub query_position: u32,
    /// The probability that an acquire is cancelled after a random part of its timeout.
    pub cancel: u32,
    /// The probability that a ticket is dropped instead of released.
    pub drop: u32,
    /// The probability that a lock is never released.
    pub forget: u32,
    /// The probability that a lock is held past its lease.
    pub oversleep: u32,
    /// The probability that a lock is released twice concurrently.
    pub repeat: u32,
    /// The probability that an indeterminate acquire is verified.
    pub verify: u32,
    /// Whether acquires resolve an indeterminate outcome themselves.
    pub resolve: bool,
    /// The client secret.
    pub secret: &'static str,
}

impl Default for Load {
    fn default() -> Self {
        Self {
            brokers: 4,
            workers: 12,
            keys: 8,
            seed: 1,
            waits: &[0, 1, 3, 10],
            leases: &[2, 5, 30],
            hold: Duration::from_millis(3),
            pause: Duration::from_millis(3),
            query_position: 10,
            cancel: 3,
            drop: 3,
            forget: 0,
            oversleep: 0,
            repeat: 2,
            verify: 50,
            resolve: false,
            secret: "",
        }
    }
}

/// A running workload.
#[derive(Debug)]
pub struct Running {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<Vec<Op>>>,
    notes: Mutex<Vec<Note>>,
}

#[derive(Debug, Default)]
struct Shared {
    stop: AtomicBool,
    /// The number of grants so far.
    granted: AtomicU64,
    /// The time of the latest grant.
    last_grant: AtomicU64,
}

impl Load {
    /// Starts the clients at a location. Their process numbers in the history start at `first_process`,
    /// so that the histories of several workloads can be merged.
    #[must_use]
    pub fn start(&self, location: &Location, addresses: &[SocketAddr], first_process: u64) -> Running {
        let shared = Arc::new(Shared::default());
        let threads = (0..self.brokers).map(|number| {
            let (load, location, addresses) = (self.clone(), location.clone(), addresses.to_vec());
            let (shared, process) = (Arc::clone(&shared), first_process + number as u64);
            std::thread::spawn(move || {
                location.enter();
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
                runtime.expect("a runtime").block_on(load.client(&addresses, process, shared))
            })
        });
        Running { threads: threads.collect(), shared, notes: Mutex::default() }
    }

    /// Runs one client until the workload stops.
    async fn client(self, addresses: &[SocketAddr], process: u64, shared: Arc<Shared>) -> Vec<Op> {
        let addresses = addresses.iter().map(ToString::to_string);
        let broker = TicketBroker::builder().addresses(addresses).secret(self.secret).build();
        let broker = broker.expect("a valid client configuration");
        let record = worker::Record::new(process);
        let longest = self.waits.iter().max().copied().unwrap_or(0);
        let workers: Vec<_> = (0..self.workers)
            .map(|number| {
                let seed = self.seed << 32 | process << 16 | number as u64;
                let worker = worker::Worker::new(
                    self.clone(),
                    seed,
                    broker.clone(),
                    Arc::clone(&shared),
                    record.clone(),
                );
                tokio::spawn(worker.work())
            })
            .collect();
        for worker in workers {
            while !worker.is_finished() && !shared.stop.load(Ordering::Relaxed) {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            // An operation that outlasts every timeout stays incomplete in the history.
            let timeout = Duration::from_secs(u64::from(longest) + 60);
            if let Ok(Err(error)) = tokio::time::timeout(timeout, worker).await {
                std::panic::resume_unwind(error.into_panic());
            }
        }
        broker.close().await;
        record.into_ops()
    }
}

impl Running {
    /// The number of grants so far.
    #[must_use]
    pub fn granted(&self) -> u64 {
        self.shared.granted.load(Ordering::Relaxed)
    }

    /// Waits for `more` additional grants.
    #[track_caller]
    pub fn wait_granted(&self, more: u64, timeout: Duration) {
        let enough = self.granted() + more;
        wait_until(&format!("{more} more grants"), timeout, || self.granted() >= enough);
    }

    /// The time of the latest grant.
    #[must_use]
    pub fn last_grant(&self) -> Nanos {
        self.shared.last_grant.load(Ordering::Relaxed)
    }

    /// Runs `action` and records `event` in the history with its start and end times.
    pub fn record_event<T>(&self, event: Event, action: impl FnOnce() -> T) -> T {
        let from = now();
        let done = action();
        let note = Note { from, to: now(), event };
        self.notes.lock().unwrap_or_else(PoisonError::into_inner).push(note);
        done
    }

    /// Runs `action` and records a remark, which appears in violation reports.
    pub fn annotate<T>(&self, text: &str, action: impl FnOnce() -> T) -> T {
        self.record_event(Event::Remark { text: text.to_owned() }, action)
    }

    /// Stops the clients and returns their history.
    #[must_use]
    pub fn finish(self) -> History {
        self.shared.stop.store(true, Ordering::Relaxed);
        let mut history = History::default();
        for thread in self.threads {
            history.ops.extend(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
        history.notes = self.notes.into_inner().unwrap_or_else(PoisonError::into_inner);
        history.notes.push(Note { from: now(), to: now(), event: Event::End });
        history
    }
}
