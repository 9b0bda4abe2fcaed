//! Errors of cluster initialization.

use ticketing_peer::ClusterId;

use crate::types::tokens::{MAX_TOKEN_FLOOR, WrongClock};

/// The reason why cluster initialization failed.
#[derive(Debug, thiserror::Error)]
pub enum InitError {
    /// The token floor leaves too few fencing tokens.
    #[error("token floor {0} is too high: the maximum is {MAX_TOKEN_FLOOR}")]
    TokenFloor(u64),
    /// This machine's clock cannot provide the first token.
    #[error(transparent)]
    Clock(#[from] WrongClock),
    /// A member is unreachable.
    #[error(
        "node {name} is unreachable at {address}: {problem}. It must already be running, with the same peer secret and TLS settings"
    )]
    Unreachable {
        /// The member name.
        name: String,
        /// Its peer address.
        address: String,
        /// The connection error.
        problem: String,
    },
    /// A member has a different member list.
    #[error("node {name} has a different member list ({theirs}): give every server the same --cluster")]
    MemberListMismatch {
        /// The member name.
        name: String,
        /// The member names in its configuration.
        theirs: String,
    },
    /// A different member responded at this address.
    #[error(
        "expected node {name} at {address}, but a different member responded: check --cluster and --slot"
    )]
    WrongMember {
        /// The expected member name.
        name: String,
        /// The peer address.
        address: String,
    },
    /// A member is configured with different addresses for itself.
    #[error(
        "node {name} was configured with the addresses {peer}@{client}: give every server, and this command, the same --cluster"
    )]
    OtherAddresses {
        /// The member name.
        name: String,
        /// The peer address in its configuration.
        peer: String,
        /// The client address in its configuration.
        client: String,
    },
    /// A cluster already exists.
    #[error(
        "node {name} is in cluster {identity} already: nothing was changed. To change its members or addresses, \
         use `resize`, `replace` or --readdress. Only if a majority of its disks is permanently lost, \
         --new-identity --force sets the surviving data aside and creates a new cluster"
    )]
    Exists {
        /// The member name.
        name: String,
        /// Its cluster ID.
        identity: ClusterId,
    },
    /// The existing cluster is permanently lost.
    #[error(
        "cluster {identity} is permanently lost: a majority of its nodes lost their state. If their data directories \
         still exist, correct their --data-dir. Otherwise use --new-identity to replace the cluster"
    )]
    ClusterLost {
        /// The cluster ID.
        identity: ClusterId,
    },
    /// A member has a record of a previous cluster.
    #[error(
        "node {name} was in cluster {identity} but has lost its state. If the other nodes have too, that cluster is \
         permanently lost: use --new-identity to replace it"
    )]
    StateLost {
        /// The member name.
        name: String,
        /// The previous cluster ID.
        identity: ClusterId,
    },
    /// A member rejected the request.
    #[error("node {name} cannot be initialized: {problem}")]
    Refused {
        /// The member name.
        name: String,
        /// The reason.
        problem: String,
    },
    /// The system's random number generator failed.
    #[error("cannot generate random bytes: {0}")]
    Random(getrandom::Error),
}
