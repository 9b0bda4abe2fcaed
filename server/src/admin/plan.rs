//! Describes a membership change for operators.

use ticketing_cluster::PlanStatus;

/// One line, which `resize`, both `status` commands and the status page display.
pub(crate) fn summary(plan: &PlanStatus) -> String {
    let change = if plan.kind == "replace" {
        format!("replacing {}", plan.members.join(", "))
    } else if plan.removing.is_empty() {
        format!("adding {}", plan.adding.join(", "))
    } else {
        format!("removing {}", plan.removing.join(", "))
    };
    let phase = plan.phase.replace('_', " ");
    if plan.waiting_for.is_empty() {
        format!("{change}: {phase}")
    } else {
        format!("{change}: {phase} (waiting for {})", plan.waiting_for.join(", "))
    }
}
