//! The sizes that bound the log in memory, on disk and in one message.

use super::*;
use crate::storage::store::Write;
use crate::types::raft::weight;

/// An entry of exactly this weight.
fn weighing(index: u64, bytes: usize) -> Entry {
    let with_record = |len| {
        let record = vec![1; len].into();
        let batch =
            Command::Batch { term: 1, run: 1, seq: index, record, proposed_at: ProposedAt::default() };
        Entry { log_id: log_id(1, index), payload: EntryPayload::Normal(batch) }
    };
    with_record(bytes - weight(&with_record(0)))
}

#[tokio::test]
async fn the_weight_and_the_purge_point_follow_the_entries() {
    let mut log = Log::default();
    append(&mut log, (0..10).map(|index| weighing(index, 1000))).await;
    assert_eq!(log.weight(), 10_000);
    let points = [10_001, 9001, 9000, 2500, 0].map(|keep| log.purge_point(keep));
    assert_eq!(points, [None, None, Some(0), Some(6), Some(9)]);

    log.purge(log_id(1, 2)).await.unwrap();
    assert_eq!((log.weight(), log.purge_point(6000)), (7000, Some(3)));
    log.truncate_after(Some(log_id(1, 7))).await.unwrap();
    assert_eq!((log.weight(), log.purge_point(0)), (5000, Some(7)));
}

#[tokio::test]
async fn a_message_has_up_to_128_kib_and_at_least_one_entry() {
    let mut log = Log::default();
    append(&mut log, (0..).zip([64, 64, 1, 200, 1, 1]).map(|(index, kib)| weighing(index, kib << 10))).await;
    for (start, expected) in [(0, 2), (1, 2), (2, 1), (3, 1), (4, 2)] {
        assert_eq!(log.limited_get_log_entries(start, 6).await.unwrap().len(), expected, "from {start}");
    }
}

#[tokio::test]
async fn a_wal_that_consists_of_its_entries_needs_no_purge() {
    let directory = tempfile::tempdir().unwrap();
    let (_dir, mut node) = open(directory.path());
    for index in 0..3 {
        append(&mut node.log, [weighing(index, 1000)]).await;
        assert!(!node.log.needs_purge());
    }
}

/// In these tests, a file grows in steps of 1 KiB and rotates at 2 KiB.
#[test]
fn a_wal_file_is_preallocated_by_at_most_one_step() {
    let disk = backend::Disk::default();
    let mut store = backend::initialize(&disk);
    for index in 0..40 {
        store.commit(&[Write::Append(vec![entry(1, index)])], None).unwrap();
        for (name, bytes) in disk.synced().iter().filter(|(name, _)| name.starts_with("journal-")) {
            assert!([1024, 2048, 3072].contains(&bytes.len()), "{name} has {} bytes", bytes.len());
        }
    }
}
