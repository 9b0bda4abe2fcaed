//! What may soon keep locks from being granted, in words for operators.

use std::collections::BTreeSet;

use ticketing_cluster::Degradation;

use crate::admin::certificates::Certificate;
use crate::admin::limits::Limit;
use crate::admin::members::{Health, Members};

/// The most urgent first. Whoever listens to the status page hears each change of them, so there is no number
/// in them that changes from one second to the next.
pub(crate) fn warnings(
    degraded: &BTreeSet<Degradation>,
    members: Option<&Members>,
    limits: &[Limit],
    certificates: &[Certificate],
) -> Vec<String> {
    let members = members.iter().flat_map(|members| &members.members).filter_map(|member| {
        let problem = match member.health {
            Health::Leads | Health::Well | Health::Unknown => return None,
            Health::Behind => "is catching up",
            Health::Slow => "is slow to answer",
            Health::Silent => "does not answer",
        };
        Some(format!("Member {} {problem}", member.slot))
    });
    let certificates = certificates.iter().filter_map(|certificate| {
        let ends = match certificate.days_left? {
            ..0 => "has ended".to_owned(),
            0 => "ends within a day".to_owned(),
            1 => "ends in 1 day".to_owned(),
            days => format!("ends in {days} days"),
        };
        Some(format!("The certificate of --{} {ends}", certificate.setting))
    });
    let limits = limits.iter().filter(|limit| limit.is_near()).map(|limit| {
        let near = if limit.is_reached() { "at" } else { "near" };
        format!("{}: {near} the limit of --{}", limit.what, limit.setting)
    });
    let degraded = degraded.iter().map(|degradation| degradation.description().to_owned());
    degraded.chain(members).chain(certificates).chain(limits).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_ends_soon_or_is_nearly_full_is_told() {
        let certificate = |days_left| Certificate { setting: "tls-cert", ends_ms: 0, days_left };
        let limit = |used| Limit { what: "Locks held", used, max: 10, setting: "max-held" };
        let told = warnings(
            &BTreeSet::from([Degradation::DiskStalled]),
            None,
            &[limit(10), limit(8), limit(7)],
            &[Some(-3), Some(0), Some(6), None].map(certificate),
        );
        assert_eq!(
            told,
            [
                Degradation::DiskStalled.description(),
                "The certificate of --tls-cert has ended",
                "The certificate of --tls-cert ends within a day",
                "The certificate of --tls-cert ends in 6 days",
                "Locks held: at the limit of --max-held",
                "Locks held: near the limit of --max-held",
            ]
        );
    }
}
