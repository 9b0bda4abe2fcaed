//! Operator warnings about conditions that may soon prevent grants.

use std::collections::BTreeSet;

use ticketing_cluster::Degradation;

use crate::admin::certificates::Certificate;
use crate::admin::limits::Limit;
use crate::admin::members::{Health, Members, Problem};
use crate::credentials::usage::SessionsBySecret;

/// Most urgent first. Screen readers announce every change, so the texts contain no numbers that
/// change from second to second.
pub(crate) fn warnings(
    degraded: &BTreeSet<Degradation>,
    members: Option<&Members>,
    limits: &[Limit],
    certificates: &[Certificate],
    sessions: SessionsBySecret,
) -> Vec<String> {
    let members = members.iter().flat_map(|members| &members.members).filter_map(|member| {
        let problem = match member.health {
            Health::Leader | Health::Healthy | Health::Unknown => return None,
            Health::Behind if member.problem == Some(Problem::Stalled) => {
                "receives heartbeats, but no log entries"
            }
            Health::Behind => "is catching up",
            Health::Slow => "is slow to respond",
            Health::Unreachable => "is unreachable",
        };
        Some(format!("Member {} {problem}", member.slot))
    });
    let certificates = certificates.iter().filter_map(|certificate| {
        let expiry = match certificate.days_left? {
            ..0 => "has expired".to_owned(),
            0 => "expires within a day".to_owned(),
            1 => "expires in 1 day".to_owned(),
            days => format!("expires in {days} days"),
        };
        Some(format!("The certificate of --{} {expiry}", certificate.setting))
    });
    let limits = limits.iter().filter(|limit| limit.is_near()).map(|limit| {
        let near = if limit.is_reached() { "at" } else { "near" };
        format!("{}: {near} the limit of --{}", limit.what, limit.setting)
    });
    let secrets = [
        ("a removed client secret", sessions.removed),
        ("the first of two client secrets", sessions.second.map_or(0, |_| sessions.first)),
    ];
    let secrets = secrets.into_iter().filter(|&(_, count)| count > 0);
    let secrets = secrets.map(|(secret, count)| format!("Sessions that use {secret}: {count}"));
    let degraded = degraded.iter().map(|degradation| degradation.description().to_owned());
    degraded.chain(members).chain(certificates).chain(limits).chain(secrets).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiring_certificates_and_nearly_reached_limits_cause_warnings() {
        let certificate = |days_left| Certificate { setting: "tls-cert", ends_ms: 0, days_left };
        let limit = |used| Limit { what: "Locks held", used, max: 10, setting: "max-held" };
        let actual = warnings(
            &BTreeSet::from([Degradation::DiskStalled]),
            None,
            &[limit(10), limit(8), limit(7)],
            &[Some(-3), Some(0), Some(6), None].map(certificate),
            SessionsBySecret::default(),
        );
        assert_eq!(
            actual,
            [
                Degradation::DiskStalled.description(),
                "The certificate of --tls-cert has expired",
                "The certificate of --tls-cert expires within a day",
                "The certificate of --tls-cert expires in 6 days",
                "Locks held: at the limit of --max-held",
                "Locks held: near the limit of --max-held",
            ]
        );
    }
}
