//! A random workload on a few keys. Clients wait, hold, abandon locks, release twice, cancel and
//! disconnect.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use ticketing_history::{Event, History, Note};
use ticketing_test_support::{Raw, TIMEOUT};

use crate::record::{Recorder, now};

/// Each client continues past [`Load::duration`] until it has had this many grants, so that a slow
/// machine still produces a meaningful history.
const MIN_GRANTS: u64 = 30;

/// The parameters of a workload. Probabilities are in percent per iteration of a client.
#[derive(Clone, Debug)]
pub struct Load {
    /// The number of clients, each with one connection and one thread.
    pub clients: u64,
    /// The number of shared keys.
    pub keys: usize,
    /// The minimum time for which clients send new acquires.
    pub duration: Duration,
    /// The seed for all random choices. Thread scheduling remains nondeterministic.
    pub seed: u64,
    /// The acquire timeouts to choose from, in seconds.
    pub waits: &'static [u8],
    /// The lease durations to choose from, in seconds.
    pub leases: &'static [u8],
    /// The maximum number of pending acquires per client.
    pub depth: usize,
    /// The maximum hold time.
    pub hold: Duration,
    /// The probability of a cancel, which enables extension 1. `None` selects the base protocol.
    pub cancel: Option<u32>,
    /// The probability that a granted lock is never released.
    pub forget: u32,
    /// The probability that a lock is released twice.
    pub repeat: u32,
    /// The probability of a release with a token that was never issued.
    pub wrong: u32,
    /// The probability that the client disconnects and reconnects.
    pub disconnect: u32,
}

impl Default for Load {
    fn default() -> Self {
        Self {
            clients: 12,
            keys: 5,
            duration: Duration::from_secs(2),
            seed: 1,
            waits: &[0, 1, 5, 30],
            leases: &[30],
            depth: 8,
            hold: Duration::from_millis(2),
            cancel: None,
            forget: 0,
            repeat: 2,
            wrong: 2,
            disconnect: 0,
        }
    }
}

impl Load {
    /// Runs the workload against a server, waits for all responses, and returns the history.
    ///
    /// # Panics
    /// If the server closes a connection.
    #[must_use]
    pub fn run(&self, addr: SocketAddr) -> History {
        let mut history = History::default();
        thread::scope(|scope| {
            let clients: Vec<_> = (0..self.clients)
                .map(|number| scope.spawn(move || Client::new(self, addr, number).run()))
                .collect();
            for client in clients {
                let seen = client.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
                history.ops.extend(seen.ops);
                history.notes.extend(seen.notes);
            }
        });
        history.notes.push(Note { from: now(), to: now(), event: Event::End });
        history
    }
}

struct HeldLock {
    key: Vec<u8>,
    token: u64,
    until: Instant,
}

struct Client<'a> {
    load: &'a Load,
    addr: SocketAddr,
    random: StdRng,
    next_owner: u64,
    raw: Raw,
    recorder: Recorder,
    /// The history of earlier connections.
    history: History,
    held: Vec<HeldLock>,
    grants: u64,
    /// Acquires that may still be queued, for cancels.
    pending: Vec<(Vec<u8>, u64)>,
}

impl<'a> Client<'a> {
    fn new(load: &'a Load, addr: SocketAddr, number: u64) -> Self {
        Self {
            load,
            addr,
            random: StdRng::seed_from_u64(load.seed << 32 | number),
            next_owner: number << 32,
            raw: Raw::open_with(addr, b"", load.cancel.is_some()),
            recorder: Recorder::new(),
            history: History::default(),
            held: Vec::new(),
            grants: 0,
            pending: Vec::new(),
        }
    }

    fn run(mut self) -> History {
        let end = Instant::now() + self.load.duration;
        while Instant::now() < end || (self.grants < MIN_GRANTS && Instant::now() < end + TIMEOUT) {
            self.send_acquires();
            self.misbehave();
            self.poll(Duration::from_millis(1));
        }
        self.settle();
        self.finish_record(false);
        self.history
    }

    /// Waits for every response and releases every lock.
    fn settle(&mut self) {
        let longest = self.load.waits.iter().max().copied().unwrap_or(0);
        let deadline = Instant::now() + Duration::from_secs(longest.into()) + TIMEOUT;
        while !(self.recorder.is_settled() && self.held.is_empty()) && Instant::now() < deadline {
            self.poll(Duration::from_millis(20));
        }
    }

    fn send_acquires(&mut self) {
        let mut batch = Vec::new();
        while self.recorder.open_acquires() < self.load.depth && self.random.random_ratio(2, 3) {
            let key = format!("key-{}", self.random.random_range(0..self.load.keys)).into_bytes();
            let wait = self.load.waits[self.random.random_range(0..self.load.waits.len())];
            let lease = self.load.leases[self.random.random_range(0..self.load.leases.len())];
            self.next_owner += 1;
            batch.extend(self.recorder.acquire(&key, self.next_owner, wait, lease));
            self.pending.push((key, self.next_owner));
        }
        self.raw.send(batch);
    }

    fn misbehave(&mut self) {
        if self.load.cancel.is_some_and(|percent| self.chance(percent)) && !self.pending.is_empty() {
            let (key, owner) = self.pending.swap_remove(self.random.random_range(0..self.pending.len()));
            let cancel = self.recorder.cancel(&key, owner);
            self.raw.send(cancel);
        }
        self.pending.truncate(4 * self.load.depth);
        if self.chance(self.load.wrong) {
            let key = format!("key-{}", self.random.random_range(0..self.load.keys)).into_bytes();
            // The server never issues a token this high.
            let release = self.recorder.release(&key, self.random.random_range(1 << 63..=u64::MAX));
            self.raw.send(release);
        }
        if self.chance(self.load.disconnect) {
            self.disconnect();
        }
    }

    /// Replaces the connection, usually with requests pending. Held locks stay held.
    fn disconnect(&mut self) {
        let raw = Raw::open_with(self.addr, b"", self.load.cancel.is_some());
        let old = std::mem::replace(&mut self.raw, raw);
        if self.random.random() {
            old.reset();
        }
        self.finish_record(true);
        self.pending.clear();
    }

    /// Moves the current connection's record into the history and starts a new record.
    fn finish_record(&mut self, disconnected: bool) {
        let seen = std::mem::take(&mut self.recorder).finish(disconnected);
        self.history.ops.extend(seen.ops);
        self.history.notes.extend(seen.notes);
    }

    /// Releases the locks that are due, and reads the responses that arrive within `timeout`.
    fn poll(&mut self, timeout: Duration) {
        let now = Instant::now();
        let (due, kept): (Vec<_>, _) =
            std::mem::take(&mut self.held).into_iter().partition(|held| held.until <= now);
        self.held = kept;
        let mut batch = Vec::new();
        for HeldLock { key, token, .. } in due {
            batch.extend(self.recorder.release(&key, token));
            if self.chance(self.load.repeat) {
                batch.extend(self.recorder.release(&key, token));
            }
        }
        self.raw.send(batch);
        let mut timeout = timeout;
        while let Some(reply) = self.raw.read_within(timeout) {
            timeout = Duration::ZERO;
            let token = self.recorder.response(&reply);
            self.grants += u64::from(token.is_some());
            if let Some(token) = token
                && !self.chance(self.load.forget)
            {
                let until = Instant::now() + self.load.hold.mul_f64(self.random.random());
                self.held.push(HeldLock { key: reply.key().unwrap_or_default().to_vec(), token, until });
            }
        }
        assert!(self.raw.closed().is_none(), "the server closed a connection");
    }

    fn chance(&mut self, percent: u32) -> bool {
        self.random.random_ratio(percent, 100)
    }
}
