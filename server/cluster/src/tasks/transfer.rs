//! An operator moves the leadership.

use std::time::Duration;

use tokio::time::{Instant, timeout};
use tracing::info;

use crate::node::{Cluster, Inner};
use crate::types::calls::{NOT_KNOWN, encode, kind};
use crate::types::cluster_state::ClusterState;

/// How long another node may take to lead.
const TIME: Duration = Duration::from_secs(3);

/// How long a node may take to say that it is there.
const PATIENCE_WITH_HEIR: Duration = Duration::from_millis(500);

/// How long the leader may take to answer.
const PATIENCE: Duration = Duration::from_secs(5);

impl Cluster {
    /// Has another node lead: this one, or whichever fits best. Nobody loses a lock or a place in a queue.
    /// Any node can be asked; it asks the leader. Returns the name of the node that leads then.
    ///
    /// # Errors
    /// Why not, in words: there is no such node, it lags behind, no leader.
    pub async fn transfer_leadership(&self, to: Option<&str>) -> Result<String, String> {
        let slots = &self.0.config.slots;
        let find = |name: &str| {
            slots.index_of(name).ok_or_else(|| format!("there is no node {name:?} in this cluster"))
        };
        let to = to.map(find).transpose()?;
        let mut state = self.state();
        let before = state.borrow().leader.as_ref().map(|leader| leader.node);
        self.0.ask_leader(kind::HAND_OVER, encode(&to), async || self.0.hand_over_to(to).await).await?;
        let name = |state: &ClusterState| {
            let leader = state.leader.as_ref()?.node;
            let slot = self.0.running()?.member(leader)?.slot;
            let is_there = to.map_or(before != Some(leader), |to| to == slot);
            is_there.then(|| slots.get(slot).map(|slot| slot.name.clone()))?
        };
        let led = timeout(TIME, state.wait_for(|state| name(state).is_some())).await;
        led.ok().and_then(|state| name(&*state.ok()?)).ok_or_else(|| "no other node leads yet".to_owned())
    }
}

impl Inner {
    /// Has the leader do something: `here`, if this node leads, or else by a call.
    pub(crate) async fn ask_leader(
        &self,
        kind: u8,
        body: Vec<u8>,
        here: impl AsyncFnOnce() -> Result<(), String>,
    ) -> Result<(), String> {
        let running = self.running().ok_or("this process is in no cluster")?;
        let leader = self.state.borrow().leader.clone().ok_or("no leader is known")?;
        if leader.node == running.node {
            return here().await;
        }
        let member = running.member(leader.node).ok_or("no leader is known")?;
        let asked = running.peers.to(&member, leader.node).call(kind, body, Instant::now() + PATIENCE).await;
        asked.map(drop).map_err(|error| match error.to_string() {
            said if said.ends_with(NOT_KNOWN) => {
                "the leader runs an earlier release, which cannot do that".to_owned()
            }
            said => format!("the leader: {said}"),
        })
    }

    /// Has the node in this slot lead, or whichever fits best, in place of this one.
    pub(crate) async fn hand_over_to(&self, slot: Option<u8>) -> Result<(), String> {
        let running = self.running().ok_or("this process is in no cluster")?;
        if !running.leads() {
            return Err("this node does not lead".to_owned());
        }
        let fits = |node: &u64| {
            slot.is_none_or(|slot| running.member(*node).is_some_and(|member| member.slot == slot))
        };
        if slot.is_some() && fits(&running.node) {
            return Ok(());
        }
        let heir = || running.heirs().into_iter().filter(&fits).min();
        // One that has just died still counts as heard of.
        let answers = async |node: u64| {
            let peer = running.peers.to(&running.member(node)?, node);
            let deadline = Instant::now() + PATIENCE_WITH_HEIR;
            peer.call(kind::HELLO, Vec::new(), deadline).await.ok().map(|_| node)
        };
        let heir_that_answers = match heir() {
            Some(node) => answers(node).await,
            None => None,
        };
        let Some(node) = heir_that_answers else {
            return Err(
                "that node does not answer, or has not caught up: see `ticketing-server status`".to_owned()
            );
        };
        info!(node, "transferring leadership");
        running.hand_over(TIME, heir).await;
        if running.leads() {
            return Err(format!("no other node has begun to lead within {} s", TIME.as_secs()));
        }
        Ok(())
    }
}
