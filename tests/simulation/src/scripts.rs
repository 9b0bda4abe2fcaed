//! Interleavings that random faults rarely produce. An extended run starts with one of them, on a key
//! of its own, and the seed still chooses all delays.

use crate::time::{MILLISECOND, MINUTE, SECOND, Time};

/// The key of all scripted acquires.
pub(crate) const KEY: &str = "script";

/// Random faults start after this time.
pub(crate) const DURATION: Time = MINUTE;

/// An action. The first field is the number of a client.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    Acquire(u8, ScriptedAcquire),
    /// Another node becomes the leader.
    Depose,
    /// For this long, the client and the leader can reach only each other.
    IsolateWithLeader(u8, Time),
    /// For this long, the client can reach no node.
    Isolate(u8, Time),
    /// The client's connections are reset.
    Disconnect(u8),
    /// The client is killed and restarted.
    Restart(u8),
}

/// An acquire with a lease of 30 s. It is verified if its outcome is indeterminate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScriptedAcquire {
    pub(crate) limit: u16,
    pub(crate) wait_secs: u32,
    /// The time from the grant to the release.
    pub(crate) hold: Time,
    /// The limits to set, one per second.
    pub(crate) later_limits: &'static [u16],
}

/// Steps, each with its time in milliseconds.
type Script = &'static [(u64, Step)];

const READER: ScriptedAcquire =
    ScriptedAcquire { limit: 5, wait_secs: 30, hold: 20 * SECOND, later_limits: &[] };
const WRITER: ScriptedAcquire = ScriptedAcquire { limit: 1, ..READER };

/// A deposed leader acknowledges extensions after its successor has granted the key, and the client
/// learns of the grant from a verify.
const STALE_EXTENSION: Script = &[
    (5_000, Step::Acquire(0, ScriptedAcquire { hold: 6_500 * MILLISECOND, ..WRITER })),
    (5_800, Step::Acquire(1, ScriptedAcquire { wait_secs: 9, later_limits: &[5; 8], ..READER })),
    (10_000, Step::IsolateWithLeader(1, 6 * SECOND)),
    // A new leader keeps the unclaimed grant for its whole lease.
    (12_500, Step::Depose),
    (14_000, Step::Isolate(1, 3 * SECOND)),
    (14_000, Step::Disconnect(1)),
];

/// A connection closes while it has a writer and readers in the queue. They have reattached, so the
/// engine removes them in an arbitrary order.
const CLOSING_CONNECTION: Script = &[
    (5_000, Step::Acquire(0, READER)),
    (6_000, Step::Acquire(1, WRITER)),
    (7_000, Step::Acquire(1, READER)),
    (7_000, Step::Acquire(1, READER)),
    (7_000, Step::Acquire(1, READER)),
    (8_000, Step::Disconnect(1)),
    (10_000, Step::Restart(1)),
];

/// A new leader restores a waiter that fits, because the log has only its original limit.
const RESTORED_WAITER_FITS: Script = &[
    (5_000, Step::Acquire(0, READER)),
    (5_000, Step::Acquire(0, READER)),
    (6_000, Step::Acquire(0, ScriptedAcquire { wait_secs: 3, ..WRITER })),
    (7_000, Step::Acquire(1, ScriptedAcquire { later_limits: &[2], ..READER })),
    (10_000, Step::Depose),
];

/// The script of an extended run. Consecutive extended seeds take turns.
pub(crate) const fn of(seed: u64) -> Script {
    match seed / 3 % 3 {
        0 => STALE_EXTENSION,
        1 => CLOSING_CONNECTION,
        _ => RESTORED_WAITER_FITS,
    }
}
