//! Every `Busy` response is counted once, with its reason.

use ticketing_engine::{
    Answer, BatchOutcome, BusyReason, Config, ConnId, DEFAULT_TENANT, Decider, Engine, EngineLimits, Epoch,
    Input, Operation, Request,
};

use crate::fixture::{K, high_limits};

const fn send(request: Request<'_>) -> Input<'_> {
    Input::Request(ConnId(1), request)
}

const fn acquire(owner: u64, key: &[u8], limit: u16) -> Input<'_> {
    let (wait_secs, lease_secs, received, keeps_place) = (9, 9, 0, false);
    send(Request::AcquireWithLimit { wait_secs, lease_secs, limit, owner, key, received, keeps_place })
}

const fn observe(id: u64) -> Input<'static> {
    send(Request::Observe { wait_secs: 9, id, seen: 0, tenant: DEFAULT_TENANT, key: K, received: 0 })
}

fn leader(config: Config) -> Decider {
    let mut decider = Decider::new(config);
    decider.begin_epoch(0, Epoch { term: 1, run: 1 }, Engine::new(config));
    decider
}

/// The reasons since the last call, which must account for all responses.
fn reasons(decider: &mut Decider) -> Vec<BusyReason> {
    let mut sent = 0;
    decider.drain(|_, answer| {
        sent += u64::from(matches!(answer, Answer::Busy { .. } | Answer::VerifiedBusy { .. }));
    });
    let counts: Vec<_> = std::iter::from_fn(|| decider.pop_busy()).collect();
    assert_eq!(counts.iter().map(|it| it.count).sum::<u64>(), sent, "{counts:?}");
    counts.iter().map(|it| it.reason).collect()
}

#[test]
fn each_condition_has_its_reason() {
    assert!(BusyReason::ALL.iter().enumerate().all(|(index, &reason)| reason as usize == index));
    let high = high_limits();
    let with = |change: fn(&mut EngineLimits)| {
        let mut config = high;
        change(&mut config.limits);
        config
    };
    let (wait, wait_too, other) = (acquire(2, K, 1), acquire(3, K, 1), acquire(4, b"other", 1));
    let attach = send(Request::Attach { lease_secs: 9, owner: 2, key: K, received: 0 });
    let denied = send(Request::Denied { operation: Operation::Acquire, id: 5, key: K });
    for (config, inputs, expected) in [
        (high, vec![Input::Retire, wait, denied], BusyReason::NotLeader),
        (high, vec![wait, Input::Retire], BusyReason::LeadershipLost),
        (high, vec![wait, Input::Drain, other], BusyReason::ShuttingDown),
        (with(|it| it.in_flight_per_connection = 1), vec![wait, other, observe(7)], BusyReason::MaxInFlight),
        (with(|it| it.held = 1), vec![other], BusyReason::MaxHeld),
        (with(|it| it.waiters = 1), vec![wait, wait_too], BusyReason::MaxWaiters),
        (with(|it| it.waiters_per_key = 1), vec![wait, wait_too], BusyReason::MaxWaitersPerKey),
        (with(|it| it.observers = 1), vec![observe(7), observe(8)], BusyReason::MaxObservers),
        (high, vec![acquire(1, K, 2), observe(7), observe(7), wait, attach], BusyReason::DuplicateOwner),
        (high, vec![wait; EngineLimits::SAME_OWNER as usize + 1], BusyReason::DuplicateOwner),
        (Config { next_token: u64::MAX, ..high }, vec![wait, other], BusyReason::TokensExhausted),
        (high, vec![wait, send(Request::Verify { owner: 2, key: K }), wait, attach], BusyReason::Abandoned),
        (high, vec![wait, observe(2), send(Request::Cancel { owner: 2, key: K })], BusyReason::Cancelled),
    ] {
        let mut decider = leader(config);
        for input in [acquire(1, K, 1)].into_iter().chain(inputs) {
            decider.handle(0, input);
            while let Some((epoch, batch)) = decider.seal() {
                decider.settle(0, epoch, batch.seq(), BatchOutcome::Applied);
            }
        }
        assert_eq!(reasons(&mut decider), [expected]);
    }
}

#[test]
fn the_uncommitted_grants_of_an_earlier_epoch_are_counted() {
    let mut decider = leader(high_limits());
    decider.handle(0, acquire(1, b"proposed", 1));
    let (epoch, batch) = decider.seal().unwrap();
    decider.handle(0, acquire(2, b"decided", 1));
    decider.begin_epoch(0, Epoch { term: 2, run: 1 }, Engine::new(high_limits()));
    decider.settle(0, epoch, batch.seq(), BatchOutcome::Refused);
    assert_eq!(reasons(&mut decider), [BusyReason::LeadershipLost]);
}
