//! A test harness that runs a cluster in one process.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tempfile::TempDir;
use ticketing_cluster::{
    Cluster, Config, DataDirError, Init, InitError, LOG_MEMORY, Slots, Stage, StandaloneConfig, StartError,
    StartMode, Status, Timing,
};
use ticketing_engine::{BatchOutcome, Effect, Epoch, record};
use ticketing_peer::Secret;
use ticketing_test_support::free_addr;
use tokio::runtime::Runtime;

use crate::messages::Messages;

/// The timeout for any condition. It allows for a heavily loaded machine.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The true time, which only the tests know.
pub(crate) fn clock() -> u64 {
    use std::sync::OnceLock;
    static START: OnceLock<Instant> = OnceLock::new();
    let since = START.get_or_init(Instant::now).elapsed();
    1_000_000_000_000 + u64::try_from(since.as_nanos()).unwrap()
}

/// The offset of a node's clock from the true time. Node clocks are unrelated.
const fn clock_offset(slot: u64) -> u64 {
    slot * 7_000_000_000_000
}

/// A set of node clocks. A test that advances time needs its own set, because tests can share a process.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Clock {
    Real,
    Grace,
    LateJoin,
    Restart,
}

/// How far each [`Clock`] has been advanced, in nanoseconds.
static ADVANCED: [AtomicU64; 4] = [const { AtomicU64::new(0) }; 4];

fn clock_of<const SET: usize, const SLOT: u64>() -> u64 {
    clock_offset(SLOT) + clock() + ADVANCED[SET].load(Ordering::SeqCst)
}

const fn clocks<const SET: usize>() -> [fn() -> u64; 5] {
    [clock_of::<SET, 0>, clock_of::<SET, 1>, clock_of::<SET, 2>, clock_of::<SET, 3>, clock_of::<SET, 4>]
}

const CLOCK_SETS: [[fn() -> u64; 5]; 4] = [clocks::<0>(), clocks::<1>(), clocks::<2>(), clocks::<3>()];

/// The clock of each node under [`Clock::Real`].
pub(crate) const CLOCKS: [fn() -> u64; 5] = CLOCK_SETS[Clock::Real as usize];

/// The configuration of an in-memory node.
pub(crate) fn config(slots: &Slots, slot: u8) -> Config {
    let secret = Secret::new(b"a secret for the tests").unwrap();
    Config {
        slots: slots.clone(),
        slot,
        peer: ticketing_peer::Config { secret, tls: None, limits: ticketing_peer::Limits::default() },
        timing: Timing::default(),
        clock: CLOCKS[usize::from(slot)],
        hash_seed: [1, u64::from(slot)],
        data_dir: None,
        log_memory: LOG_MEMORY,
        state_dir: None,
    }
}

/// An `init` with default parameters.
pub(crate) fn init(slots: &Slots) -> Init {
    Init {
        slots: slots.clone(),
        peer: config(slots, 0).peer,
        token_floor: 0,
        new_identity: false,
        restart_grace_secs: 0,
        wait: TIMEOUT,
    }
}

/// The state that a node keeps across restarts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Memory {
    /// Nothing.
    Nothing,
    /// The marker in the state directory.
    Marker,
    /// The whole log, in a data directory.
    Log,
}

pub(crate) struct Node {
    pub(crate) cluster: Cluster,
    pub(crate) runtime: Option<Runtime>,
}

impl Node {
    fn start(config: Config, listener: TcpListener, mode: StartMode) -> Result<Self, StartError> {
        let runtime = runtime();
        let cluster = runtime.block_on(async {
            listener.set_nonblocking(true).unwrap();
            let listener = tokio::net::TcpListener::from_std(listener).unwrap();
            Cluster::start_with(config, listener, mode).await
        })?;
        Ok(Self { cluster, runtime: Some(runtime) })
    }

    /// Starts a node, once a killed one has released the directory.
    pub(crate) fn reopen(
        config: &Config,
        listener: &TcpListener,
        mode: StartMode,
    ) -> Result<Self, StartError> {
        eventually("the data directory is unlocked", || {
            Self::start(config.clone(), listener.try_clone().unwrap(), mode)
                .map_or_else(unless_in_use, |node| Some(Ok(node)))
        })
    }

    /// Starts a standalone server.
    pub(crate) fn standalone(directory: &Path) -> Result<Self, StartError> {
        let runtime = runtime();
        let (data_dir, client) = (directory.to_owned(), "127.0.0.1:1".to_owned());
        let standalone = StandaloneConfig { data_dir, client, clock, hash_seed: [3, 4] };
        let cluster = runtime.block_on(Cluster::standalone(standalone))?;
        Ok(Self { cluster, runtime: Some(runtime) })
    }

    /// Like [`Self::standalone`], but waits until a killed server has released the directory.
    pub(crate) fn reopen_standalone(directory: &Path) -> Result<Self, StartError> {
        eventually("the data directory is unlocked", || {
            Self::standalone(directory).map_or_else(unless_in_use, |node| Some(Ok(node)))
        })
    }

    /// Waits until this node has an epoch.
    pub(crate) fn wait_for_epoch(&self) -> Epoch {
        eventually("the node has an epoch", || self.epoch())
    }

    pub(crate) fn status(&self) -> Status {
        self.cluster.status()
    }

    pub(crate) fn epoch(&self) -> Option<Epoch> {
        self.cluster.state().borrow().epoch
    }

    pub(crate) fn stage(&self) -> Stage {
        self.cluster.state().borrow().stage
    }

    pub(crate) fn propose(
        &self,
        epoch: Epoch,
        seq: u64,
        effects: &[Effect<'_>],
    ) -> mpsc::Receiver<BatchOutcome> {
        let mut bytes = Vec::new();
        record::encode(effects.iter().copied(), &mut bytes);
        let (sender, pending) = mpsc::channel();
        let runtime = self.runtime.as_ref().unwrap();
        let proposed = self.cluster.propose(epoch, seq, Bytes::from(bytes), move |outcome_of| {
            let _ = sender.send(outcome_of);
        });
        runtime.block_on(proposed);
        pending
    }
}

/// The expected locks and their tokens.
#[derive(Debug, Default)]
pub(crate) struct ExpectedLocks {
    tokens: BTreeMap<String, u64>,
    /// Grants with an unknown outcome.
    indeterminate: BTreeMap<String, u64>,
    keys: u64,
}

impl ExpectedLocks {
    pub(crate) fn assert_is_held_by(&self, node: &Node) {
        let replica = node.cluster.replica().unwrap();
        let table = replica.table();
        for (key, token) in &self.tokens {
            let held = table.get(key.as_bytes()).unwrap_or_else(|| panic!("{key} is free"));
            assert_eq!(held.token, *token);
        }
        for held in table.locks() {
            let key = std::str::from_utf8(held.key).unwrap();
            let token = self.tokens.get(key).or(self.indeterminate.get(key));
            assert_eq!(token, Some(&held.token), "{key} should be free");
        }
        assert!(self.tokens.values().all(|token| *token < table.next_token()));
    }
}

impl Node {
    /// Proposes concurrent batches of grants and releases. Returns how many were applied.
    pub(crate) fn fill(&self, held: &mut ExpectedLocks, batches: u64) -> u64 {
        let epoch = self.wait_for_epoch();
        let replica = self.cluster.replica().unwrap();
        let progress = replica.progress();
        let next = progress.first_token.max(replica.table().next_token());
        let mut in_flight = Vec::new();
        for batch in 0..batches {
            let (key, token) = (format!("key {}", held.keys), next + batch);
            held.keys += 1;
            let mut effects = vec![grant(key.as_bytes(), token)];
            let is_released = held.keys.is_multiple_of(3);
            if is_released {
                effects.push(Effect::Release { key: key.as_bytes(), token });
            }
            let pending = self.propose(epoch, progress.batches + batch + 1, &effects);
            in_flight.push((key, token, is_released, pending));
        }
        let mut applied = 0;
        for (key, token, is_released, pending) in in_flight {
            match outcome_of(&pending) {
                BatchOutcome::Applied if is_released => applied += 1,
                BatchOutcome::Applied => {
                    applied += 1;
                    held.tokens.insert(key, token);
                }
                BatchOutcome::Unknown if !is_released => drop(held.indeterminate.insert(key, token)),
                BatchOutcome::Refused | BatchOutcome::Unknown => {}
            }
        }
        applied
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.runtime.take().unwrap().shutdown_timeout(Duration::from_secs(5));
    }
}

pub(crate) struct Harness {
    pub(crate) slots: Slots,
    pub(crate) nodes: Vec<Option<Node>>,
    /// How nodes start from now on.
    pub(crate) mode: StartMode,
    pub(crate) memory: Memory,
    directory: PathBuf,
    log_memory: usize,
    clock: Clock,
    _temporary: Option<TempDir>,
}

impl Harness {
    pub(crate) fn uninitialized(count: usize) -> Self {
        Self::with(count, Memory::Nothing)
    }

    pub(crate) fn with(count: usize, memory: Memory) -> Self {
        Self::with_log_memory(count, memory, LOG_MEMORY)
    }

    /// A cluster whose nodes retain `log_memory` bytes of log after a snapshot.
    pub(crate) fn with_log_memory(count: usize, memory: Memory, log_memory: usize) -> Self {
        Self::new(count, memory, log_memory, Clock::Real)
    }

    /// A cluster whose clocks the test can [advance](Self::advance).
    pub(crate) fn with_clock(count: usize, memory: Memory, clock: Clock) -> Self {
        Self::new(count, memory, LOG_MEMORY, clock)
    }

    /// The true time, including all advances.
    pub(crate) fn now(&self) -> u64 {
        clock() + ADVANCED[self.clock as usize].load(Ordering::SeqCst)
    }

    /// Advances the lease clocks of all nodes. Raft timers are unaffected.
    pub(crate) fn advance(&self, time: Duration) {
        assert!(!matches!(self.clock, Clock::Real), "other tests share this clock");
        ADVANCED[self.clock as usize].fetch_add(u64::try_from(time.as_nanos()).unwrap(), Ordering::SeqCst);
    }

    fn new(count: usize, memory: Memory, log_memory: usize, clock: Clock) -> Self {
        let (slots, listeners) = free_slots(count);
        let temporary = tempfile::tempdir().unwrap();
        let directory = temporary.path().to_owned();
        let _temporary = Some(temporary);
        let mode = StartMode::Normal;
        let mut harness =
            Self { slots, nodes: Vec::new(), mode, memory, directory, log_memory, clock, _temporary };
        for (slot, listener) in listeners.into_iter().enumerate() {
            let node = harness.start(slot, listener).unwrap();
            harness.nodes.push(Some(node));
        }
        harness
    }

    /// Recovers the cluster in this directory.
    pub(crate) fn found(slots: Slots, directory: &Path) -> Self {
        let nodes = slots.iter().map(|_| None).collect();
        let directory = directory.to_owned();
        let (mode, memory, log_memory) = (StartMode::Normal, Memory::Log, LOG_MEMORY);
        let mut harness =
            Self { slots, nodes, mode, memory, directory, log_memory, clock: Clock::Real, _temporary: None };
        harness.restart_all();
        harness
    }

    fn start(&self, slot: usize, listener: TcpListener) -> Result<Node, StartError> {
        let config = Config {
            data_dir: (self.memory == Memory::Log).then(|| self.directory(slot)),
            state_dir: (self.memory == Memory::Marker).then(|| self.directory(slot)),
            log_memory: self.log_memory,
            clock: CLOCK_SETS[self.clock as usize][slot],
            ..config(&self.slots, u8::try_from(slot).unwrap())
        };
        Node::start(config, listener, self.mode)
    }

    /// The data or state directory of a node.
    pub(crate) fn directory(&self, slot: usize) -> PathBuf {
        self.directory.join(slot.to_string())
    }

    pub(crate) fn initialized(count: usize) -> Self {
        let harness = Self::uninitialized(count);
        harness.init(false).unwrap();
        harness
    }

    pub(crate) fn init(&self, new_identity: bool) -> Result<String, InitError> {
        self.init_in_grace(new_identity, 0)
    }

    /// Initializes the cluster with a restart grace period.
    pub(crate) fn init_in_grace(
        &self,
        new_identity: bool,
        restart_grace_secs: u8,
    ) -> Result<String, InitError> {
        let init = Init { new_identity, restart_grace_secs, ..init(&self.slots) };
        block_on(init.run()).map(|identity| identity.to_string())
    }

    pub(crate) fn up(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().flatten()
    }

    pub(crate) fn node(&self, slot: usize) -> &Node {
        self.nodes[slot].as_ref().unwrap()
    }

    pub(crate) fn kill(&mut self, slot: usize) {
        self.nodes[slot] = None;
    }

    /// Kills all nodes concurrently.
    pub(crate) fn kill_all(&mut self) {
        let ends = self.nodes.iter_mut().filter_map(Option::take);
        let ends = ends.map(|node| std::thread::spawn(|| drop(node))).collect::<Vec<_>>();
        ends.into_iter().for_each(|end| end.join().unwrap());
    }

    pub(crate) fn restart(&mut self, slot: usize) {
        self.try_restart(slot).unwrap();
    }

    /// Gives these members new peer addresses, and returns the listeners that reserve them.
    pub(crate) fn move_members(&mut self, moved: &[usize]) -> Vec<TcpListener> {
        let mut slots = self.slots.iter().map(|(_, slot)| slot.clone()).collect::<Vec<_>>();
        let listeners = moved.iter().map(|&slot| {
            let listener = TcpListener::bind(free_addr()).unwrap();
            slots[slot].peer = listener.local_addr().unwrap().to_string();
            listener
        });
        let listeners = listeners.collect();
        self.slots = Slots::new(slots).unwrap();
        listeners
    }

    /// Restarts a node whose configuration has addresses for its peers at which nothing responds.
    pub(crate) fn restart_with_outdated_peers(&mut self, slot: usize) -> Vec<TcpListener> {
        let current = self.slots.clone();
        let others = (0..self.nodes.len()).filter(|other| *other != slot).collect::<Vec<_>>();
        let listeners = self.move_members(&others);
        self.restart(slot);
        self.slots = current;
        listeners
    }

    pub(crate) fn restart_all(&mut self) {
        (0..self.nodes.len()).for_each(|slot| self.restart(slot));
    }

    pub(crate) fn try_restart(&mut self, slot: usize) -> Result<(), StartError> {
        let address =
            self.slots.get(u8::try_from(slot).unwrap()).unwrap().peer.parse::<SocketAddr>().unwrap();
        let node = eventually("the data directory is unlocked", || {
            let listener = eventually("the address is free again", || bind_again(address));
            self.start(slot, listener).map_or_else(unless_in_use, |node| Some(Ok(node)))
        });
        self.nodes[slot] = Some(node?);
        Ok(())
    }

    /// Commits this many batches of grants and releases. On a busy machine, the leader may change in between.
    pub(crate) fn fill(&self, held: &mut ExpectedLocks, batches: u64) {
        let mut left = batches;
        while left > 0 {
            left -= self.node(self.leader().0).fill(held, left);
        }
    }

    /// Waits until all running nodes have the same applied state.
    pub(crate) fn wait_for_agreement(&self) -> Status {
        eventually("all nodes have the same state", || {
            let status = self.node(self.leader().0).status();
            let same = |node: &Node| {
                let other = node.status();
                (other.applied, &other.state_hash) == (status.applied, &status.state_hash)
            };
            self.up().all(same).then(|| status.clone())
        })
    }

    /// The start of a key's lease according to one node, in true time.
    pub(crate) fn since(&self, slot: usize, key: &[u8]) -> Option<u64> {
        let replica = self.node(slot).cluster.replica()?;
        Some(replica.table().get(key)?.since - clock_offset(slot as u64))
    }

    /// Waits until all nodes know that this one is a voter. Another node can then be killed safely.
    pub(crate) fn wait_for_vote(&self, slot: usize) {
        wait("all nodes know the new voter", || {
            let node = self.node(slot).status().node;
            let knows = |status: &Status| {
                // The replaced node has been removed.
                status.learners.is_empty()
                    && status.voters.len() == self.nodes.len()
                    && status.voters.iter().any(|voter| Some(voter.node) == node)
            };
            node.is_some() && self.up().all(|other| knows(&other.status()))
        });
    }

    /// Waits for a serving leader, and returns its member index and epoch.
    pub(crate) fn leader(&self) -> (usize, Epoch) {
        eventually("a leader has an epoch", || {
            let mut nodes = self.nodes.iter().enumerate();
            nodes.find_map(|(slot, node)| Some((slot, node.as_ref()?.epoch()?)))
        })
    }
}

/// A member list with unused addresses, and the listeners that reserve them.
pub(crate) fn free_slots(count: usize) -> (Slots, Vec<TcpListener>) {
    let listeners = (0..count).map(|_| TcpListener::bind(free_addr()).unwrap()).collect::<Vec<_>>();
    let text = listeners.iter().enumerate().map(|(index, listener)| {
        format!("n{index}={}@127.0.0.1:{}", listener.local_addr().unwrap(), index + 1)
    });
    let slots = text.collect::<Vec<_>>().join(",").parse::<Slots>().unwrap();
    (slots, listeners)
}

/// Binds through tokio, as the server does.
fn bind_again(address: SocketAddr) -> Option<TcpListener> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async { tokio::net::TcpListener::bind(address).await.ok()?.into_std().ok() })
}

/// Returns `None` to retry while a killed node is still closing its directory.
fn unless_in_use<T>(error: StartError) -> Option<Result<T, StartError>> {
    let is_in_use = matches!(error, StartError::DataDir(DataDirError::InUse(_)));
    (!is_in_use).then_some(Err(error))
}

pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

fn runtime() -> Runtime {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.worker_threads(1).on_thread_start(Messages::inherit()).enable_all().build().unwrap()
}

pub(crate) fn eventually<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(found) = poll() {
            return found;
        }
        assert!(start.elapsed() < TIMEOUT, "timed out after {TIMEOUT:?}: {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

pub(crate) fn wait(what: &str, mut holds: impl FnMut() -> bool) {
    eventually(what, || holds().then_some(()));
}

pub(crate) fn grant(key: &[u8], token: u64) -> Effect<'_> {
    Effect::Grant { key, owner: 1, token, lease_secs: 250 }
}

pub(crate) fn outcome_of(pending: &mpsc::Receiver<BatchOutcome>) -> BatchOutcome {
    pending.recv_timeout(TIMEOUT).expect("every batch has an outcome")
}
