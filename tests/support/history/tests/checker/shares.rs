//! The rules for shares, each with valid and violating histories.

use ticketing_history::{Call, Op, Outcome, Rule, SECOND, Sent, Share};

use crate::example::Example;

const WAIT_SECS: u32 = 100;
const LEASE_SECS: u8 = 250;

/// Every lease lasts until this time.
const ENDS: u64 = 200 * SECOND;

impl Example {
    fn share(self, times: (u64, u64), token: u64, (generation, slot, limit): (u64, u16, u16)) -> Self {
        let granted = Outcome::grant(token, ENDS, Some(Share { generation, slot, limit }));
        self.with(Call::acquire_with_limit(WAIT_SECS, LEASE_SECS, limit), times, granted)
    }

    fn exclusive(self, times: (u64, u64), token: u64) -> Self {
        self.with(
            Call::acquire_with_limit(WAIT_SECS, LEASE_SECS, 1),
            times,
            Outcome::grant(token, ENDS, None),
        )
    }
}

/// Tokens 1 and 2 hold the key from time 2, in slots 0 and 1.
fn two_holders(first_limit: u16, second_limit: u16) -> Example {
    Example::default().share((1, 1), 1, (1, 0, first_limit)).share((2, 2), 2, (1, 1, second_limit))
}

#[test]
fn the_smallest_limit_bounds_the_holders() {
    assert_eq!(two_holders(3, 5).share((3, 3), 3, (1, 2, 5)).violated(), []);
    assert_eq!(two_holders(2, 5).share((3, 3), 3, (1, 2, 5)).violated(), [Rule::Exclusion]);
    assert_eq!(two_holders(5, 2).share((3, 3), 3, (1, 2, 5)).violated(), [Rule::Exclusion]);
    assert_eq!(two_holders(5, 5).share((3, 3), 3, (1, 1, 2)).violated(), [Rule::Exclusion]);
    assert_eq!(two_holders(2, 5).release(1, 3).share((3, 3), 3, (1, 0, 5)).violated(), []);
}

#[test]
fn readers_and_writers_exclude_each_other() {
    let one_left = two_holders(5, 5).release(1, 3);
    assert_eq!(one_left.clone().exclusive((4, 5), 3).violated(), [Rule::Exclusion]);
    assert_eq!(one_left.release(2, 5).exclusive((4, 5), 3).violated(), []);
    assert_eq!(
        Example::default().exclusive((1, 1), 1).share((2, 2), 2, (2, 0, 5)).violated(),
        [Rule::Exclusion]
    );
}

#[test]
fn a_late_response_does_not_hide_a_holder() {
    // Token 2 was granted before token 3 returned, when token 1 still limited the key to two holders.
    let history = |released_at| {
        let first = Example::default().share((1, 1), 1, (1, 0, 2)).release(1, released_at);
        first.share((2, 9), 2, (1, 1, 5)).share((2, 4), 3, (1, 2, 5))
    };
    assert_eq!(history(4).violated(), []);
    assert_eq!(history(5).violated(), [Rule::Exclusion]);
}

#[test]
fn a_slot_is_unique_and_below_the_limit() {
    assert_eq!(two_holders(5, 5).share((3, 3), 3, (1, 0, 5)).violated(), [Rule::Slot]);
    assert_eq!(two_holders(5, 5).release(1, 3).share((3, 3), 3, (1, 0, 5)).violated(), []);
    assert_eq!(two_holders(5, 5).share((3, 3), 3, (1, 5, 5)).violated(), [Rule::Slot]);
}

#[test]
fn concurrent_shares_have_one_generation() {
    let one_left = two_holders(5, 5).release(1, 3);
    for (generation, expected) in [(1, &[][..]), (2, &[Rule::Generation]), (3, &[Rule::Generation])] {
        assert_eq!(one_left.clone().share((4, 4), 3, (generation, 0, 5)).violated(), expected);
    }
}

#[test]
fn a_new_generation_is_above_every_earlier_token() {
    let after_shares = two_holders(5, 5).release(1, 3).release(2, 3);
    let after_writer = after_shares.clone().exclusive((4, 4), 3).release(3, 5);
    for generation in 0..=6 {
        // Token 4 may have gone to an unobserved share.
        for (history, valid) in [(&after_shares, &[1, 3, 4, 5][..]), (&after_writer, &[4, 5])] {
            let expected = if valid.contains(&generation) { &[][..] } else { &[Rule::Generation] };
            assert_eq!(
                history.clone().share((6, 6), 5, (generation, 0, 5)).violated(),
                expected,
                "{generation}"
            );
        }
    }
}

#[test]
fn a_share_can_be_released_until_its_generation_ends() {
    assert_eq!(two_holders(5, 5).release(1, 9).violated(), []);
    let expired = |op: &mut Op| {
        let share = Share { generation: 1, slot: 0, limit: 5 };
        op.returned.as_mut().unwrap().outcome = Outcome::grant(1, 2 * SECOND, Some(share));
    };
    let first = Example::default().share((1, 1), 1, (1, 0, 5)).edit(expired);
    assert_eq!(first.share((3, 3), 2, (2, 0, 5)).release(1, 9).violated(), [Rule::PhantomRelease]);
}

#[test]
fn a_shared_acquire_never_gets_an_exclusive_grant() {
    let call = Call::acquire_with_limit(WAIT_SECS, LEASE_SECS, 2);
    let history = Example::default().with(call, (1, 1), Outcome::grant(1, ENDS, None));
    assert_eq!(history.violated(), [Rule::Malformed]);
}

#[test]
fn only_a_reattached_share_may_have_a_later_token() {
    type Order = fn(&mut Op, u64);
    let on_one_connection: Order = |op, order| op.sent = Some(Sent { connection: 1, order });
    let seen_in_the_queue: Order = |op, _| {
        let Call::Acquire { queued, .. } = &mut op.call else { panic!() };
        *queued = Some(op.invoked);
    };
    for order in [on_one_connection, seen_in_the_queue] {
        let first = |is_reattached| {
            move |op: &mut Op| {
                order(op, 1);
                let Call::Acquire { reattached, .. } = &mut op.call else { panic!() };
                *reattached = is_reattached;
            }
        };
        let overtaken = |history: Example| {
            history.share((2, 3), 2, (1, 1, 5)).edit(|op| order(op, 2)).release(2, 4).violated()
        };
        assert_eq!(overtaken(Example::default().share((1, 5), 3, (1, 0, 5)).edit(first(true))), []);
        assert_eq!(
            overtaken(Example::default().share((1, 5), 3, (1, 0, 5)).edit(first(false))),
            [Rule::Fifo]
        );
        // These were not holders when the later acquire was granted.
        assert_eq!(overtaken(Example::default().share((1, 5), 3, (3, 0, 5)).edit(first(true))), [Rule::Fifo]);
        assert_eq!(overtaken(Example::default().exclusive((1, 5), 3).edit(first(true))), [Rule::Fifo]);
    }
}

#[test]
fn a_waiter_that_fits_is_granted() {
    let times_out = |history: Example, wait_secs: u32| {
        let call = Call::acquire_with_limit(wait_secs, LEASE_SECS, 5);
        history.with(call, (10, 10 + u64::from(wait_secs)), Outcome::TimedOut).violated()
    };
    let writer = |until: u32| {
        two_holders(5, 5).with(
            Call::acquire_with_limit(until - 3, 1, 1),
            (3, until.into()),
            Outcome::TimedOut,
        )
    };
    for wait_secs in [0, WAIT_SECS] {
        assert_eq!(times_out(two_holders(5, 5), wait_secs), [Rule::Stuck]);
        assert_eq!(times_out(two_holders(5, 2), wait_secs), []);
        assert_eq!(times_out(writer(120), wait_secs), []);
    }
    assert_eq!(times_out(writer(50), WAIT_SECS), [Rule::Stuck]);
}

#[test]
fn shares_stay_supported() {
    let rejected =
        |at| two_holders(5, 5).with(Call::acquire_with_limit(0, 1, 5), (at, at), Outcome::Unsupported);
    assert_eq!(rejected(1).violated(), []);
    assert_eq!(rejected(2).violated(), [Rule::FeatureLevel]);
}
