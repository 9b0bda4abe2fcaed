//! The format number rises before the directory has data that an earlier release cannot read.

use openraft::storage::RaftStateMachine as _;
use ticketing_engine::{Effect, Replica, record};

use super::*;
use crate::state::image::Image;
use crate::state::registry::Registry;
use crate::types::raft::SnapshotMeta;

fn format_number(directory: &Path) -> u32 {
    checkpoint::Checkpoint::open(&directory.join("node/log.redb")).unwrap().read().unwrap().format.number()
}

/// Returns the format numbers after a crash that follows `write`, after a shutdown, and after another run.
fn formats_after(write: impl AsyncFnOnce(&mut OpenedNode)) -> [u32; 3] {
    let directory = tempfile::tempdir().unwrap();
    let (dir, mut node) = open(directory.path());
    runtime().block_on(write(&mut node));
    let crashed = copy_directory(directory.path());
    drop((node, dir));
    let after_crash = format_number(crashed.path());
    let (dir, mut node) = open(crashed.path());
    runtime().block_on(node.log.save_vote(&vote(9))).unwrap();
    drop((node, dir));
    [after_crash, format_number(directory.path()), format_number(crashed.path())]
}

fn batch(effects: &[Effect<'_>]) -> Command {
    let mut record = Vec::new();
    record::encode(effects.iter().copied(), &mut record);
    Command::Batch { term: 1, run: 1, seq: 1, record: record.into(), proposed_at: ProposedAt::default() }
}

#[test]
fn an_extended_entry_raises_the_format_permanently() {
    let (key, owner, token, lease_secs, limit) = (&b"k"[..], 1, 1, 9, 2);
    let grant = Effect::Grant { key, owner, token, lease_secs };
    let share = Effect::Share { key, owner, token, lease_secs, generation: 1, slot: 0, limit };
    let marker = Effect::Wait {
        key: b"deferred 0",
        owner: token,
        place: 1,
        wait_secs: 0,
        waited_ms: 0,
        lease_secs: 0,
    };
    for (command, expected) in [
        (batch(&[grant, Effect::Renew { key, token, lease_secs, held_secs: 1 }]), [2, 1, 1]),
        (batch(&[grant, marker]), [2, 1, 1]),
        (batch(&[share]), [4, 3, 3]),
        (batch(&[grant, Effect::Declare { key, token, value: b"v" }]), [4, 3, 3]),
        (batch(&[grant, Effect::WaitWithLimit { key, owner, place: 1, lease_secs, limit }]), [4, 3, 3]),
        (Command::Level { level: 4 }, [4, 3, 3]),
        (Command::Level { level: 5 }, [6, 5, 5]),
        (Command::Level { level: 6 }, [8, 7, 7]),
    ] {
        let second = Entry { log_id: log_id(1, 1), payload: EntryPayload::Normal(command) };
        let formats = formats_after(async |node| {
            append(&mut node.log, [entry(1, 0)]).await;
            append(&mut node.log, [second.clone()]).await;
        });
        assert_eq!(formats, expected, "{second:?}");
    }
}

#[test]
fn the_level_of_a_snapshot_raises_the_format_without_a_log_entry() {
    for (level, expected) in [(0, [2, 1, 1]), (4, [4, 3, 3]), (5, [6, 5, 5]), (6, [8, 7, 7])] {
        let mut image = Image { replica: Replica::new([1, 2]), registry: Registry::default() };
        image.registry.raise_level(level).unwrap();
        let meta = SnapshotMeta { last_log_id: Some(log_id(1, 7)), ..SnapshotMeta::default() };
        let formats =
            formats_after(async |node| node.state_machine.install_snapshot(&meta, image).await.unwrap());
        assert_eq!(formats, expected);
    }
}
