//! Group commit: pending writes share an fsync, none is acknowledged before it is durable, and a
//! failed disk is never written again.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use openraft::EntryPayload;
use openraft::storage::{IOFlushed, RaftLogStorage as _};
use openraft::type_config::TypeConfigExt as _;
use openraft::type_config::alias::OneshotReceiverOf;
use tokio::task::unconstrained;

use super::backend::{Disk, Files, find, initialize};
use super::{entry, runtime, vote};
use crate::storage::log::Log;
use crate::storage::store::RecoveredState;
use crate::storage::writer::Writer;
use crate::types::raft::{Command, Entry, Types};

type Flushed = OneshotReceiverOf<Types, io::Result<()>>;

fn log(disk: &Disk) -> Log {
    Log::durable(RecoveredState::default(), Arc::new(Writer::start(initialize(disk)).unwrap()))
}

async fn append(log: &mut Log, entry: Entry) -> Flushed {
    let (sender, flushed) = Types::oneshot();
    log.append([entry], IOFlushed::<Types>::signal(sender)).await.unwrap();
    flushed
}

fn large(index: u64, bytes: usize) -> Entry {
    let mut large = entry(1, index);
    if let EntryPayload::Normal(Command::Batch { record, .. }) = &mut large.payload {
        *record = vec![7; bytes].into();
    }
    large
}

fn entries_on(disk: &Disk) -> usize {
    find(disk.synced(), None).unwrap().1.entries.len()
}

#[test]
fn writes_share_an_fsync_and_are_acknowledged_after_it() {
    let disk = Disk::default();
    let mut log = log(&disk);
    disk.set_sync(Duration::from_millis(50), false);
    let syncs_before = disk.syncs().len();
    // The durable files at the time of each acknowledgement.
    let mut acknowledged = Vec::<(usize, Files)>::new();
    runtime().block_on(async {
        disk.hold(true);
        let at_once = |index| unconstrained(append(&mut log, entry(1, index))).now_or_never();
        let waiting = (0..200).map(at_once).collect::<Option<Vec<_>>>();
        disk.hold(false);
        let waiting = waiting.expect("append does not block");
        for (count, flushed) in (1..).zip(waiting) {
            flushed.await.unwrap().unwrap();
            let synced = disk.synced();
            acknowledged.pop_if(|(_, before)| *before == synced);
            acknowledged.push((count, synced));
        }
        log.save_vote(&vote(9)).await.unwrap();
        assert_eq!(find(disk.synced(), None).unwrap().1.vote, Some(vote(9)), "the vote is durable");
    });
    let syncs = disk.syncs().len() - syncs_before;
    assert!(syncs <= 5, "{syncs} syncs for 200 entries and a vote");
    for (count, synced) in acknowledged {
        let there = find(synced, None).unwrap().1.entries.len();
        assert!(there >= count, "{count} entries were acknowledged, but only {there} were durable");
    }
}

#[test]
fn writes_are_acknowledged_in_order() {
    let disk = Disk::default();
    let mut log = log(&disk);
    disk.hold(true);
    // Disable tokio's cooperative budget, which would reorder the polls.
    runtime().block_on(unconstrained(async {
        let mut waiting = FuturesUnordered::new();
        for index in 0..500 {
            let flushed = append(&mut log, entry(1, index)).await;
            waiting.push(async move { flushed.await.map(|_| index) });
        }
        // Poll all futures once, so that they then complete in the order in which they are woken.
        let early = waiting.next().now_or_never();
        disk.hold(false);
        assert!(early.is_none());
        let mut acknowledged = Vec::new();
        while let Some(index) = waiting.next().await {
            acknowledged.push(index.unwrap());
        }
        assert!(acknowledged.is_sorted(), "{acknowledged:?}");
    }));
}

#[test]
fn a_failed_fsync_fails_all_later_writes() {
    let disk = Disk::default();
    let mut log = log(&disk);
    runtime().block_on(async {
        append(&mut log, entry(1, 0)).await.await.unwrap().unwrap();
        disk.set_sync(Duration::ZERO, true);
        let error = append(&mut log, entry(1, 1)).await.await.unwrap().unwrap_err().to_string();
        assert!(error.contains("journal-") && error.contains("the disk is broken"), "{error}");
        // The disk appears to recover.
        disk.set_sync(Duration::ZERO, false);
        assert!(append(&mut log, entry(1, 2)).await.await.unwrap().is_err());
        assert!(log.save_vote(&vote(3)).await.is_err());
        assert!(log.truncate_after(None).await.is_err());
    });
    drop(log);
    assert_eq!(entries_on(&disk), 1);
}

#[test]
fn a_full_disk_loses_nothing_that_was_acknowledged() {
    let disk = Disk::default();
    let mut log = log(&disk);
    disk.set_capacity(Some(2 << 20));
    let acknowledged = runtime().block_on(async {
        for index in 0.. {
            if let Err(error) = append(&mut log, large(index, 100_000)).await.await.unwrap() {
                assert_eq!(error.kind(), io::ErrorKind::StorageFull);
                assert!(error.to_string().contains("Free disk space, then restart"), "{error}");
                return usize::try_from(index).unwrap();
            }
        }
        unreachable!("the disk was never full")
    });
    drop(log);
    assert!(acknowledged > 5);
    let there = entries_on(&disk);
    assert!((acknowledged..=acknowledged + 1).contains(&there), "{there} of {acknowledged}");
}

#[test]
fn a_slow_disk_applies_backpressure() {
    let disk = Disk::default();
    let mut log = log(&disk);
    disk.hold(true);
    runtime().block_on(async {
        let mut taken = 0;
        while taken < 100 {
            // The write is enqueued even if the caller then blocks.
            let flushed = append(&mut log, large(taken, 4 << 20)).boxed().now_or_never();
            taken += 1;
            if flushed.is_none() {
                break;
            }
        }
        // The queue holds 64 MiB, and the writer has already taken the first few entries.
        assert!((16..=25).contains(&taken), "{taken}");
        disk.hold(false);
        append(&mut log, entry(1, taken)).await.await.unwrap().unwrap();
    });
}
