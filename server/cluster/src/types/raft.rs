//! The openraft type configuration and the log's commands. No other crate uses openraft types.

use std::fmt;

use bytes::Bytes;
use openraft::impls::{BoxedErrorSource, InlineBatch, leader_id_std};
use openraft::type_config::alias;
use openraft::vote::RaftLeaderId;
use openraft::{ChangeMembers, EntryPayload, RaftTypeConfig};
use serde::{Deserialize, Serialize};

pub(crate) use crate::types::cluster_state::NodeId;
use crate::types::lease_age::ProposedAt;
pub(crate) use crate::types::member::Member;
use crate::types::plan::Plan;
use crate::types::report::Report;
use crate::types::runtime::Runtime;

/// The first node ID issued to a replacement. Founders have the IDs 1 to 5.
pub(crate) const FIRST_REPLACEMENT_ID: NodeId = 1 << 32;

/// Approximate memory use of a few members with their addresses, in bytes.
const MEMBERS_WEIGHT: usize = 1024;

/// The payload of a log entry.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Command {
    /// The effects of one batch, decided by the engine of this epoch.
    Batch {
        term: u64,
        run: u64,
        seq: u64,
        record: Bytes,
        /// Not serialized, because it is meaningful only on the clock of this process.
        #[serde(skip)]
        proposed_at: ProposedAt,
    },
    /// Starts a leadership epoch. No batch of an earlier epoch takes effect after it, and no token
    /// below `first_token` is issued.
    Epoch { term: u64, run: u64, first_token: u64 },
    /// Admits the process `incarnation` as `member`, under a new node ID.
    Admit { incarnation: u128, member: Member },
    /// The feature level is at least this from now on. Releases below level 3 cannot decode it.
    Level { level: u8 },
    /// Starts a plan, which supersedes a pending replacement. Needs feature level 5.
    Plan(Box<Plan>),
    /// Completes or aborts the plan `id`. Needs feature level 5.
    EndPlan { id: u64, is_complete: bool },
}

/// The result of applying a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Applied {
    /// The command took effect.
    Done,
    /// The command had no effect: its epoch has ended, or it is out of sequence.
    Skipped,
}

impl Command {
    /// Approximate memory use in bytes.
    pub(crate) fn weight(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Batch { record, .. } => record.len(),
                Self::Epoch { .. } | Self::Level { .. } | Self::EndPlan { .. } => 0,
                Self::Plan(_) => MEMBERS_WEIGHT,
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
            Self::Epoch { term, run, .. } => write!(f, "start of epoch {term}.{run}"),
            Self::Admit { member, .. } => write!(f, "admission of member {}", member.slot),
            Self::Level { level } => write!(f, "feature level {level}"),
            Self::Plan(plan) => write!(f, "start of plan {}", plan.id),
            Self::EndPlan { id, .. } => write!(f, "end of plan {id}"),
        }
    }
}

// Omits the record, because keys are user data.
impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The openraft type configuration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Types;

impl RaftTypeConfig for Types {
    type D = Command;
    type R = Applied;
    type NodeId = NodeId;
    type Node = Member;
    type Term = u64;
    // Standard Raft: at most one leader per term, so a term identifies its leader.
    type LeaderId = leader_id_std::LeaderId<u64, NodeId>;
    type Vote = openraft::impls::Vote<Self::LeaderId>;
    type Membership = Membership;
    type MembershipEdit = ChangeMembers<NodeId, Member>;
    type Payload = EntryPayload<Command, Membership>;
    type Entry = openraft::Entry<<Self::LeaderId as RaftLeaderId>::Committed, Self::Payload>;
    type AsyncRuntime = Runtime;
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
pub(crate) type Membership = openraft::Membership<NodeId, Member>;
pub(crate) type Vote = alias::VoteOf<Types>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<Types>;
pub(crate) type StoredMembership = alias::StoredMembershipOf<Types>;

/// Approximate memory use of an entry, in bytes.
pub(crate) fn weight(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Blank => size_of::<Entry>(),
        EntryPayload::Normal(command) => size_of::<Entry>() + command.weight(),
        EntryPayload::Membership(_) => size_of::<Entry>() + MEMBERS_WEIGHT,
    }
}

/// The term in which an entry was proposed.
pub(crate) fn term(entry: &Entry) -> u64 {
    *entry.log_id.leader_id
}

/// The time from which an entry's leases count, or `None` if it is not a batch.
pub(crate) const fn proposed_at(entry: &Entry) -> Option<ProposedAt> {
    match &entry.payload {
        EntryPayload::Normal(Command::Batch { proposed_at, .. }) => Some(*proposed_at),
        EntryPayload::Normal(_) | EntryPayload::Membership(_) | EntryPayload::Blank => None,
    }
}

/// Like [`proposed_at`], but mutable.
pub(crate) const fn proposed_at_mut(entry: &mut Entry) -> Option<&mut ProposedAt> {
    match &mut entry.payload {
        EntryPayload::Normal(Command::Batch { proposed_at, .. }) => Some(proposed_at),
        EntryPayload::Normal(_) | EntryPayload::Membership(_) | EntryPayload::Blank => None,
    }
}
