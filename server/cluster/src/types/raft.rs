//! The types that the log and its replication are made of. This crate alone
//! names a type of openraft.

use std::fmt;

use bytes::Bytes;
use openraft::impls::{BoxedErrorSource, InlineBatch, leader_id_std};
use openraft::type_config::alias;
use openraft::vote::RaftLeaderId;
use openraft::{EntryPayload, RaftTypeConfig};
use openraft_rt_tokio::TokioRuntime;
use serde::{Deserialize, Serialize};

pub(crate) use crate::types::cluster_state::NodeId;
use crate::types::lease_age::ProposedAt;
use crate::types::report::Report;

/// The first node ids, those of the founders, are 1 to 5. All others are greater.
pub(crate) const FIRST_LATER_ID: NodeId = 1 << 32;

/// Where a node is reached.
#[cfg_attr(test, derive(Default))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Member {
    /// Index of the slot that it fills.
    pub(crate) slot: u8,
    /// Where its peers reach it, `host:port`.
    pub(crate) peer: String,
    /// Where clients reach it, `host:port`.
    pub(crate) client: String,
}

/// What an entry of the log says.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Command {
    /// The effects of one batch, decided by the engine of this epoch.
    Batch {
        term: u64,
        run: u64,
        seq: u64,
        record: Bytes,
        /// Means nothing to another node, nor to another life of this one.
        #[serde(skip)]
        proposed_at: ProposedAt,
    },
    /// A leader begins an epoch: what comes before is all that earlier ones have left.
    /// No token below the first is given out.
    Epoch { term: u64, run: u64, first_token: u64 },
    /// The process that calls itself `incarnation` gets a node id and this slot.
    Admit { incarnation: u128, member: Member },
    /// The feature level is at least this from now on. Releases below level 3 cannot decode it.
    Level { level: u8 },
}

/// What applying a command came to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Applied {
    /// It was done.
    Done,
    /// It was of an epoch that has ended, or not the next of its epoch, and did nothing.
    Skipped,
    /// This node id was given out.
    Admitted(NodeId),
}

impl Command {
    /// Roughly how much memory it takes.
    pub(crate) fn weight(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Batch { record, .. } => record.len(),
                Self::Epoch { .. } | Self::Level { .. } => 0,
                Self::Admit { member, .. } => member.peer.len() + member.client.len(),
            }
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Batch { term, run, seq, record, .. } => {
                write!(f, "batch {seq} of epoch {term}.{run}, {} bytes", record.len())
            }
            Self::Epoch { term, run, .. } => write!(f, "epoch {term}.{run} begins"),
            Self::Admit { member, .. } => write!(f, "a node is admitted to slot {}", member.slot),
            Self::Level { level } => write!(f, "feature level {level}"),
        }
    }
}

// Keys are the users' business.
impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The bundle of types that openraft works with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Types;

impl RaftTypeConfig for Types {
    type D = Command;
    type R = Applied;
    type NodeId = NodeId;
    type Node = Member;
    type Term = u64;
    // One leader a term, so that a term names the leader.
    type LeaderId = leader_id_std::LeaderId<u64, NodeId>;
    type Vote = openraft::impls::Vote<Self::LeaderId>;
    type Payload = EntryPayload<Command, NodeId, Member>;
    type Entry = openraft::Entry<<Self::LeaderId as RaftLeaderId>::Committed, Self::Payload>;
    type AsyncRuntime = TokioRuntime;
    type Responder<T>
        = Report<T>
    where
        T: Send + 'static;
    type Batch<T>
        = InlineBatch<T>
    where
        T: Send + 'static;
    type ErrorSource = BoxedErrorSource;
}

pub(crate) type Entry = alias::EntryOf<Types>;
pub(crate) type LogId = alias::LogIdOf<Types>;
pub(crate) type Vote = alias::VoteOf<Types>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<Types>;
pub(crate) type StoredMembership = alias::StoredMembershipOf<Types>;

/// Roughly how much memory an entry takes.
pub(crate) fn weight(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Blank => size_of::<Entry>(),
        EntryPayload::Normal(command) => size_of::<Entry>() + command.weight(),
        // A handful of members with their addresses.
        EntryPayload::Membership(_) => size_of::<Entry>() + 1024,
    }
}

/// The term in which an entry was proposed.
pub(crate) fn term(entry: &Entry) -> u64 {
    *entry.log_id.leader_id
}

/// Since when the leases of an entry count; `None`: it has none.
pub(crate) const fn proposed_at(entry: &Entry) -> Option<ProposedAt> {
    match &entry.payload {
        EntryPayload::Normal(Command::Batch { proposed_at, .. }) => Some(*proposed_at),
        EntryPayload::Normal(Command::Epoch { .. } | Command::Admit { .. } | Command::Level { .. })
        | EntryPayload::Membership(_)
        | EntryPayload::Blank => None,
    }
}

/// The same, to be changed.
pub(crate) const fn proposed_at_mut(entry: &mut Entry) -> Option<&mut ProposedAt> {
    match &mut entry.payload {
        EntryPayload::Normal(Command::Batch { proposed_at, .. }) => Some(proposed_at),
        EntryPayload::Normal(Command::Epoch { .. } | Command::Admit { .. } | Command::Level { .. })
        | EntryPayload::Membership(_)
        | EntryPayload::Blank => None,
    }
}
