//! The safety requirements. Liveness requirements are the conditions that the events wait for.

use std::collections::HashMap;

use crate::record::{End, Error, Grant, Impact, Record, Work, limit};

/// Returns the violations in a record, which may be incomplete.
pub(crate) fn violations(record: &Record) -> Vec<String> {
    let work =
        record.work.iter().filter_map(|work| Some(format!("{work} {}", work_violation(work, record)?)));
    let errors = record.errors.iter().filter(|error| !is_expected(error));
    let errors =
        errors.map(|error| format!("{} got the error {}: {}", error.service, error.kind, error.message));
    work.chain(errors).collect()
}

fn work_violation(work: &Work, record: &Record) -> Option<String> {
    let concurrent = work.concurrent.iter().map(|&index| &record.work[index]);
    if work.concurrent.len() >= limit(&work.grant.key)
        || concurrent.clone().any(|other| other.grant.slot == work.grant.slot)
    {
        return Some(format!("overlaps {}", concurrent.map(Work::to_string).collect::<Vec<_>>().join(", ")));
    }
    let violation = match (work.allowed, &work.loss, work.end) {
        (Impact::Loss, None, Some(End::Completed | End::Returned)) => "ended without learning of its loss",
        (Impact::Loss, ..) => return None,
        (_, Some(reason), _) => return Some(format!("was healthy, but lost its lock: {reason}")),
        (_, _, Some(End::Returned | End::Disconnected)) => "was cut short",
        (Impact::None, ..) if work.saw_stop => "got a stop signal without a request",
        _ if work.ran_unlocked => "ran without its lock",
        _ if work.rejected_writes > 0 => "was healthy, but the fence rejected its write",
        _ => return None,
    };
    Some(violation.to_owned())
}

fn is_expected(error: &Error) -> bool {
    match error.kind.as_str() {
        // Both are definite outcomes of a wait.
        "timeout" | "busy" => true,
        "indeterminate" => error.allowed == Impact::Loss,
        // The response of a committed release can be lost with the leader, and then success must not be reported.
        "release_unconfirmed" if error.follows_leader_crash => true,
        _ => error.allowed != Impact::None,
    }
}

/// Returns the violations in a complete record. `rows` are the database's writes, in order.
pub(crate) fn final_violations(record: &Record, rows: &[Grant]) -> Vec<String> {
    [violations(record), leftover_locks(record), audit(record, rows)].concat()
}

/// A grant that no work ever received is attributed to the service that exited.
fn leftover_locks(record: &Record) -> Vec<String> {
    let holders: HashMap<_, _> = record.work.iter().map(|work| (work.grant.token, &work.service)).collect();
    let held = record.exits.iter().flat_map(|exit| exit.held.iter().map(|token| (&exit.service, token)));
    held.filter(|(service, token)| holders.get(token).is_none_or(|holder| holder == service))
        .map(|(service, token)| format!("{service} exited, but token {token} was still held"))
        .collect()
}

/// Uses neither the fence table nor the product's decision rule.
fn audit(record: &Record, rows: &[Grant]) -> Vec<String> {
    let (mut generations, mut tokens, mut violations) = (HashMap::new(), HashMap::new(), Vec::new());
    for row in rows {
        let generation = generations.insert(&row.key, row.generation);
        let token = tokens.insert((&row.key, row.slot), row.token);
        if generation > Some(row.generation) || token > Some(row.token) {
            violations.push(format!("the database accepted a stale write: {row:?}"));
        }
    }
    let accepted: usize = record.work.iter().map(|work| work.accepted_writes).sum();
    if accepted != rows.len() {
        violations.push(format!("{accepted} writes were acknowledged, but the database has {}", rows.len()));
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{EXCLUSIVE, Exit, SEMAPHORE};

    type Change = fn(&mut Record, &mut Vec<Grant>);

    /// Checks a valid run after a change: two exclusive blocks, three concurrent permits, a fourth permit that
    /// reuses a slot, and a permit of the next generation.
    fn check(change: Change) -> Vec<String> {
        let work = |service: &str, key: &str, token, generation, slot, concurrent: &[usize]| Work {
            service: service.to_owned(),
            grant: Grant { key: key.to_owned(), token, generation, slot },
            concurrent: concurrent.to_vec(),
            accepted_writes: 1,
            end: Some(End::Completed),
            ..Work::default()
        };
        let work = vec![
            work("a", EXCLUSIVE, 1, 1, 0, &[]),
            work("b", EXCLUSIVE, 2, 2, 0, &[]),
            work("a", SEMAPHORE, 3, 3, 0, &[]),
            work("b", SEMAPHORE, 4, 3, 1, &[2]),
            work("c", SEMAPHORE, 5, 3, 2, &[2, 3]),
            work("d", SEMAPHORE, 6, 3, 1, &[2, 4]),
            work("a", SEMAPHORE, 7, 7, 0, &[]),
        ];
        let mut rows = work.iter().map(|work| work.grant.clone()).collect();
        let exits = vec![Exit { service: "a".to_owned(), held: vec![2] }];
        let mut record = Record { work, errors: Vec::new(), exits };
        change(&mut record, &mut rows);
        final_violations(&record, &rows)
    }

    fn report(record: &mut Record, kind: &str, allowed: Impact) {
        record.errors.push(Error {
            service: "a".into(),
            kind: kind.into(),
            message: String::new(),
            allowed,
            follows_leader_crash: false,
        });
    }

    fn hit(record: &mut Record, impact: Impact) -> &mut Work {
        record.work[0].allowed = impact;
        &mut record.work[0]
    }

    #[test]
    fn valid_runs_pass() {
        let changes: [Change; _] = [
            |_, _| (),
            |_, rows| rows.swap(2, 4),
            |record, _| hit(record, Impact::Stop).saw_stop = true,
            |record, _| hit(record, Impact::Loss).loss = Some("revoked".into()),
            |record, _| hit(record, Impact::Loss).end = Some(End::Disconnected),
            |record, _| report(record, "busy", Impact::None),
            |record, _| report(record, "indeterminate", Impact::Loss),
        ];
        for change in changes {
            assert_eq!(check(change), [""; 0]);
        }
    }

    #[test]
    fn every_violation_is_reported() {
        let cases: [(&str, Change); _] = [
            ("overlaps a on stock", |record, _| record.work[1].concurrent = vec![0]),
            ("overlaps", |record, _| record.work[3].grant.slot = 0),
            ("overlaps", |record, _| {
                (record.work[5].grant.slot, record.work[5].concurrent) = (3, vec![2, 3, 4]);
            }),
            ("lost its lock", |record, _| hit(record, Impact::Stop).loss = Some("closed".into())),
            ("without learning", |record, _| hit(record, Impact::Loss).saw_stop = true),
            ("cut short", |record, _| hit(record, Impact::Stop).end = Some(End::Disconnected)),
            ("cut short", |record, _| record.work[0].end = Some(End::Returned)),
            ("without a request", |record, _| record.work[0].saw_stop = true),
            ("without its lock", |record, _| hit(record, Impact::Stop).ran_unlocked = true),
            ("fence rejected", |record, _| record.work[0].rejected_writes = 1),
            ("error indeterminate", |record, _| report(record, "indeterminate", Impact::Stop)),
            ("error release_unconfirmed", |record, _| report(record, "release_unconfirmed", Impact::None)),
            ("error auth", |record, _| report(record, "auth", Impact::None)),
            ("token 1 was still held", |record, _| record.exits[0].held.push(1)),
            ("token 9 was still held", |record, _| record.exits[0].held.push(9)),
            ("stale write", |_, rows| rows.swap(0, 1)),
            ("stale write", |_, rows| rows.swap(3, 5)),
            ("stale write", |_, rows| rows.swap(5, 6)),
            ("the database has 6", |_, rows| rows.truncate(6)),
        ];
        for (expected, change) in cases {
            let found = check(change);
            assert!(found.len() == 1 && found[0].contains(expected), "{expected}: {found:?}");
        }
    }
}
