//! Describes the plan in progress to operators.

use serde::{Deserialize, Serialize};

use crate::node::Running;
use crate::tasks::membership::view::View;
use crate::types::plan::{Goal, Plan};

/// A membership change in progress. Members are given by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanStatus {
    /// Plans are numbered consecutively from 1.
    pub id: u64,
    /// `resize` or `replace`.
    pub kind: String,
    /// The members after a resize, or the member to replace.
    pub members: Vec<String>,
    /// The members that a resize adds.
    pub adding: Vec<String>,
    /// The members that a resize removes.
    pub removing: Vec<String>,
    /// `joining` (a new process has yet to be admitted), `catching_up`, or `switching` (the voters are
    /// changing, and the plan can no longer be aborted).
    pub phase: String,
    /// The members that delay the plan. Only the leader knows which ones have caught up.
    pub waiting_for: Vec<String>,
}

impl Running {
    /// The ID of the latest plan, and its progress unless it has ended.
    pub(crate) fn plan_status(&self) -> (u64, Option<PlanStatus>) {
        let view = self.view();
        (view.registry.last_plan(), view.registry.plan().map(|plan| describe(&view, plan)))
    }
}

fn describe(view: &View, plan: &Plan) -> PlanStatus {
    let name = |slot: &u8| view.roster.name(*slot).to_owned();
    let resize = match &plan.goal {
        Goal::Resize(resize) => resize,
        Goal::Replace { slot } => {
            return PlanStatus {
                id: plan.id,
                kind: "replace".to_owned(),
                members: vec![name(slot)],
                phase: "joining".to_owned(),
                waiting_for: vec![name(slot)],
                ..PlanStatus::default()
            };
        }
    };
    let (before, after, voters) = (plan.roster.slots(), resize.target.slots(), view.voters());
    let is_ready =
        |slot| if view.leader_term.is_some() { view.is_ready(slot) } else { voters.contains_key(&slot) };
    let pending = after.iter().filter(|slot| !view.is_switching() && !is_ready(**slot)).collect::<Vec<_>>();
    let phase = match pending.first() {
        _ if view.is_switching() => "switching",
        Some(next) if view.node_of(**next).is_none() => "joining",
        Some(_) | None => "catching_up",
    };
    PlanStatus {
        id: plan.id,
        kind: "resize".to_owned(),
        members: resize.target.names(),
        adding: after.difference(&before).map(name).collect(),
        removing: before.difference(&after).map(name).collect(),
        phase: phase.to_owned(),
        waiting_for: pending.into_iter().map(name).collect(),
    }
}
