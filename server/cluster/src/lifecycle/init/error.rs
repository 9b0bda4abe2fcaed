//! Why a cluster was not initialised.

use ticketing_peer::ClusterId;

use crate::types::tokens::HIGHEST_FLOOR;

/// Why a cluster was not initialised.
#[derive(Debug, thiserror::Error)]
pub enum InitError {
    /// There would soon be no tokens left.
    #[error("no tokens are left above {0}: the token floor is at most {HIGHEST_FLOOR}")]
    TokenFloor(u64),
    /// Somebody does not answer.
    #[error(
        "node {name} does not answer at {address}: {problem}. A server must run there already, with the same peer secret and TLS settings"
    )]
    Unreachable {
        /// The node.
        name: String,
        /// Where it was looked for.
        address: String,
        /// What happened.
        problem: String,
    },
    /// Somebody was configured otherwise.
    #[error("node {name} was configured with other nodes ({theirs}): give every server the same --cluster")]
    OtherSlots {
        /// The node.
        name: String,
        /// The names that it knows.
        theirs: String,
    },
    /// A process that fills another slot answers.
    #[error(
        "{address} is meant to be node {name}, but another one answers there: check --cluster and --slot"
    )]
    OtherSlot {
        /// The node.
        name: String,
        /// The address.
        address: String,
    },
    /// It would be looked for where it is not.
    #[error(
        "node {name} was configured with the addresses {peer}@{client}: give every server, and this command, the same --cluster"
    )]
    OtherAddresses {
        /// The node.
        name: String,
        /// What it takes for the address of its peers.
        peer: String,
        /// What it takes for that of its clients.
        client: String,
    },
    /// There is a cluster already.
    #[error(
        "node {name} is in cluster {identity} already: nothing was changed. Only if a majority of its machines is lost \
         for good, --new-identity --force sets the surviving data aside and creates a new cluster"
    )]
    Exists {
        /// The node.
        name: String,
        /// Its cluster.
        identity: ClusterId,
    },
    /// There was one, and it has ended.
    #[error(
        "cluster {identity} has ended, as the memory of a majority is lost; --new-identity begins a new one in its place"
    )]
    Ended {
        /// The cluster.
        identity: ClusterId,
    },
    /// There was one, as somebody has noted.
    #[error(
        "node {name} was in cluster {identity}, whose state its process has forgotten. If the others have forgotten it too, that \
         cluster has ended: --new-identity begins a new one in its place"
    )]
    Used {
        /// The node.
        name: String,
        /// The cluster.
        identity: ClusterId,
    },
    /// Somebody would grant locks too early.
    #[error(
        "node {name} runs an older version, which grants locks at once although leases of a former cluster may still run: upgrade \
         it first. If none can run any more, say so with --restart-grace 0"
    )]
    NoGrace {
        /// The node.
        name: String,
    },
    /// Somebody does not take part.
    #[error("node {name} does not take part: {problem}")]
    Refused {
        /// The node.
        name: String,
        /// Why.
        problem: String,
    },
    /// No random bytes.
    #[error("the system gives no random bytes: {0}")]
    Random(getrandom::Error),
}
