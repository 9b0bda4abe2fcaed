//! Mutates correct histories so that no order of events can explain them. The checker must report every one.

use rand::RngExt as _;
use ticketing_history::{
    Call, Event, History, Note, Op, Outcome, Returned, Rule, Rules, SECOND, Sent, check,
};

use crate::scenario::{Grant, Scenario, fires};
use crate::world::MS;

#[test]
fn a_token_twice() {
    fires(Rule::UniqueToken, |scenario| {
        let (first, second) = (scenario.pick_grant()?, scenario.pick_grant()?);
        (first.index != second.index).then_some(())?;
        scenario.set_token(&second, first.token);
        Some(())
    });
}

#[test]
fn a_token_of_zero() {
    fires(Rule::UniqueToken, |scenario| {
        let grant = scenario.pick_grant()?;
        scenario.set_token(&grant, 0);
        Some(())
    });
}

#[test]
fn tokens_exchanged() {
    fires(Rule::TokenOrder, |scenario| {
        let (early, late) = (scenario.pick_grant()?, scenario.pick_grant()?);
        (early.returned < late.invoked).then_some(())?;
        scenario.set_token(&early, late.token);
        scenario.set_token(&late, early.token);
        Some(())
    });
}

#[test]
fn missing_tokens() {
    fires(Rule::TokenGap, |scenario| {
        let jumps = |note: &Note| matches!(note.event, Event::Forgot | Event::SkippedTokens);
        (!scenario.history.notes.iter().any(jumps)).then_some(())?;
        let tokens: Vec<u64> = scenario.grants().iter().map(|grant| grant.token).collect();
        let from = scenario.pick(tokens.clone()).filter(|from| tokens.iter().any(|token| token < from))?;
        let verified = |op: &Op| {
            matches!(op.outcome(), Some(Outcome::Granted { .. })) && matches!(op.call, Call::Verify { .. })
        };
        scenario.indices(verified).is_empty().then_some(())?;
        let missing = scenario.indices(Scenario::may_be_silent).len() as u64 + 1;
        for op in &mut scenario.history.ops {
            if let Call::Release { token } = &mut op.call
                && *token >= from
            {
                *token += missing;
            }
            if let Some(Returned { outcome: Outcome::Granted { token, .. }, .. }) = &mut op.returned
                && *token >= from
            {
                *token += missing;
            }
        }
        Some(())
    });
}

#[test]
fn a_gap_before_the_only_indeterminate_acquire() {
    fires(Rule::TokenGap, |scenario| {
        scenario.indices(Scenario::may_be_silent).is_empty().then_some(())?;
        let grants = scenario.grants();
        let hidden = scenario.pick(grants.clone())?;
        let (before, after) = (hidden.token.checked_sub(1)?, hidden.token + 1);
        let known = |token| grants.iter().find(|grant| grant.token == token);
        known(before)?;
        // Remove the grant. The only indeterminate acquire starts after the next token was observed.
        let later = known(after)?.returned + 1;
        let key = scenario.key(&hidden).to_owned();
        scenario.history.ops.remove(hidden.index);
        scenario.add(&key, Call::acquire(0, 1), later, later + 1, Outcome::Indeterminate);
        Some(())
    });
}

#[test]
fn a_grant_of_a_held_lock() {
    fires(Rule::Exclusion, |scenario| {
        let holds = scenario.holds();
        let (held, end) = scenario.pick(holds)?;
        let at = held.returned + (end - held.returned) / 2;
        let (key, token) = (scenario.key(&held).to_owned(), scenario.greatest_token()? + 1);
        scenario.add(&key, Call::acquire(0, 9), at, at, Outcome::Granted { token, ends: None });
        Some(())
    });
}

#[test]
fn a_hand_over_without_a_release() {
    fires(Rule::Exclusion, |scenario| {
        let holds: Vec<Grant> = scenario.holds().iter().map(|(grant, _)| *grant).collect();
        let next_to = |held: &Grant| {
            let later = |next: &&Grant| {
                next.token > held.token
                    && scenario.key(next) == scenario.key(held)
                    && next.returned < held.ends
            };
            scenario.grants().iter().any(|grant| later(&grant))
        };
        let handed_on: Vec<Grant> = holds.into_iter().filter(next_to).collect();
        let held = scenario.pick(handed_on)?;
        scenario.history.ops.retain(|op| !matches!(op.call, Call::Release { token } if token == held.token));
        Some(())
    });
}

#[test]
fn a_ticket_that_claims_too_much() {
    fires(Rule::Overclaim, |scenario| {
        let grant = scenario.pick_grant()?;
        let Call::Acquire { lease_secs, .. } = scenario.op(grant.index).call else { return None };
        let ends = Some(grant.returned + u64::from(lease_secs) * SECOND + 1);
        scenario.set_outcome(grant.index, Outcome::Granted { token: grant.token, ends });
        Some(())
    });
}

#[test]
fn not_held_for_a_live_lock() {
    fires(Rule::LostLock, |scenario| {
        let holds = scenario.holds();
        let (held, _) = scenario.pick(holds)?;
        let releases = scenario.releases(held.token);
        let [release] = releases[..] else { return None };
        let returned = scenario.op(release).returned.filter(|returned| returned.at < held.ends)?;
        (returned.outcome == Outcome::Released).then_some(())?;
        scenario.set_outcome(release, Outcome::NotHeld { retried: false });
        Some(())
    });
}

#[test]
fn not_held_before_it_is_released() {
    fires(Rule::LostLock, |scenario| {
        let grant = scenario.pick_grant()?;
        let released = |op: &Op| op.outcome() == Some(Outcome::Released);
        let release = scenario
            .releases(grant.token)
            .into_iter()
            .find(|&index| released(&scenario.history.ops[index]))?;
        let at = scenario.op(release).invoked.checked_sub(2).filter(|at| *at >= grant.returned)?;
        let key = scenario.key(&grant).to_owned();
        scenario.add(
            &key,
            Call::Release { token: grant.token },
            at,
            at + 1,
            Outcome::NotHeld { retried: false },
        );
        Some(())
    });
}

#[test]
fn a_lock_released_twice() {
    fires(Rule::DoubleRelease, |scenario| {
        let index = scenario.pick_op(|op| op.outcome() == Some(Outcome::Released))?;
        let mut again = scenario.op(index).clone();
        again.id += 1_000_000;
        again.invoked += scenario.random.random_range(0..=again.returned?.at - again.invoked);
        scenario.history.ops.push(again);
        Some(())
    });
}

#[test]
fn a_release_of_a_token_that_was_never_issued() {
    fires(Rule::PhantomRelease, |scenario| {
        let made_up = |op: &Op| matches!(op.call, Call::Release { token: 0..1000 }) && op.returned.is_some();
        let index = scenario.pick_op(made_up)?;
        let key = scenario.op(index).key.clone();
        scenario.indices(|op| op.key == key && Scenario::may_be_silent(op)).is_empty().then_some(())?;
        scenario.set_outcome(index, Outcome::Released);
        Some(())
    });
}

#[test]
fn a_release_under_a_token_of_the_far_future() {
    fires(Rule::PhantomRelease, |scenario| {
        let index =
            scenario.pick_op(|op| matches!(op.call, Call::Release { .. }) && op.returned.is_some())?;
        let returned = scenario.op(index).returned?.at;
        scenario.grants().iter().any(|grant| grant.invoked > returned).then_some(())?;
        scenario.op(index).call = Call::Release { token: u64::MAX };
        scenario.set_outcome(index, Outcome::Released);
        Some(())
    });
}

#[test]
fn a_release_of_a_superseded_grant() {
    fires(Rule::PhantomRelease, |scenario| {
        let grants = scenario.grants();
        let stale = |op: &Op| {
            let Call::Release { token } = op.call else { return false };
            let is_later = |grant: &&Grant| grant.token > token && grant.returned < op.invoked;
            matches!(op.outcome(), Some(Outcome::NotHeld { .. }))
                && grants.iter().any(|grant| grant.token == token)
                && grants.iter().filter(is_later).any(|grant| scenario.key(grant) == op.key)
        };
        let indices = scenario.indices(stale);
        let index = scenario.pick(indices)?;
        scenario.set_outcome(index, Outcome::Released);
        Some(())
    });
}

#[test]
fn a_release_long_after_the_lease() {
    fires(Rule::LateExpiry, |scenario| {
        let index = scenario.pick_op(|op| op.outcome() == Some(Outcome::Released))?;
        let Call::Release { token } = scenario.op(index).call else { return None };
        let grant = scenario.grants().into_iter().find(|grant| grant.token == token)?;
        let Call::Acquire { lease_secs, .. } = scenario.op(grant.index).call else { return None };
        let over = grant.returned + u64::from(lease_secs) * SECOND + scenario.rules.late_expiry?;
        let release = scenario.op(index);
        (release.invoked, release.returned) =
            (over + 1, Some(Returned { at: over + 2, outcome: Outcome::Released }));
        Some(())
    });
}

#[test]
fn an_early_timeout() {
    fires(Rule::EarlyTimeout, |scenario| {
        let waited = |op: &Op| {
            op.outcome() == Some(Outcome::TimedOut) && matches!(op.call, Call::Acquire { wait_secs: 1.., .. })
        };
        let index = scenario.pick_op(waited)?;
        let op = scenario.op(index);
        let Call::Acquire { wait_secs, .. } = op.call else { return None };
        op.returned.as_mut()?.at = op.invoked + u64::from(wait_secs) * SECOND - 1;
        Some(())
    });
}

/// Delays a response to an acquire by one nanosecond too much.
#[track_caller]
fn late(outcome: fn(Outcome) -> bool) {
    fires(Rule::LateAnswer, |scenario| {
        let index = scenario
            .pick_op(|op| matches!(op.call, Call::Acquire { .. }) && op.outcome().is_some_and(outcome))?;
        let late = scenario.rules.late_answer?;
        let op = scenario.op(index);
        let Call::Acquire { wait_secs, .. } = op.call else { return None };
        op.returned.as_mut()?.at = op.invoked + u64::from(wait_secs) * SECOND + late + 1;
        Some(())
    });
}

#[test]
fn a_late_timeout() {
    late(|outcome| outcome == Outcome::TimedOut);
}

#[test]
fn a_grant_that_came_late() {
    late(|outcome| matches!(outcome, Outcome::Granted { .. }));
}

#[test]
fn a_late_busy() {
    late(|outcome| outcome == Outcome::Busy);
}

#[test]
fn a_request_without_a_response() {
    fires(Rule::NoAnswer, |scenario| {
        let index = scenario.pick_op(|op| matches!(op.call, Call::Acquire { .. } | Call::Release { .. }))?;
        let died = Event::Died { process: scenario.op(index).process };
        (!scenario.history.notes.iter().any(|note| note.event == died)).then_some(())?;
        scenario.op(index).returned = None;
        Some(())
    });
}

#[test]
fn a_stray_response() {
    fires(Rule::Stray, |scenario| {
        let event = Event::Stray { text: "T for another owner".to_owned() };
        scenario.history.notes.push(Note { from: 1, to: 1, event });
        Some(())
    });
}

#[test]
fn busy_without_a_cause() {
    fires(Rule::GroundlessBusy, |scenario| {
        let index = scenario.pick_op(|op| {
            matches!(op.call, Call::Acquire { cancelled: false, .. }) && op.returned.is_some()
        })?;
        scenario.set_outcome(index, Outcome::Busy);
        Some(())
    });
}

#[test]
fn a_later_request_of_a_connection_served_first() {
    fires(Rule::Fifo, |scenario| {
        let grants = scenario.grants();
        let sent = |grant: &Grant| scenario.history.ops[grant.index].sent.unwrap();
        let swaps = |first: &Grant, second: &Grant| {
            first.token < second.token
                && scenario.key(first) == scenario.key(second)
                && sent(first).connection == sent(second).connection
        };
        let pairs: Vec<(Grant, Grant)> = grants
            .iter()
            .flat_map(|first| grants.iter().map(move |second| (*first, *second)))
            .filter(|(first, second)| swaps(first, second))
            .collect();
        let (first, second) = scenario.pick(pairs)?;
        let (early, late) = (scenario.op(first.index).sent, scenario.op(second.index).sent);
        scenario.op(first.index).sent = late;
        scenario.op(second.index).sent = early;
        Some(())
    });
}

#[test]
fn a_request_that_overtook_the_queue() {
    fires(Rule::Fifo, |scenario| {
        let (past, waiting) = (scenario.pick_grant()?, scenario.pick_grant()?);
        (past.token < waiting.token && scenario.key(&past) == scenario.key(&waiting)).then_some(())?;
        let seen = past.invoked - 1;
        let op = scenario.op(waiting.index);
        op.invoked = op.invoked.min(seen);
        let Call::Acquire { queued, .. } = &mut op.call else { return None };
        *queued = Some(seen);
        Some(())
    });
}

#[test]
fn a_failed_try_on_a_free_key() {
    fires(Rule::Stuck, |scenario| {
        let at = scenario.random.random_range(1000 * SECOND..1010 * SECOND);
        scenario.add("free", Call::acquire(0, 1), at, at + MS, Outcome::TimedOut);
        Some(())
    });
}

/// A grant that was lost with its leader explains only the acquires that overlap it.
#[test]
fn a_failed_try_during_an_uncommitted_grant() {
    let acquire = |id, wait_secs: u8, invoked, outcome| Op {
        id,
        process: id,
        sent: None,
        key: "key".to_owned(),
        call: Call::acquire(wait_secs, 1),
        invoked,
        returned: Some(Returned { at: invoked + u64::from(wait_secs) * SECOND + 2 * MS, outcome }),
    };
    // The client reports the lost grant as `Busy`, or as a timeout if its wait has elapsed by then.
    for (wait_secs, outcome) in [(0, Outcome::Busy), (1, Outcome::TimedOut)] {
        let after = SECOND + u64::from(wait_secs) * SECOND + 3 * MS;
        for (busy, tried_at, broken) in
            [(true, SECOND + MS, false), (true, after, true), (false, SECOND + MS, true)]
        {
            let ops =
                vec![acquire(1, wait_secs, SECOND, outcome), acquire(2, 0, tried_at, Outcome::TimedOut)];
            let rules = Rules { busy, late_answer: Some(SECOND), ..Rules::default() };
            let violations = check(&History { ops, notes: Vec::new() }, &rules);
            let is_stuck = violations.iter().any(|violation| violation.rule == Rule::Stuck);
            assert_eq!(is_stuck, broken, "{outcome:?}: {violations:?}");
        }
    }
}

#[test]
fn a_free_key_that_is_waited_for() {
    for outcome in [Outcome::TimedOut, Outcome::Granted { token: 1 << 60, ends: None }] {
        fires(Rule::Stuck, |scenario| {
            let (at, late) = (1000 * SECOND, scenario.rules.late_answer?);
            (2 * late < 8 * SECOND).then_some(())?;
            scenario.add("free", Call::acquire(8, 1), at, at + 8 * SECOND, outcome);
            Some(())
        });
    }
}

#[test]
fn an_expired_lock_that_is_granted_late() {
    fires(Rule::Stuck, |scenario| {
        let (at, late, expiry) = (5000 * SECOND, scenario.rules.late_answer?, scenario.rules.late_expiry?);
        let token = scenario.greatest_token()? + 1;
        scenario.add("late", Call::acquire(0, 9), at, at + 1, Outcome::Granted { token, ends: None });
        // The next waiter is granted the lock long after the lease has expired.
        let over = at + 1 + 9 * SECOND + expiry;
        let next = Outcome::Granted { token: token + 1, ends: None };
        scenario.add("late", Call::acquire(60, 1), at, over + late + 1, next);
        Some(())
    });
}

#[test]
fn a_wrong_verify_result() {
    // A verify denies the grant, and a later one confirms it.
    fires(Rule::Verdict, |scenario| {
        let index = scenario.pick_op(|op| op.outcome() == Some(Outcome::NotAcquired))?;
        let (verify, token) = (scenario.op(index).clone(), scenario.greatest_token()? + 1);
        let at = verify.returned?.at + 1;
        scenario.add(&verify.key, verify.call, at, at + 1, Outcome::Granted { token, ends: None });
        Some(())
    });
    // A verify denies a grant that is held.
    fires(Rule::Verdict, |scenario| {
        let holds = scenario.holds();
        let (held, end) = scenario.pick(holds)?;
        (held.returned + 1 < end).then_some(())?;
        let op = scenario.op(held.index).clone();
        scenario.add(
            &op.key,
            Call::Verify { of: op.id },
            held.returned,
            held.returned + 1,
            Outcome::NotAcquired,
        );
        Some(())
    });
    // A verify confirms an acquire that had failed.
    fires(Rule::Verdict, |scenario| {
        let index = scenario.pick_op(|op| matches!(op.outcome(), Some(Outcome::TimedOut | Outcome::Busy)))?;
        let (op, token) = (scenario.op(index).clone(), scenario.greatest_token()? + 1);
        let at = op.returned?.at + 1;
        scenario.add(&op.key, Call::Verify { of: op.id }, at, at + 1, Outcome::Granted { token, ends: None });
        Some(())
    });
}

#[test]
fn a_malformed_history() {
    fires(Rule::Malformed, |scenario| {
        let index = scenario.pick_op(|op| op.returned.is_some_and(|returned| returned.at > op.invoked))?;
        let (at, ops) = (scenario.op(index).invoked - 1, scenario.history.ops.len());
        match scenario.random.random_range(0..4) {
            0 => scenario.op(index).returned.as_mut()?.at = at,
            1 => scenario.op(index).id = scenario.history.ops[(index + 1) % ops].id,
            2 => scenario.set_outcome(
                index,
                match scenario.history.ops[index].call {
                    Call::Acquire { .. } | Call::Verify { .. } => Outcome::Released,
                    Call::Release { .. } | Call::Observe => Outcome::TimedOut,
                },
            ),
            _ => scenario.op(index).call = Call::Verify { of: u64::MAX },
        }
        (ops > 1).then_some(())
    });
}

#[test]
fn a_connection_may_be_known_for_some_requests_only() {
    let mut history = History::default();
    let op = |id, sent, token| Op {
        id,
        process: 0,
        sent,
        key: "k".to_owned(),
        call: Call::acquire(9, 1),
        invoked: SECOND,
        returned: Some(Returned { at: 5 * SECOND, outcome: Outcome::Granted { token, ends: Some(0) } }),
    };
    history.ops.push(op(1, None, 3));
    history.ops.push(op(2, Some(Sent { connection: 1, order: 1 }), 2));
    history.ops.push(op(3, Some(Sent { connection: 2, order: 0 }), 1));
    assert_eq!(check(&history, &Rules::default()), []);
}

#[test]
fn a_violation_prints_the_relevant_history() {
    let op = |id, call, invoked, at, outcome| Op {
        id,
        process: id,
        sent: Some(Sent { connection: 7, order: id }),
        key: "seat:12".to_owned(),
        call,
        invoked: invoked * MS,
        returned: Some(Returned { at: at * MS, outcome }),
    };
    let granted = |token| Outcome::Granted { token, ends: None };
    let mut history = History::default();
    history.ops.push(op(1, Call::acquire(5, 10), 100, 150, granted(41)));
    history.ops.push(op(2, Call::acquire(5, 10), 120, 300, granted(42)));
    history.ops.push(op(3, Call::Release { token: 40 }, 200, 210, Outcome::NotHeld { retried: false }));
    let text = "the leader was killed".to_owned();
    history.notes.push(Note { from: 250 * MS, to: 250 * MS, event: Event::Remark { text } });
    let violations = check(&history, &Rules::default());
    let [violation] = &violations[..] else { panic!("{violations:?}") };
    assert_eq!((violation.rule, &violation.ops[..]), (Rule::Exclusion, &[1, 2][..]));
    let expected = "\
violated: holders stay within their limits, key \"seat:12\": token 42 was granted by 0.200000 s while token 41 was held until 9.950000 s
> 0.000000 s #1 process 1 connection 7 (1): acquire \"seat:12\" wait 5 s lease 10 s -> 0.050000 s granted, token 41
> 0.020000 s #2 process 2 connection 7 (2): acquire \"seat:12\" wait 5 s lease 10 s -> 0.200000 s granted, token 42
  0.100000 s #3 process 3 connection 7 (3): release \"seat:12\" token 40 -> 0.110000 s not held
  0.150000 s to 0.150000 s: the leader was killed
";
    assert_eq!(violation.to_string(), expected);
}
