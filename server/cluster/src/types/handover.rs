//! The state that a leadership transfer shares with the other tasks of its node.

use tokio::sync::{Mutex, Notify, watch};

use crate::types::cluster_state::NodeId;

/// The leadership transfer of a node, if one is in progress.
#[derive(Debug, Default)]
pub(crate) struct Handover {
    /// Held for the duration of a transfer: two targets at once would split the vote.
    pub(crate) exclusive: Mutex<()>,
    /// The node that is about to take over.
    pub(crate) successor: watch::Sender<Option<NodeId>>,
    /// Notified when clients have stopped sending and their requests are committed.
    pub(crate) drained: Notify,
}
