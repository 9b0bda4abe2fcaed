//! Peer RPC kinds, and the messages that openraft does not define.

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::types::raft::{LogId, Member, NodeId, SnapshotMeta, Vote};

/// The kinds of peer calls. The numbers 2, 4, 8, 32 and 33 had other meanings in earlier releases, and must not be reused.
pub(crate) mod kind {
    /// Queries the identity and state of a process. To any process.
    pub(crate) const HELLO: u8 = 1;
    /// Starts the cluster once all founders have accepted. To the first founder.
    pub(crate) const BEGIN: u8 = 3;
    /// Allows a member to be replaced while its node is alive. To the leader.
    pub(crate) const REPLACE: u8 = 5;
    /// Makes the process a founder of a new cluster, with a restart grace period in seconds. To an uninitialized process.
    pub(crate) const FORM_IN_GRACE: u8 = 6;
    /// Queries `--peer-round-trip`, in milliseconds. To any process.
    pub(crate) const ROUND_TRIP: u8 = 7;
    /// Transfers leadership to the given member, or to the best candidate. To the leader.
    pub(crate) const HAND_OVER: u8 = 9;
    /// Queries the release. To any process.
    pub(crate) const RELEASE: u8 = 10;
    /// Queries the admin address, if there is one. To any process.
    pub(crate) const ADMIN: u8 = 11;
    /// Starts a [plan](super::PlanRequest). To the leader.
    pub(crate) const PLAN: u8 = 34;
    /// Queries the configuration. To any process.
    pub(crate) const DESCRIBE: u8 = 35;
    /// Reports the address of the leader. To a member that does not replicate.
    pub(crate) const INVITE: u8 = 36;
    /// Queries the digest of the access policy, if there is one. To any process.
    pub(crate) const POLICY: u8 = 37;
    /// Queries MACs of the secrets, to compare them. To any process.
    pub(crate) const SECRETS: u8 = 44;
    /// Queries the lock history. To any node of the caller's cluster.
    pub(crate) const HISTORY: u8 = 46;
    /// Queries whether a running cluster expects a member at this address. To an uninitialized process.
    pub(crate) const EXPECTED_BY: u8 = 38;
    /// Queries the [profile](crate::types::fitness::Profile). To any process.
    pub(crate) const PROFILE: u8 = 39;
    /// Requests admission by member name. To the leader. The response includes the roster. Both also say whether the
    /// caller is a *duplicate*: a leader has found its member running at another address since the caller started.
    pub(crate) const JOIN_UNLESS_DUPLICATE: u8 = 47;
    /// Aborts the membership changes in progress, and returns what was aborted. To the leader.
    pub(crate) const ABORT: u8 = 48;
    /// Queries the vote, without restarting the election timeout. From a leader that lacks or confirms its quorum.
    pub(crate) const PROBE: u8 = 49;
    /// Queries a number that changes whenever log entries arrive. The request says whether the follower is stalled.
    /// From the leader, to a follower that has stopped acknowledging entries.
    pub(crate) const RECEIPTS: u8 = 50;
    /// Raft `AppendEntries`.
    pub(crate) const APPEND: u8 = 16;
    /// Raft `RequestVote`.
    pub(crate) const VOTE: u8 = 17;
    /// Raft `PreVote`.
    pub(crate) const PRE_VOTE: u8 = 18;
    /// A snapshot chunk.
    pub(crate) const SNAPSHOT: u8 = 19;
    /// Raft leadership transfer (`TimeoutNow`).
    pub(crate) const TRANSFER: u8 = 20;
    /// Queries what the calling node has [acknowledged](super::Acknowledged). To any node of its cluster.
    pub(crate) const ACKNOWLEDGED: u8 = 24;
    /// Reports that the log of the calling node has regressed. To any node of its cluster.
    pub(crate) const REGRESSED: u8 = 25;
    /// Checks that a forced new cluster is allowed, and returns a token floor. To a surviving node.
    pub(crate) const CHECK_FORCE: u8 = 26;
    /// As [`FORM_IN_GRACE`], but the node abandons its current cluster. To a surviving node.
    pub(crate) const FORCE_FORM: u8 = 27;
}

/// The response to [`kind::HELLO`]: the identity and state of a process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hello {
    /// Its cluster ID, or zero.
    pub(crate) cluster: u128,
    /// Its node ID, or zero.
    pub(crate) node: NodeId,
    /// Its index in `slots`, and its configured addresses.
    pub(crate) member: Option<Member>,
    /// A random identifier that is unique to the process.
    pub(crate) incarnation: u128,
    /// Whether its cluster is permanently lost.
    pub(crate) quorum_lost: bool,
    /// Whether its cluster has started.
    pub(crate) begun: bool,
    /// The leader, if known.
    pub(crate) leader: Option<Member>,
    /// The member names in its configuration.
    pub(crate) slots: Vec<String>,
    /// Whether it knows that the caller has been replaced.
    pub(crate) retired: bool,
    /// The ID of the cluster that this member belonged to previously. Zero if there was none or it
    /// was not recorded.
    pub(crate) previous_cluster: u128,
    /// An upper bound of all tokens that it knows to have been issued.
    pub(crate) token_floor: u64,
}

impl Hello {
    /// The member name of the process.
    pub(crate) fn name(&self) -> Option<&str> {
        self.slots.get(usize::from(self.member.as_ref()?.slot)).map(String::as_str)
    }
}

/// The initial configuration of a new cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Form {
    pub(crate) cluster: u128,
    /// The first fencing token.
    pub(crate) first_token: u64,
    /// Ordered by member index. A founder's node ID is its index plus 1.
    pub(crate) founders: Vec<Founder>,
    /// The ID of the lost cluster that this one replaces, or zero.
    pub(crate) predecessor: u128,
    /// Whether the operator passed `--new-identity`.
    pub(crate) new_identity: bool,
    /// The restart grace period in seconds, or `None` if this process does not know it. It is sent separately,
    /// and not stored, because the log records the grace period.
    #[serde(skip)]
    pub(crate) restart_grace_secs: Option<u8>,
    /// An operator has declared the majority of `predecessor` lost. Neither sent nor stored.
    #[serde(skip)]
    pub(crate) is_forced: bool,
}

/// One of the first nodes of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Founder {
    pub(crate) incarnation: u128,
    pub(crate) member: Member,
}

/// The request of [`kind::JOIN_UNLESS_DUPLICATE`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct JoinByName {
    pub(crate) incarnation: u128,
    pub(crate) name: String,
    pub(crate) peer: String,
    pub(crate) client: String,
    pub(crate) is_durable: bool,
}

/// The request of [`kind::PLAN`]. The index of the variant is part of its encoding.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum PlanRequest {
    /// The target, in the syntax of `--cluster`.
    Resize(String),
}

/// The response to a join request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum JoinResponse {
    /// The caller is admitted to this cluster under this node ID.
    Admitted { cluster: u128, node: NodeId },
    /// The responder is not the leader. Contains the leader, if known.
    NotLeader(Option<Member>),
    /// The request is rejected for this reason, and can be retried.
    NotNow(String),
}

/// A node's term and last log entry, ordered by term first.
///
/// A node that keeps its state never falls below a position that it has acknowledged: only the leader of a
/// later term can truncate entries that the node acknowledged in an earlier one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct LogPosition {
    pub(crate) term: u64,
    pub(crate) last: Option<LogId>,
}

/// The response to [`kind::ACKNOWLEDGED`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Acknowledged {
    /// The highest position that the caller has acknowledged to the responding process.
    pub(crate) position: LogPosition,
    /// The last entry that the responding node knows to be committed.
    pub(crate) committed: Option<LogId>,
}

/// A snapshot chunk. Chunks are sent in order on one connection.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotChunk {
    pub(crate) vote: Vote,
    pub(crate) meta: SnapshotMeta,
    /// The size of the whole snapshot in bytes.
    pub(crate) total: u64,
    /// The offset of this chunk.
    pub(crate) offset: u64,
    pub(crate) bytes: bytes::Bytes,
}

/// The response to a snapshot chunk.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum ChunkResponse {
    /// Send the next chunk.
    More,
    /// The snapshot was installed, or rejected because this vote is higher.
    Whole(Vote),
    /// Restart from the first chunk, for this reason.
    Again(String),
}

/// Serializes a message.
pub(crate) fn encode(message: &impl Serialize) -> Vec<u8> {
    // Serializing a derived type to memory cannot fail. If it did, the receiver would reject the
    // empty message.
    postcard::to_vec(message).unwrap_or_default()
}

/// Deserializes a message, rejecting trailing bytes.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    // `Display` omits the cause: it prints only "Pop" for truncated input.
    postcard::from_bytes_exact(bytes).map_err(|error| format!("invalid encoding: {error:?}"))
}
