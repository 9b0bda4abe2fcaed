//! The leader's loop that takes one membership [step](super::step) at a time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::{Instant, sleep, timeout};
use tracing::info;

use crate::node::{Inner, Running, lock};
use crate::tasks::membership::catch_up::CatchUp;
use crate::tasks::membership::expiry::Expiry;
use crate::tasks::membership::step::Step;
use crate::tasks::membership::view::View;
use crate::tasks::transfer::TRANSFER_TIMEOUT;
use crate::types::plan::PlanError;
use crate::types::raft::{Command, NodeId};
use crate::types::succession::Reason;

/// Interval between checks. An admission or a plan triggers a check immediately.
const INTERVAL: Duration = Duration::from_millis(100);

/// Runs until it is dropped.
pub(crate) async fn run(inner: Arc<Inner>, running: Arc<Running>) {
    let mut catch_up = CatchUp::default();
    let mut expiry = Expiry::default();
    loop {
        running.measure(&mut catch_up);
        let view = running.view();
        running.peers.retain(|node| view.nodes.contains_key(&node) || view.registry.is_replacement(node));
        let expired = expiry.update(Instant::now(), &view);
        match view.leader_term.and_then(|_| view.next_step(&inner.config.slots).or(expired)) {
            Some(Step::SetVoters(voters)) if !voters.contains(&running.node) => {
                running.step_down(&inner, &voters).await;
                sleep(INTERVAL).await;
            }
            Some(step) => {
                if running.take(step, &view).await.is_err() {
                    sleep(INTERVAL).await;
                }
            }
            None => drop(timeout(INTERVAL, running.coordination.changed.notified()).await),
        }
    }
}

impl Running {
    fn measure(&self, catch_up: &mut CatchUp) {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let matched = metrics.replication.iter().flatten();
        let matched = matched.map(|(node, at)| (*node, at.map_or(0, |at| at.index)));
        let caught_up = catch_up.update(Instant::now(), metrics.last_log_index.unwrap_or(0), matched);
        *lock(&self.coordination.caught_up) = caught_up;
    }

    /// A leader that removed itself would stop without draining its clients.
    async fn step_down(&self, inner: &Inner, remaining: &BTreeSet<NodeId>) {
        let candidates = || {
            let targets = self.transfer_targets().into_iter().filter(|node| remaining.contains(node));
            inner.successors(Reason::Departure, &targets.collect::<Vec<_>>())
        };
        if let Some(heir) = candidates().into_iter().min() {
            info!(heir, "transferring leadership before this node is replaced or removed");
            self.hand_over(TRANSFER_TIMEOUT, candidates).await;
        }
    }

    async fn take(&self, step: Step, view: &View) -> Result<(), PlanError> {
        let permit = self.confirm(view).await?;
        match step {
            Step::SetAddresses => permit.change(ChangeMembers::SetNodes(view.nodes.clone())).await?,
            Step::StartPlan(goal) => {
                permit.write(view.plan(goal)).await?;
                info!("serving as the only voter until the other members have joined");
            }
            Step::EndPlan { is_complete } => {
                let id = view.registry.last_plan();
                permit.write(Command::EndPlan { id, is_complete }).await?;
                if is_complete {
                    info!(plan = id, members = self.roster().names().join(","), "resize complete");
                } else {
                    info!(plan = id, "outdated membership plan cancelled");
                }
            }
            Step::WithdrawReplacement(voter) => permit.withdraw_replacement(voter).await?,
            Step::AddLearner(node, member) => {
                permit.change(ChangeMembers::AddNodes([(node, member)].into())).await?;
            }
            Step::RemoveLearners(nodes) => permit.change(ChangeMembers::RemoveNodes(nodes)).await?,
            Step::SetVoters(voters) => {
                if view.configs.len() > 1 {
                    info!("completing a membership change started by an earlier leader");
                }
                permit.change(ChangeMembers::ReplaceAllVoters(voters.clone())).await?;
                for (slot, old) in view.voters().into_iter().filter(|(_, old)| !voters.contains(old)) {
                    let name = view.roster.name(slot);
                    match view.registry.replacement(slot).filter(|new| voters.contains(&new.node)) {
                        Some(new) => info!(name, old, new = new.node, "member replaced"),
                        None => info!(name, old, "member removed"),
                    }
                }
            }
        }
        Ok(())
    }
}
