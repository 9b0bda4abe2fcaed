//! A table of every request against every key state, for a standalone server or a cluster.

use std::net::SocketAddr;
use std::thread;

use crate::{Raw, Reply, wait_for_queue, wire};

/// Server arguments that the table requires: three waiters fill a queue.
pub const MATRIX_ARGS: [&str; 2] = ["--max-waiters-per-key", "3"];

/// The action of the client under test (`me`), in column order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    AcquireNow,
    AcquireWaiting,
    /// Releases with the key's latest token, regardless of which client received it.
    ReleaseLast,
    /// Releases with a token that was never issued.
    ReleaseWrong,
    /// Releases with an earlier token of the key.
    ReleaseStale,
    /// Sends nothing and lets the holder's lease expire.
    Expire,
    /// Cancels the queued acquire of `me`, if there is one.
    Cancel,
    Disconnect,
}

const ACTIONS: [Action; 8] = [
    Action::AcquireNow,
    Action::AcquireWaiting,
    Action::ReleaseLast,
    Action::ReleaseWrong,
    Action::ReleaseStale,
    Action::Expire,
    Action::Cancel,
    Action::Disconnect,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Free,
    HeldByMe,
    HeldByOther,
    HeldByMeWithQueue,
    HeldAndIAmQueued,
    QueueFull,
    JustExpired,
    JustReleased,
    JustHandedOff,
}

/// Owner IDs: the acquire under test, the queued acquire of `me`, and the acquires of `third`.
const MINE: u64 = 50;
const QUEUED: u64 = 11;
const THIRDS: [u64; 3] = [30, 31, 32];

/// Each cell is `replies to me / replies to third : resulting holder > first waiter > …`.
#[rustfmt::skip]
const TABLE: [(State, [&str; 8]); 9] = [
    //                         acquire 0       acquire waiting       release last             release wrong  release stale  expire                  cancel            disconnect
    (State::Free,              ["A50/:me",     "A50/:me",            "N/:",                   "N/:",         "N/:",         "/:",                   "/:",             "/:"]),
    (State::HeldByMe,          ["T50/:me",     "/:me>me",            "R/:",                   "N/:me",       "N/:me",       "/:",                   "/:me",           "/:me"]),
    (State::HeldByOther,       ["T50/:other",  "/:other>me",         "R/:",                   "N/:other",    "N/:other",    "/:",                   "/:other",        "/:other"]),
    (State::HeldByMeWithQueue, ["T50/:me>third", "/:me>third>me",    "R/A30:third",           "N/:me>third", "N/:me>third", "/A30:third",           "/:me>third",     "/:me>third"]),
    (State::HeldAndIAmQueued,  ["T50/:other>me", "/:other>me>me",    "R A11/:me",             "N/:other>me", "N/:other>me", "A11/:me",              "B11/:other",     "/:other"]),
    (State::QueueFull,         ["T50/:other>third>third>third", "B50/:other>third>third>third", "R/A30:third>third>third",
                                "N/:other>third>third>third", "N/:other>third>third>third", "/A30:third>third>third",
                                "/:other>third>third>third", "/:other>third>third>third"]),
    (State::JustExpired,       ["A50/:me",     "A50/:me",            "N/:",                   "N/:",         "N/:",         "/:",                   "/:",             "/:"]),
    (State::JustReleased,      ["A50/:me",     "A50/:me",            "N/:",                   "N/:",         "N/:",         "/:",                   "/:",             "/:"]),
    (State::JustHandedOff,    ["T50/:third",  "/:third>me",         "R/:",                   "N/:third",    "N/:third",    "/:",                   "/:third",        "/:third"]),
];

struct Scenario {
    key: String,
    me: Raw,
    other: Raw,
    third: Raw,
    probe: Raw,
    /// The key's latest token, and an earlier one.
    last: u64,
    stale: u64,
}

impl Scenario {
    fn new(addr: SocketAddr, extension: bool, state: State, action: Action, run: &str) -> Self {
        let open = |extension| Raw::open_with(addr, b"", extension);
        let mut scenario = Self {
            key: format!("{run}-{state:?}-{action:?}"),
            me: open(extension),
            other: open(extension),
            third: open(extension),
            probe: open(true),
            last: 0,
            stale: 0,
        };
        // Every key starts with one completed grant, which provides a stale token.
        scenario.stale = grant(&mut scenario.other, &scenario.key, 1, 0, 60);
        scenario.other.release(&scenario.key, scenario.stale);
        scenario.other.expect(&Reply::released(scenario.stale, &scenario.key));
        scenario.last = scenario.stale;
        // The lease must last until the queue has been built and observed.
        scenario.set(state, if action == Action::Expire { 3 } else { 60 });
        scenario
    }

    fn set(&mut self, state: State, lease: u8) {
        let key = self.key.clone();
        match state {
            State::Free => {}
            State::HeldByMe | State::HeldByMeWithQueue => self.last = grant(&mut self.me, &key, 10, 0, lease),
            State::HeldByOther | State::HeldAndIAmQueued | State::QueueFull => {
                self.last = grant(&mut self.other, &key, 20, 0, lease);
            }
            State::JustExpired => {
                self.last = grant(&mut self.other, &key, 20, 0, 1);
                // This lock is acquired later with the same lease, so its expiry implies that of the
                // first.
                let later = format!("later than {key}").replace(' ', "-");
                let _ = grant(&mut self.other, &later, 21, 0, 1);
                let _ = grant(&mut self.probe, &later, 22, 10, 60);
            }
            State::JustReleased => {
                self.last = grant(&mut self.other, &key, 20, 0, 60);
                self.other.release(&key, self.last);
                self.other.expect(&Reply::released(self.last, &key));
            }
            State::JustHandedOff => {
                self.stale = grant(&mut self.other, &key, 20, 0, 60);
                self.third.acquire(&key, THIRDS[0], 60, lease);
                self.wait_for_queue(1);
                self.other.release(&key, self.stale);
                self.other.expect(&Reply::released(self.stale, &key));
                self.last = granted(&mut self.third, &key, THIRDS[0]);
            }
        }
        let queued: &[u64] = match state {
            State::HeldByMeWithQueue => &THIRDS[..1],
            State::QueueFull => &THIRDS,
            _ => &[],
        };
        for &owner in queued {
            self.third.acquire(&key, owner, 60, 60);
        }
        if state == State::HeldAndIAmQueued {
            self.me.acquire(&key, QUEUED, 60, 60);
            self.wait_for_queue(1);
        }
        self.wait_for_queue(if state == State::HeldAndIAmQueued { 1 } else { queued.len() });
    }

    fn act(&mut self, action: Action) {
        let key = self.key.clone();
        match action {
            Action::AcquireNow => self.me.acquire(key, MINE, 0, 60),
            Action::AcquireWaiting => self.me.acquire(key, MINE, 60, 60),
            Action::ReleaseLast => self.me.release(key, self.last),
            Action::ReleaseWrong => self.me.release(key, u64::MAX),
            Action::ReleaseStale => self.me.release(key, self.stale),
            Action::Expire => {}
            Action::Cancel => self.me.send(wire::cancel(key, QUEUED)),
            Action::Disconnect => {
                drop(std::mem::replace(&mut self.me, Raw::connect(self.probe.tcp().peer_addr().unwrap())));
            }
        }
    }

    /// Polls on the probe connection, so that no reply to another client is consumed.
    fn wait_for_queue(&mut self, waiters: usize) {
        wait_for_queue(&mut self.probe, &self.key, waiters);
    }

    fn check(&mut self, action: Action, expected: &str) {
        let (expected_replies, chain) = expected.split_once(':').unwrap();
        let (me, third) = expected_replies.split_once('/').unwrap();
        for (raw, expected_replies) in [(&mut self.me, me), (&mut self.third, third)] {
            let replies: Vec<String> = expected_replies
                .split_whitespace()
                .map(|_| abbreviate(&raw.read(), &mut self.last))
                .collect();
            assert_eq!(replies.join(" "), expected_replies);
        }
        let chain: Vec<&str> = chain.split('>').filter(|name| !name.is_empty()).collect();
        self.wait_for_queue(chain.len().saturating_sub(1));
        // Pass the lock through the queue, checking the order.
        for (number, _) in chain.iter().enumerate() {
            self.probe.acquire(&self.key, 70, 0, 60);
            self.probe.expect(&Reply::timed_out(70, &self.key));
            self.probe.release(&self.key, self.last);
            self.probe.expect(&Reply::released(self.last, &self.key));
            if let Some(&next) = chain.get(number + 1) {
                let raw = if next == "me" { &mut self.me } else { &mut self.third };
                assert!(abbreviate(&raw.read(), &mut self.last).starts_with('A'));
            }
        }
        // The key is now free, possibly after a pending expiry. No client may have an extra reply.
        let wait = if action == Action::Expire { 10 } else { 0 };
        let free = grant(&mut self.probe, &self.key, 71, wait, 60);
        assert!(free > self.last);
        for raw in [&mut self.me, &mut self.other, &mut self.third] {
            if action != Action::Disconnect {
                raw.release("fence", 1);
                raw.expect(&Reply::not_held(1, "fence"));
            }
        }
    }
}

fn grant(raw: &mut Raw, key: &str, owner: u64, wait: u8, lease: u8) -> u64 {
    raw.acquire(key, owner, wait, lease);
    granted(raw, key, owner)
}

fn granted(raw: &mut Raw, key: &str, owner: u64) -> u64 {
    let mut token = 0;
    assert_eq!(abbreviate(&raw.read(), &mut token), format!("A{owner}"), "{key}");
    token
}

/// Abbreviates a reply to its opcode and owner. Asserts that a grant's token exceeds `last`.
fn abbreviate(reply: &Reply, last: &mut u64) -> String {
    match reply {
        Reply::Granted { token, owner, .. } | Reply::GrantedUntil { token, owner, .. } => {
            assert!(token > last, "{reply:?} after token {last}");
            *last = *token;
            format!("A{owner}")
        }
        Reply::TimedOut { owner, .. } => format!("T{owner}"),
        Reply::Busy { owner, .. } => format!("B{owner}"),
        Reply::Released { .. } => "R".into(),
        Reply::NotHeld { .. } => "N".into(),
        other => panic!("{other:?}"),
    }
}

/// Runs every action in every key state and compares the outcome with the table. Uses extension 1 if
/// `extension` is set, and the base protocol otherwise. Keys are prefixed with `run`.
pub fn play_matrix(addr: SocketAddr, extension: bool, run: &str) {
    thread::scope(|scope| {
        for (state, row) in TABLE {
            for (action, expected) in ACTIONS.into_iter().zip(row) {
                // Cancel requires extension 1.
                if action != Action::Cancel || extension {
                    thread::Builder::new()
                        .name(format!("{state:?} x {action:?} = {expected}"))
                        .spawn_scoped(scope, move || {
                            let mut scenario = Scenario::new(addr, extension, state, action, run);
                            scenario.act(action);
                            scenario.check(action, expected);
                        })
                        .expect("a thread");
                }
            }
        }
    });
}
