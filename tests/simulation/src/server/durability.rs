//! Checks that whatever a node acknowledges is durable at that moment, so that no power loss is needed to
//! detect a violation.
//!
//! The storage layer reports each position that it has stored. That position counts only if the kernel confirms
//! that a power loss would change none of the log's files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use ticketing_cluster::NodeId;
use ticketing_cluster::observer::{Command, Milestone, Position};
use ticketing_kernel::Host;

use super::{current, with};
use crate::context::Context;

const DIRECTORY: &str = "data/node";

static STATE: Mutex<State> = Mutex::new(State { durable: BTreeMap::new(), voters: Vec::new() });

struct State {
    durable: BTreeMap<NodeId, (Host, Position)>,
    /// As of the last committed entry.
    voters: Vec<BTreeSet<NodeId>>,
}

fn lock() -> MutexGuard<'static, State> {
    STATE.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) fn observe(id: NodeId, milestone: Milestone, position: Position) {
    let Some(slot) = current() else { return };
    with(slot, |ctx, node| match milestone {
        Milestone::Stored => {
            let host = node.machine.host;
            // redb truncates its free pages after a commit, without a sync.
            let counts =
                |path: &PathBuf| !path.ends_with("log.redb") || host.unwritten_paths().contains(path);
            if !host.unsynced_paths().iter().any(|path| is_part_of_log(path) && counts(path)) {
                lock().durable.insert(id, (host, position));
            }
        }
        Milestone::Acknowledged if ctx.plan.durable => {
            let durable = lock().durable.get(&id).copied();
            if !durable.is_some_and(|(host, durable)| covers(host, durable, position)) {
                let durable = durable.map(|(_, durable)| durable);
                let unsynced = node.machine.host.unsynced_paths();
                ctx.ledger.fail(
                    "Durability",
                    format!(
                        "node {slot} acknowledges {position:?}, but has {durable:?}; unsynced: {unsynced:?}"
                    ),
                );
            }
        }
        Milestone::Acknowledged => {}
    });
}

/// Requires that a quorum has an entry on disk when a node first applies it. The ledger requires that of
/// every change which a client learns of.
pub(super) fn check_commit(ctx: &mut Context, index: u64, term: u64, command: &Command) {
    let state = &mut *lock();
    let has_entry = |id: &&NodeId| {
        state
            .durable
            .get(id)
            .is_some_and(|&(host, durable)| durable.term >= term && has_entries(host, durable, index + 1))
    };
    // The entry may have committed under a later membership, which has one of these sets.
    let is_durable =
        state.voters.iter().any(|voters| voters.iter().filter(has_entry).count() > voters.len() / 2);
    if ctx.plan.durable && !ctx.ledger.is_closed && !state.voters.is_empty() && !is_durable {
        ctx.ledger.fail("Durability", format!("entry {index} is applied, but no quorum has it on disk"));
    }
    if let Command::Membership { voters, .. } = command {
        state.voters.clone_from(voters);
    }
}

/// The watermark may lag behind, and a snapshot is written concurrently.
fn is_part_of_log(path: &Path) -> bool {
    let name = path.strip_prefix(DIRECTORY).ok().and_then(Path::to_str);
    Path::new(DIRECTORY).starts_with(path)
        || name.is_some_and(|name| name == "log.redb" || name.starts_with("journal-"))
}

fn covers(host: Host, durable: Position, acknowledged: Position) -> bool {
    // The leader of a later term may already have replaced the entries.
    durable.term > acknowledged.term
        || (durable.term, durable.voted_for) == (acknowledged.term, acknowledged.voted_for)
            && has_entries(host, durable, acknowledged.end)
}

/// Whether the log or a durable snapshot has the entries before `end`. A node can rewrite the snapshot that it has
/// just installed, and either copy will do.
fn has_entries(host: Host, durable: Position, end: u64) -> bool {
    durable.end >= end
        || host.durable_paths().iter().any(|path| {
            let name = path.strip_prefix(DIRECTORY).ok().and_then(Path::to_str);
            name.and_then(|name| name.strip_prefix("snapshot-")?.parse().ok()) >= Some(end)
        })
}
