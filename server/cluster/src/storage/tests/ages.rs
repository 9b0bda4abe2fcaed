//! How old a node that comes back takes what it had for.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use openraft::EntryPayload;
use openraft::storage::{RaftLogStorage as _, RaftSnapshotBuilder as _, RaftStateMachine as _};
use redb::TableDefinition;
use ticketing_engine::{Effect, Nanos, SECOND, record};

use super::{all, append, config, entry, identity, log_id, runtime};
use crate::storage::checkpoint::builder;
use crate::storage::data_dir::{DataDir, Opened};
use crate::storage::lifetime::Uptime;
use crate::types::config::Config;
use crate::types::lease_age::ProposedAt;
use crate::types::raft::{Command, Entry, proposed_at};

/// What the clock of a process shows when it begins. It stands still: nothing takes time here.
const NOW: Nanos = 5_000 * SECOND;

/// How long the machine of each test has been up, in seconds. A thousand more is another boot.
static UP: [AtomicU64; 4] = [const { AtomicU64::new(0) }; 4];

fn uptime<const TEST: usize>() -> Option<Uptime> {
    let up = UP[TEST].load(Ordering::Relaxed);
    Some(Uptime { boot: (up / 1_000).to_string(), time: up % 1_000 * SECOND })
}

/// The node in this folder when the machine has been up for so many seconds.
fn open<const TEST: usize>(folder: &Path, up: u64) -> (DataDir, Opened) {
    UP[TEST].store(up, Ordering::Relaxed);
    let mut dir = DataDir::take(folder).unwrap();
    dir.uptime = uptime::<TEST>;
    let config = Config { clock: || NOW, ..config() };
    let opened = match dir.find(&config).unwrap() {
        Some(found) => found,
        None => dir.begin(&identity(), &config).unwrap(),
    };
    (dir, opened)
}

/// An epoch, and a grant in it that was proposed so many seconds ago.
pub(super) fn granted(seconds_ago: u64) -> [Entry; 2] {
    let epoch = Command::Epoch { term: 1, run: 1, first_token: 1 };
    let mut bytes = Vec::new();
    let grant = Effect::Grant { key: b"key", owner: 1, token: 5, lease_secs: 250 };
    record::encode([grant].into_iter(), &mut bytes);
    let proposed_at = ProposedAt::at(NOW - seconds_ago * SECOND);
    let batch = Command::Batch { term: 1, run: 1, seq: 1, record: bytes.into(), proposed_at };
    let entry = |index, command| Entry { log_id: log_id(1, index), payload: EntryPayload::Normal(command) };
    [entry(0, epoch), entry(1, batch)]
}

/// In seconds, rounded: the system is exact to a hundredth.
fn age(since: Nanos) -> u64 {
    (NOW - since + SECOND / 2) / SECOND
}

/// How long ago the first batch in the log was proposed.
fn age_in_the_log(opened: &mut Opened) -> u64 {
    let entries = runtime().block_on(all(&mut opened.log));
    age(entries.iter().find_map(proposed_at).unwrap().since(Nanos::MAX))
}

/// How long ago the lock was granted, as the applied state has it.
fn age_of_the_lock(opened: &Opened) -> u64 {
    age(opened.state_machine.latest().replica.table().get(b"key").unwrap().since)
}

/// Applies what the log holds, and has a snapshot stand for it.
pub(super) fn compact(opened: &mut Opened) {
    let Opened { log, state_machine, .. } = opened;
    runtime().block_on(async {
        let entries = all(log).await;
        let last = entries.last().unwrap().log_id;
        let entries = entries.into_iter().map(|entry| Ok((entry, None)));
        state_machine.apply(futures_util::stream::iter(entries)).await.unwrap();
        state_machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
        log.purge(last).await.unwrap();
    });
}

/// When a node comes back whose machine had been up for 100 seconds, and how old what was ten
/// seconds old is then.
const COMES_BACK: [(u64, u64, &str); 3] = [
    (120, 30, "it was away for twenty seconds"),
    (1_003, 10, "a boot takes nobody knows how long"),
    (2_900, 10, "however long ago that was"),
];

#[test]
fn entries_grow_older_while_the_node_is_away() {
    for (up, age, why) in COMES_BACK {
        let folder = tempfile::tempdir().unwrap();
        let (dir, mut opened) = open::<0>(folder.path(), 100);
        runtime().block_on(append(&mut opened.log, granted(10)));
        drop((opened, dir));
        let (_dir, mut opened) = open::<0>(folder.path(), up);
        assert_eq!(age_in_the_log(&mut opened), age, "{why}");
    }
}

#[test]
fn what_a_snapshot_holds_grows_older_too() {
    for (up, age, why) in COMES_BACK {
        let folder = tempfile::tempdir().unwrap();
        let (dir, mut opened) = open::<1>(folder.path(), 100);
        runtime().block_on(append(&mut opened.log, granted(10)));
        compact(&mut opened);
        drop((opened, dir));
        let (_dir, opened) = open::<1>(folder.path(), up);
        assert_eq!(age_of_the_lock(&opened), age, "{why}");
    }
}

/// It knows nothing of ages: what it has written in the meantime is not as old as what stood
/// in its place.
#[test]
fn a_server_of_the_first_release_was_there_in_between() {
    const LOG: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");
    let folder = tempfile::tempdir().unwrap();
    let (dir, mut opened) = open::<2>(folder.path(), 100);
    runtime().block_on(append(&mut opened.log, granted(10)));
    drop((opened, dir));
    // The same index in another term.
    let database = builder().open(folder.path().join("node/log.redb")).unwrap();
    let transaction = database.begin_write().unwrap();
    let other = crate::storage::record::seal(&1_u64.to_be_bytes(), &entry(2, 1)).unwrap();
    transaction.open_table(LOG).unwrap().insert(1, &other[..]).unwrap();
    transaction.commit().unwrap();
    drop(database);
    let (_dir, mut opened) = open::<2>(folder.path(), 130);
    assert_eq!(age_in_the_log(&mut opened), 0, "nobody knows, so it counts from here");
    runtime().block_on(append(&mut opened.log, [entry(2, 2)]));
    drop((opened, _dir));
    let (_dir, mut opened) = open::<2>(folder.path(), 150);
    assert_eq!(age_in_the_log(&mut opened), 20, "from there, and not anew with each start");
}

#[test]
fn a_snapshot_that_is_not_the_one_that_was_dated_counts_from_here() {
    let (folder, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    for (folder, seconds_ago) in [(&folder, 10), (&other, 20)] {
        let (_dir, mut opened) = open::<3>(folder.path(), 100);
        runtime().block_on(append(&mut opened.log, granted(seconds_ago)));
        compact(&mut opened);
    }
    let snapshot = |folder: &Path| folder.join("node/snapshot-2");
    std::fs::copy(snapshot(other.path()), snapshot(folder.path())).unwrap();
    let (_dir, opened) = open::<3>(folder.path(), 200);
    assert_eq!(age_of_the_lock(&opened), 20, "as old as it says, and no older");
}
