//! What nodes say to each other beside what openraft has them say.

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::types::raft::{LogId, Member, NodeId, SnapshotMeta, Vote};

/// Kinds of calls.
pub(crate) mod kind {
    /// Who are you? To anybody.
    pub(crate) const HELLO: u8 = 1;
    /// Take part in a new cluster. To a blank process.
    pub(crate) const FORM: u8 = 2;
    /// Begin: every founder is there. To the first founder.
    pub(crate) const BEGIN: u8 = 3;
    /// Let me have my slot back. To the leader.
    pub(crate) const JOIN: u8 = 4;
    /// Let a new process take this slot while the old one still lives. To the leader.
    pub(crate) const REPLACE: u8 = 5;
    /// As [`FORM`], and how many seconds the new cluster grants nothing.
    pub(crate) const FORM_IN_GRACE: u8 = 6;
    /// How long a round trip were you told to expect? In milliseconds. To anybody.
    pub(crate) const ROUND_TRIP: u8 = 7;
    /// Which records can you read, and is the upgrade of your cluster finished? A number, see
    /// [`ClusterState`](crate::ClusterState), and yes or no. To anybody. The question holds the identity
    /// of the cluster that it comes from if the upgrade is finished there, and else nothing.
    pub(crate) const RECORDS: u8 = 8;
    /// Hand the leadership to the node in this slot, or to whichever fits best. To the leader.
    pub(crate) const HAND_OVER: u8 = 9;
    /// Which release are you? To anybody.
    pub(crate) const RELEASE: u8 = 10;
    /// Where do operators reach you? An address, or nothing. To anybody.
    pub(crate) const ADMIN: u8 = 11;
    /// Raise the feature level to the highest that this release supports. To the leader.
    pub(crate) const RAISE_LEVEL: u8 = 32;
    /// Entries of the log.
    pub(crate) const APPEND: u8 = 16;
    /// Will you vote for me?
    pub(crate) const VOTE: u8 = 17;
    /// Would you?
    pub(crate) const PRE_VOTE: u8 = 18;
    /// A piece of a snapshot.
    pub(crate) const SNAPSHOT: u8 = 19;
    /// Lead in my place.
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

/// Ends what is said to a call that this version does not know. Older ones say it in the same
/// words.
pub(crate) const NOT_KNOWN: &str = "are not known here";

/// What a process says of itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hello {
    /// Zero: none.
    pub(crate) cluster: u128,
    /// Zero: none.
    pub(crate) node: NodeId,
    /// The slot that it fills, with the addresses that it was configured with.
    pub(crate) member: Option<Member>,
    /// Drawn when it began: two processes never have the same.
    pub(crate) incarnation: u128,
    /// Its identity has ended.
    pub(crate) quorum_lost: bool,
    /// Its cluster has begun.
    pub(crate) begun: bool,
    /// Where the leader is reached, if it knows.
    pub(crate) leader: Option<Member>,
    /// The names of the slots that it was configured with.
    pub(crate) slots: Vec<String>,
    /// To whom it says so is a node no more, as far as it knows.
    pub(crate) retired: bool,
    /// The identity that a process in its slot belonged to before; zero: none, or
    /// nobody has noted it.
    pub(crate) former: u128,
    /// Of identities until now, no token above this one is known here.
    pub(crate) token_floor: u64,
}

/// A new cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Form {
    pub(crate) cluster: u128,
    /// Tokens begin here.
    pub(crate) first_token: u64,
    /// By slot; the node id of a founder is its slot + 1.
    pub(crate) founders: Vec<Founder>,
    /// The identity that this one follows, which has ended; zero: none.
    pub(crate) instead_of: u128,
    /// Somebody has said that a new identity is to begin where there were others.
    pub(crate) new_identity: bool,
    /// How many seconds nothing is granted; `None`: nobody has told this process. It is not part of
    /// the message, which older nodes read too, nor of what is on disk: the log has it.
    #[serde(skip)]
    pub(crate) restart_grace_secs: Option<u8>,
    /// An operator has declared the majority of `instead_of` lost. Neither sent nor stored.
    #[serde(skip)]
    pub(crate) is_forced: bool,
}

/// One of the first nodes of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Founder {
    pub(crate) incarnation: u128,
    pub(crate) member: Member,
}

/// Who asks for its slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Join {
    pub(crate) incarnation: u128,
    pub(crate) member: Member,
}

/// The answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Joined {
    /// You are this node of this cluster.
    Admitted { cluster: u128, node: NodeId },
    /// Not here. The leader is there.
    NotLeader(Option<Member>),
    /// Not now, because of this.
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

/// A piece of a snapshot. Pieces come in order, on one connection.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Piece {
    pub(crate) vote: Vote,
    pub(crate) meta: SnapshotMeta,
    /// Bytes of the whole.
    pub(crate) total: u64,
    /// Where this piece begins.
    pub(crate) offset: u64,
    pub(crate) bytes: bytes::Bytes,
}

/// How far a snapshot has come.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Received {
    /// The next piece, please.
    More,
    /// It is installed, or refused for this greater vote.
    Whole(Vote),
    /// Begin again.
    Again(String),
}

/// As bytes.
pub(crate) fn encode(message: &impl Serialize) -> Vec<u8> {
    // Writing to memory what derives its form cannot fail; an empty message is
    // refused by whoever reads it.
    postcard::to_allocvec(message).unwrap_or_default()
}

/// From bytes, all of them.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    match postcard::take_from_bytes(bytes) {
        Ok((message, [])) => Ok(message),
        Ok((_, rest)) => Err(format!("{} bytes too many", rest.len())),
        Err(error) => Err(error.to_string()),
    }
}
