//! Keeps the pending acquires of one key on one connection, where they cannot overtake each other.
//!
//! A key has no fixed connection, because that would split every batch into two writes. Keys share a fixed
//! number of lock-free lanes; a collision only takes a request out of the rotation.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::directory::Route;
use crate::connection::SessionHandle;

const LANES: usize = 2048;

/// The low half of a lane counts its pending acquires. The high half is their connection's ID plus 1, or 0.
const COUNT: u64 = u32::MAX as u64;

#[derive(Debug)]
pub(crate) struct Affinity(Box<[AtomicU64]>);

/// The lane of a pending acquire.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lane(usize);

impl Lane {
    fn of(key: &str) -> Self {
        // Unseeded, so that simulated runs are reproducible.
        let hash = key.bytes().fold(0_usize, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into()));
        // Consecutive keys have consecutive hashes. The odd factor puts their lanes on different cache lines.
        Self(hash.wrapping_mul(17) % LANES)
    }
}

/// The high half of a lane that uses this session.
fn tag(handle: &SessionHandle) -> u64 {
    (handle.connection as u64 + 1) << u32::BITS
}

impl Affinity {
    pub(super) fn new() -> Self {
        Self((0..LANES).map(|_| AtomicU64::new(0)).collect())
    }

    /// Counts an acquire of `key` until [`leave`](Self::leave).
    pub(crate) fn enter(&self, key: &str) -> Lane {
        let lane = Lane::of(key);
        self.update(lane, |state| Some(if state & COUNT == 0 { 1 } else { state + 1 }));
        lane
    }

    pub(crate) fn leave(&self, lane: Lane) {
        self.update(lane, |state| state.checked_sub(1));
    }

    /// Returns the session of the lane's earlier acquires. If there is none, or only `next` is responsive, the
    /// lane moves to `next`.
    pub(super) fn pick<'a>(
        &self,
        lane: Lane,
        route: &'a Route,
        next: &'a Arc<SessionHandle>,
    ) -> &'a Arc<SessionHandle> {
        let mut current = None;
        self.update(lane, |state| {
            current = route.handles.iter().find(|handle| tag(handle) == state & !COUNT);
            current = current.filter(|handle| !handle.is_stalled() || next.is_stalled());
            current.is_none().then(|| tag(next) | (state & COUNT))
        });
        current.unwrap_or(next)
    }

    /// Whether a request for `key` on this session could overtake a pending acquire on another one.
    pub(crate) fn could_overtake(&self, key: &str, handle: &SessionHandle) -> bool {
        let state = self.0.get(Lane::of(key).0).map_or(0, |state| state.load(Ordering::Relaxed));
        state & COUNT > 0 && ![0, tag(handle)].contains(&(state & !COUNT))
    }

    fn update(&self, Lane(index): Lane, change: impl FnMut(u64) -> Option<u64>) {
        if let Some(state) = self.0.get(index) {
            // An error means that no change was needed.
            let _ = state.try_update(Ordering::Relaxed, Ordering::Relaxed, change);
        }
    }
}
