//! Reports the applied log and the acknowledgements to a simulation's checkers. A server sets no observer.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::OnceLock;

use bytes::Bytes;
use openraft::EntryPayload;
use ticketing_engine::{Epoch, Replica, Seq};

use crate::types::raft;

/// Called after each change of any replica in this process. It must not call into the node.
pub static OBSERVER: OnceLock<Observer> = OnceLock::new();

/// Receives the log index and the new state: the locks, and the rest, which is the membership and the registry.
pub type Observer = fn(u64, Change, &Replica, &dyn Debug);

/// Called by the node with this ID when it stores or acknowledges a position. It must not call into the node.
pub static DURABILITY_OBSERVER: OnceLock<fn(raft::NodeId, Milestone, Position)> = OnceLock::new();

/// Called whenever the restore of an engine has advanced. It may block, to simulate a larger table.
pub static RESTORE_OBSERVER: OnceLock<fn()> = OnceLock::new();

/// What a node has done with a [`Position`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Milestone {
    /// It has committed the position to its WAL, or recovered it.
    Stored,
    /// It is about to acknowledge an append, a vote or a snapshot.
    Acknowledged,
}

/// A node's vote and the end of its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The term of the vote, or 0.
    pub term: u64,
    /// The node that it has voted for or follows, or 0.
    pub voted_for: raft::NodeId,
    /// The index after the last entry.
    pub end: u64,
}

pub(crate) fn stored(node: raft::NodeId, vote: Option<raft::Vote>, end: u64) {
    report(node, Milestone::Stored, vote, end);
}

pub(crate) fn acknowledged(node: raft::NodeId, vote: raft::Vote, last: Option<raft::LogId>) {
    report(node, Milestone::Acknowledged, Some(vote), last.map_or(0, |last| last.index.saturating_add(1)));
}

fn report(node: raft::NodeId, milestone: Milestone, vote: Option<raft::Vote>, end: u64) {
    if let Some(observe) = DURABILITY_OBSERVER.get() {
        let (term, voted_for) = vote.map_or((0, 0), |vote| (vote.leader_id.term, vote.leader_id.voted_for));
        observe(node, milestone, Position { term, voted_for, end });
    }
}

/// The cause of a replica's new state.
#[derive(Debug)]
pub enum Change {
    /// The entry took effect.
    Applied(Entry),
    /// The entry had no effect.
    Skipped(Entry),
    /// A snapshot was installed, from the leader or from disk.
    Snapshot,
}

/// A committed log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The term in which it was appended.
    pub term: u64,
    /// Its payload.
    pub command: Command,
}

/// The payload of an entry, as far as it concerns locks and membership.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the fields are the arguments of `Replica::begin` and `Replica::apply`")]
pub enum Command {
    /// Starts a leadership epoch.
    Epoch { epoch: Epoch, first_token: u64 },
    /// The effects of one batch.
    Batch { epoch: Epoch, seq: Seq, record: Bytes },
    /// Admits a node under a new ID.
    Admit,
    /// Starts a plan.
    Plan,
    /// Completes or aborts a plan.
    EndPlan,
    /// Sets the voters (two sets during joint consensus) and the number of learners.
    Membership { voters: Vec<BTreeSet<u64>>, learners: usize },
    /// Any other entry.
    Other,
}

impl Entry {
    pub(crate) fn of(entry: &raft::Entry) -> Self {
        let command = match entry.payload {
            EntryPayload::Normal(raft::Command::Epoch { term, run, first_token }) => {
                Command::Epoch { epoch: Epoch { term, run }, first_token }
            }
            EntryPayload::Normal(raft::Command::Batch { term, run, seq, ref record, .. }) => {
                Command::Batch { epoch: Epoch { term, run }, seq, record: record.clone() }
            }
            EntryPayload::Normal(raft::Command::Admit { .. }) => Command::Admit,
            EntryPayload::Normal(raft::Command::Plan(_)) => Command::Plan,
            EntryPayload::Normal(raft::Command::EndPlan { .. }) => Command::EndPlan,
            EntryPayload::Membership(ref membership) => Command::Membership {
                voters: membership.get_joint_config().clone(),
                learners: membership.non_write_voter_ids().count(),
            },
            EntryPayload::Normal(_) | EntryPayload::Blank => Command::Other,
        };
        Self { term: *entry.log_id.leader_id, command }
    }
}
