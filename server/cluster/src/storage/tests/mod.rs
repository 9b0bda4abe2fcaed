//! Tests of the durable log under crashes, corruption and I/O faults.

mod ages;
mod backend;
mod damage;
mod delays;
mod group_commit;
mod kill;
mod lost_data;
mod retention;
mod space;
mod suite;
mod torn;

use std::path::{Path, PathBuf};

use openraft::EntryPayload;
use openraft::storage::{RaftLogReader as _, RaftLogStorage as _, RaftLogStorageExt as _};

use crate::node::Cluster;
use crate::storage::checkpoint;
use crate::storage::data_dir::DataDir;
use crate::storage::error::DataDirError;
use crate::storage::format::Format;
use crate::storage::identity::Identity;
use crate::storage::log::Log;
use crate::storage::opened_node::OpenedNode;
use crate::storage::wal::Wal;
use crate::types::config::Config;
use crate::types::lease_age::ProposedAt;
use crate::types::raft::{Command, Entry, LogId, Vote};
use crate::types::slots::Slots;
use crate::types::timing::Timing;

pub(crate) fn clock() -> u64 {
    5_000_000_000_000
}

/// The configuration of the second member.
pub(crate) fn config() -> Config {
    let secret = ticketing_peer::Secret::new(b"a secret for the tests").unwrap();
    Config {
        slots: "a=h1:1@h1:2,b=h2:1@h2:2,c=h3:1@h3:2".parse::<Slots>().unwrap(),
        slot: 1,
        peer: ticketing_peer::Config { secret, tls: None, limits: ticketing_peer::Limits::default() },
        timing: Timing::default(),
        clock,
        hash_seed: [1, 2],
        data_dir: None,
        log_memory: crate::types::config::LOG_MEMORY,
        state_dir: None,
    }
}

fn identity() -> Identity {
    let member = config().member(1).unwrap();
    Identity {
        cluster: 0xabc,
        node: 2,
        incarnation: 77,
        member,
        slots: config().slots.names().into(),
        form: None,
    }
}

fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(term.into(), index)
}

fn vote(term: u64) -> Vote {
    Vote::new(term, 1)
}

/// An entry whose content is unique to its term and index.
fn entry(term: u64, index: u64) -> Entry {
    let record = format!("entry {index} of term {term}").into_bytes().into();
    let command = Command::Batch { term, run: 1, seq: index, record, proposed_at: ProposedAt::default() };
    Entry { log_id: log_id(term, index), payload: EntryPayload::Normal(command) }
}

fn same(left: &[Entry], right: &[Entry]) -> bool {
    let bytes = |entries: &[Entry]| entries.iter().map(crate::types::calls::encode).collect::<Vec<_>>();
    bytes(left) == bytes(right)
}

/// Asserts that the error message contains all of `wanted`.
#[track_caller]
fn assert_says(error: &impl ToString, wanted: &[&str]) {
    let error = error.to_string();
    assert!(wanted.iter().all(|wanted| error.contains(wanted)), "{error}");
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()
}

/// Opens the node in this directory, creating it if necessary.
fn open(directory: &Path) -> (DataDir, OpenedNode) {
    let dir = DataDir::take(directory).unwrap();
    let opened = match dir.find(&config()).unwrap() {
        Some(found) => found,
        None => dir.create_node(&identity(), &config()).unwrap(),
    };
    (dir, opened)
}

/// Moves the log of a closed node into its checkpoint, as a bloated WAL or the shutdown of an earlier release does.
fn end_wal(directory: &Path) {
    let checkpoint = checkpoint::Checkpoint::open(&directory.join("node/log.redb")).unwrap();
    let mut contents = checkpoint.read().unwrap();
    let mut wal = Wal::read(Box::new(directory.join("node")), &mut contents).unwrap();
    checkpoint.end_wal(&contents).unwrap();
    wal.clear().unwrap();
}

/// The files of a data directory, relative to it.
fn files(directory: &Path) -> Vec<PathBuf> {
    let in_node = std::fs::read_dir(directory.join("node")).unwrap();
    in_node.map(|file| Path::new("node").join(file.unwrap().file_name())).chain(["lock".into()]).collect()
}

/// A copy of a data directory. If the original is open, the copy is what a kill would leave.
fn copy_directory(directory: &Path) -> tempfile::TempDir {
    let copy = tempfile::tempdir().unwrap();
    std::fs::create_dir(copy.path().join("node")).unwrap();
    // The writer commits a clock reading every second. The watermark must not get ahead of the WAL.
    let copy_file = |file: &Path| std::fs::copy(directory.join(file), copy.path().join(file));
    let watermark = Path::new("node/acknowledged");
    copy_file(watermark).unwrap();
    for file in files(directory).iter().filter(|file| *file != watermark) {
        copy_file(file).unwrap();
    }
    copy
}

async fn append(log: &mut Log, entries: impl IntoIterator<Item = Entry>) {
    let entries = entries.into_iter().collect::<Vec<_>>();
    log.blocking_append(entries).await.unwrap();
}

async fn all(log: &mut Log) -> Vec<Entry> {
    log.try_get_log_entries(..).await.unwrap()
}

/// Peers would treat a node that reports no identity as one that has lost its state.
#[tokio::test]
async fn a_recovered_node_reports_its_identity_immediately() {
    let directory = tempfile::tempdir().unwrap();
    drop(open(directory.path()));
    let config = Config { data_dir: Some(directory.path().to_owned()), ..config() };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let cluster = Cluster::start(config, listener).await.unwrap();
    // The runtime is single-threaded, so no spawned task has run yet.
    assert_eq!(cluster.0.hello().cluster, 0xabc);
    assert_eq!((cluster.0.hello().node, cluster.0.hello().incarnation), (2, 77));
}

/// The second process would rewrite the database while the first one commits to it.
#[test]
fn an_open_database_is_not_touched_after_its_lock_file_was_deleted() {
    let directory = tempfile::tempdir().unwrap();
    let _first = open(directory.path());
    std::fs::remove_file(directory.path().join("lock")).unwrap();
    let database = std::fs::File::open(directory.path().join("node/log.redb")).unwrap();
    database.set_modified(std::time::UNIX_EPOCH).unwrap();
    let second = DataDir::take(directory.path()).unwrap().find(&config());
    assert!(matches!(second, Err(DataDirError::InUse(_))));
    assert_eq!(database.metadata().unwrap().modified().unwrap(), std::time::UNIX_EPOCH);
}

#[test]
fn a_node_recovers_its_whole_state() {
    let directory = tempfile::tempdir().unwrap();
    let runtime = runtime();
    let (dir, OpenedNode { mut log, identity, .. }) = open(directory.path());
    assert_eq!(identity, super::tests::identity());
    assert!(log.is_pristine());
    let before = runtime.block_on(async {
        log.save_vote(&vote(3)).await.unwrap();
        append(&mut log, (0..10).map(|index| entry(1, index))).await;
        append(&mut log, (10..20).map(|index| entry(2, index))).await;
        log.truncate_after(Some(log_id(2, 14))).await.unwrap();
        append(&mut log, (15..30).map(|index| entry(3, index))).await;
        log.save_committed(Some(log_id(3, 20))).await.unwrap();
        all(&mut log).await
    });
    drop((log, dir));
    let (dir, OpenedNode { mut log, identity, .. }) = open(directory.path());
    assert_eq!(identity, super::tests::identity());
    assert!(!log.is_pristine());
    runtime.block_on(async {
        assert!(same(&all(&mut log).await, &before));
        assert_eq!(before.len(), 30);
        assert_eq!(log.read_vote().await.unwrap(), Some(vote(3)));
        assert_eq!(log.read_committed().await.unwrap(), Some(log_id(3, 20)), "persisted on close");
        log.truncate_after(Some(log_id(3, 24))).await.unwrap();
    });
    drop((log, dir));
    let (_dir, OpenedNode { mut log, .. }) = open(directory.path());
    runtime.block_on(async {
        assert!(same(&all(&mut log).await, &before[..25]), "truncated entries stay removed");
    });
}

#[test]
fn an_earlier_format_is_raised_by_the_first_write_and_not_by_opening() {
    let directory = tempfile::tempdir().unwrap();
    drop(open(directory.path()));
    let checkpoint = || checkpoint::Checkpoint::open(&directory.path().join("node/log.redb")).unwrap();
    checkpoint().set_metadata(Format::from_number(1).unwrap(), &identity(), &[]).unwrap();
    let format = || checkpoint().read().unwrap().format.number();
    drop(open(directory.path()));
    assert_eq!(format(), 1);

    let (dir, OpenedNode { mut log, .. }) = open(directory.path());
    runtime().block_on(log.save_vote(&vote(1))).unwrap();
    drop((log, dir));
    assert_eq!(format(), 8);
}
