//! The identity of a node: its cluster ID, node ID and member.

use std::path::Path;

use serde::{Deserialize, Serialize};
use ticketing_peer::ClusterId;

use crate::storage::error::DataDirError;
use crate::types::calls::Form;
use crate::types::config::Config;
use crate::types::raft::{Member, NodeId};

/// The persistent identity of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    pub(crate) cluster: u128,
    pub(crate) node: NodeId,
    /// The incarnation of the process that created this node.
    pub(crate) incarnation: u128,
    /// The addresses under which the cluster knows this node.
    pub(crate) member: Member,
    /// The names of all members.
    pub(crate) slots: Vec<String>,
    /// The initial cluster configuration, if this node is a founder.
    pub(crate) form: Option<Form>,
}

impl Identity {
    pub(crate) fn cluster_id(&self) -> ClusterId {
        ClusterId(self.cluster.to_be_bytes())
    }

    /// Checks that `config` describes this node.
    pub(super) fn check_config(&self, config: &Config, directory: &Path) -> Result<(), DataDirError> {
        let path = directory.to_owned();
        let ours = config.slots.names();
        if self.slots != ours {
            return Err(DataDirError::OtherSlots {
                path,
                theirs: describe_members(&self.slots),
                ours: describe_members(&ours),
            });
        }
        let Member { slot, peer, client } = &self.member;
        let name = |slot: u8| ours.get(usize::from(slot)).cloned().unwrap_or_default();
        if *slot != config.slot {
            return Err(DataDirError::OtherSlot { path, theirs: name(*slot), ours: name(config.slot) });
        }
        // A standalone server has no peers, so its address may change.
        if let Some(member) = config.member(*slot).filter(|member| *member != self.member && ours.len() > 1) {
            let theirs = format!("{peer}@{client}");
            let ours = format!("{}@{}", member.peer, member.client);
            return Err(DataDirError::OtherAddress { path, node: name(*slot), theirs, ours });
        }
        Ok(())
    }
}

/// Generates a cluster ID or an incarnation.
pub(crate) fn random() -> Result<u128, getrandom::Error> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes)?;
    Ok(u128::from_le_bytes(bytes))
}

fn describe_members(slots: &[String]) -> String {
    match slots {
        [_] => "a standalone server".to_owned(),
        slots => format!("a cluster of {}", slots.join(", ")),
    }
}
