//! Expires the permission to replace a live node, and the admission of a replacement that has stalled. Otherwise a
//! process could evict the voter at any later time.

use std::collections::BTreeMap;

use tokio::time::Instant;

use crate::tasks::membership::requests::REPLACEMENT_WINDOW;
use crate::tasks::membership::step::Step;
use crate::tasks::membership::view::{Move, View};
use crate::types::raft::NodeId;

#[derive(Debug, Default)]
pub(super) struct Expiry {
    /// The latest plan, and when it was first seen. Every node times it, so that a failover does not prolong it.
    plan: Option<(u64, Instant)>,
    /// Since when each admitted node has been unreachable while the voter that it replaces is alive.
    stalled: BTreeMap<NodeId, Instant>,
}

impl Expiry {
    /// Returns the step that removes what has expired, if anything has.
    pub(super) fn update(&mut self, now: Instant, view: &View) -> Option<Step> {
        let has_expired = |since: &Instant| now.duration_since(*since) >= REPLACEMENT_WINDOW;
        let is_stalled = |it: &Move| view.leader_term.is_some() && it.is_old_alive && !it.is_new_alive;
        let since = |it: Move| (it.new, self.stalled.get(&it.new).copied().unwrap_or(now));
        self.stalled = view.moves().filter(is_stalled).map(since).collect();

        let (plan, replaceable) = (view.registry.last_plan(), view.registry.replaceable());
        self.plan.take_if(|(timed, _)| *timed != plan);
        if has_expired(&self.plan.get_or_insert((plan, now)).1) && replaceable.is_some() {
            return Some(Step::EndPlan { is_complete: false });
        }
        // A withdrawal is an admission in the log, so it would use up a newer `replace` of the same member.
        let mut moves = view.moves().filter(|it| Some(it.old.slot) != replaceable);
        let expired = moves.find(|it| self.stalled.get(&it.new).is_some_and(has_expired))?;
        Some(Step::WithdrawReplacement(expired.old))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::tasks::membership::view::tests::{member, three_voters};
    use crate::types::plan::{Goal, Plan};

    /// A view in which the replacement of `b` has stalled, and a function that returns the step at a given minute.
    fn stalled() -> (View, impl FnMut(u64, &View) -> Option<Step>) {
        let (mut view, mut expiry, start) = (three_voters(), Expiry::default(), Instant::now());
        view.registry.admit(7, member(1, "h4"));
        assert!(expiry.update(start, &view).is_none());
        (view, move |minute, view: &View| expiry.update(start + Duration::from_secs(60 * minute), view))
    }

    fn withdraws_b(step: Option<Step>) -> bool {
        step.is_some_and(|step| matches!(step, Step::WithdrawReplacement(voter) if voter == member(1, "h2")))
    }

    fn allow_replacement(view: &mut View, slot: u8) {
        let plan = Plan { id: 1, roster: view.roster.clone(), goal: Goal::Replace { slot } };
        assert!(view.registry.start_plan(plan));
    }

    #[test]
    fn a_stalled_replacement_expires_despite_the_plan_of_another_member() {
        let (mut view, mut step_at) = stalled();
        allow_replacement(&mut view, 2);
        assert!(step_at(9, &view).is_none());
        assert!(withdraws_b(step_at(10, &view)));
    }

    #[test]
    fn a_newer_plan_gets_its_whole_window() {
        let (mut view, mut step_at) = stalled();
        allow_replacement(&mut view, 1);
        for minute in [9, 10, 18] {
            assert!(step_at(minute, &view).is_none(), "{minute}");
        }
        assert!(matches!(step_at(19, &view), Some(Step::EndPlan { is_complete: false })));
        assert!(view.registry.end_plan(1, false));
        assert!(withdraws_b(step_at(19, &view)));
    }

    #[test]
    fn a_newer_admission_gets_its_whole_window() {
        let (mut view, mut step_at) = stalled();
        view.registry.admit(8, member(1, "h5"));
        for minute in [9, 10, 18] {
            assert!(step_at(minute, &view).is_none(), "{minute}");
        }
        assert!(withdraws_b(step_at(19, &view)));
    }
}
