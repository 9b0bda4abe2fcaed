//! What a process reports about itself before a resize or an address change.

use serde::{Deserialize, Serialize};
use ticketing_peer::ClusterId;

use crate::types::cluster_state::NodeId;
use crate::types::slots::{Slot, Slots};

/// The response to [`DESCRIBE`](super::calls::kind::DESCRIBE). Its checks return messages for the operator.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Description {
    /// Zero if the process is empty, like `node`.
    pub(crate) cluster: u128,
    pub(crate) node: NodeId,
    /// Its `--slot`.
    pub(crate) name: String,
    /// Its `--cluster`.
    pub(crate) slots: String,
    pub(crate) is_durable: bool,
    /// It is not being readdressed, and dials some member at an address that `slots` does not have.
    pub(crate) uses_other_addresses: bool,
}

impl Description {
    /// Checks that the process runs as `slot`, and is empty or a node of `cluster`.
    pub(crate) fn check_identity(&self, cluster: ClusterId, slot: &Slot) -> Result<(), String> {
        let theirs = ClusterId(self.cluster.to_be_bytes());
        if self.cluster != 0 && theirs != cluster {
            return Err(format!("it is a node of another cluster, {theirs}: check the address"));
        }
        if self.name != slot.name {
            return Err(format!("it runs as member {}: check the address and its --slot", self.name));
        }
        Ok(())
    }

    pub(crate) fn check_member_list(&self, expected: &Slots) -> Result<(), String> {
        if self.slots.parse().is_ok_and(|slots| expected.has_same_members(&slots)) {
            return Ok(());
        }
        Err(format!("it has a different member list ({}): restart it with the same --cluster", self.slots))
    }
}
