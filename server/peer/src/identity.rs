//! The identities of clusters, nodes and connections.

use std::fmt;

/// A cluster ID: 128 random bits, generated at initialization. All zeros means no cluster.
///
/// ```
/// use ticketing_peer::ClusterId;
/// assert!(ClusterId::default().is_none());
/// assert_eq!(ClusterId([0xab; 16]).to_string(), "abababababababababababababababab");
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct ClusterId(pub [u8; 16]);

impl ClusterId {
    /// Whether there is no cluster yet.
    #[must_use]
    pub fn is_none(self) -> bool {
        self == Self::default()
    }

    /// Whether both are known and differ.
    pub(crate) fn contradicts(self, other: Self) -> bool {
        !self.is_none() && !other.is_none() && self != other
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterId({self})")
    }
}

/// The identity of a node, either claimed by itself or expected by a dialler.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub struct PeerIdentity {
    /// The cluster ID. Zero for an uninitialized process, or if the dialler accepts any cluster.
    pub cluster: ClusterId,
    /// The node ID. Zero for an uninitialized process, or if the dialler accepts any node.
    pub node: u64,
}

impl PeerIdentity {
    /// No cluster and no node: an uninitialized process, or a wildcard.
    pub const ANONYMOUS: Self = Self { cluster: ClusterId([0; 16]), node: 0 };
}

impl fmt::Display for PeerIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.node {
            0 => f.write_str("a process without a node ID")?,
            node => write!(f, "node {node}")?,
        }
        if self.cluster.is_none() { Ok(()) } else { write!(f, " of cluster {}", self.cluster) }
    }
}

/// The identities on an authenticated connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link {
    /// The dialler.
    pub from: PeerIdentity,
    /// The node that the dialler expected.
    pub meant: PeerIdentity,
    /// The listener.
    pub answering: PeerIdentity,
}
