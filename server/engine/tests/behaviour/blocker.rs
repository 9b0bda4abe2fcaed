//! The description of a holder that accompanies a timeout.

use ticketing_engine::{
    BatchOutcome, Blocker, Config, ConnId, DEFAULT_TENANT, Decider, Engine, Epoch, Input, Request, SECOND,
    Table,
};

use crate::fixture::{K, high_limits};

struct Leader {
    decider: Decider,
    table: Table,
}

/// An acquire on the connection with the owner's number.
const fn acquire(owner: u64, wait_secs: u8, secs: u64) -> Input<'static> {
    let (lease_secs, key, received, keeps_place) = (250, K, secs * SECOND, false);
    Input::Request(
        ConnId(owner),
        Request::Acquire { wait_secs, lease_secs, owner, key, received, keeps_place },
    )
}

impl Leader {
    /// Owner 1 holds the key from time 0.
    fn new() -> Self {
        let mut leader = Self { decider: Decider::new(Config::default()), table: Table::new([1, 2]) };
        leader.start_term(0, 1);
        leader.commit(0, acquire(1, 0, 0));
        leader
    }

    fn start_term(&mut self, secs: u64, term: u64) {
        let engine = Engine::restore(secs * SECOND, high_limits(), &self.table);
        self.decider.begin_epoch(secs * SECOND, Epoch { term, run: 1 }, engine);
    }

    fn commit(&mut self, secs: u64, input: Input<'_>) -> Vec<Option<Blocker>> {
        let now = secs * SECOND;
        self.decider.handle(now, input);
        while let Some((epoch, batch)) = self.decider.seal() {
            batch.effects().for_each(|effect| self.table.apply(now, effect).unwrap());
            self.decider.settle(now, epoch, batch.seq(), BatchOutcome::Applied);
        }
        self.drain(secs)
    }

    /// The blocker of each response that has a contended key.
    fn drain(&mut self, secs: u64) -> Vec<Option<Blocker>> {
        let mut blockers = Vec::new();
        self.decider
            .drain_with_contention(|_, _, key| blockers.extend(key.map(|key| key.blocker(secs * SECOND))));
        blockers
    }
}

const RUNNING: Blocker = Blocker {
    owner: 1,
    connection: Some(ConnId(1)),
    held_secs: 0,
    is_finished: false,
    finished_secs: None,
    holders: 1,
    waiters: 0,
};

#[test]
fn the_finish_time_survives_the_links_of_a_deferral_but_not_a_failover() {
    let mut leader = Leader::new();
    let defer = Request::DeferRelease { token: 1, delay_ms: 600_000, key: K, received: 6 * SECOND };
    leader.commit(6, Input::Request(ConnId(1), defer));
    leader.commit(256, Input::Tick);
    let finished = Blocker { held_secs: 300, is_finished: true, finished_secs: Some(294), ..RUNNING };
    assert_eq!(leader.commit(300, acquire(2, 0, 300)), [Some(finished)]);

    leader.start_term(300, 2);
    let inherited = Blocker { connection: None, finished_secs: None, ..finished };
    assert_eq!(leader.commit(300, acquire(2, 0, 300)), [Some(inherited)]);
    leader.commit(508, Input::Tick);
    assert_eq!(leader.commit(510, acquire(2, 0, 510)), [Some(Blocker { held_secs: 510, ..inherited })]);
}

#[test]
fn an_uncommitted_successor_is_not_described() {
    let mut leader = Leader::new();
    leader.commit(0, acquire(2, 60, 0));
    leader.commit(0, acquire(3, 5, 0));
    leader.decider.handle(5 * SECOND, Input::Request(ConnId(1), Request::Release { token: 1, key: K }));
    leader.decider.handle(5 * SECOND, Input::Tick);
    assert_eq!(leader.drain(5), [None]);
}

/// A cancel needs no right, and an observer may lack the right to acquire.
#[test]
fn only_the_cancel_of_a_connections_own_waiter_reveals_the_holder() {
    let mut leader = Leader::new();
    let cancel = |connection, owner| Input::Request(ConnId(connection), Request::Cancel { owner, key: K });
    leader.commit(0, acquire(2, 60, 0));
    let observe =
        Request::Observe { wait_secs: 60, id: 3, seen: 0, tenant: DEFAULT_TENANT, key: K, received: 0 };
    leader.commit(0, Input::Request(ConnId(3), observe));
    for input in [cancel(3, 3), cancel(3, 2), cancel(3, 1)] {
        assert_eq!(leader.commit(1, input), []);
    }
    assert_eq!(leader.commit(7, cancel(2, 2)), [Some(Blocker { held_secs: 7, ..RUNNING })]);
}
