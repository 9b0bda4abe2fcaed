//! The identity of a node: its cluster ID, node ID and member.

use serde::{Deserialize, Serialize};
use ticketing_peer::ClusterId;

use crate::types::calls::Form;
use crate::types::raft::{Member, NodeId};
use crate::types::roster::Roster;

/// The persistent identity of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    pub(crate) cluster: u128,
    pub(crate) node: NodeId,
    /// The incarnation of the process that created this node.
    pub(crate) incarnation: u128,
    /// The addresses under which the cluster knows this node.
    pub(crate) member: Member,
    /// The members when this node joined. The log has any later changes.
    pub(crate) slots: Roster,
    /// The initial cluster configuration, if this node is a founder.
    pub(crate) form: Option<Form>,
}

impl Identity {
    pub(crate) fn cluster_id(&self) -> ClusterId {
        ClusterId(self.cluster.to_be_bytes())
    }
}

/// Generates a cluster ID or an incarnation.
pub(crate) fn random() -> Result<u128, getrandom::Error> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes)?;
    Ok(u128::from_le_bytes(bytes))
}
