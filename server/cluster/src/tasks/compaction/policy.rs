//! Decides when to take a snapshot, and which entries to purge.

use std::time::Duration;

use tokio::time::Instant;

/// A snapshot is taken after this many entries, regardless of their size.
const SNAPSHOT_AFTER: u64 = 500_000;

/// A small log is less than a round trip or an fsync of traffic. For a follower that lags, it may grow by this
/// factor, up to [`SMALL_LOG_LIMIT`].
const SMALL_LOG_GROWTH: usize = 8;
const SMALL_LOG_LIMIT: usize = 16 << 20;

/// Followers have this long to replicate an entry that is purged only to free WAL files.
const WAL_PURGE_DELAY: Duration = Duration::from_secs(10);

/// The state of a node's log. Positions are log indices, and 0 if there is none.
#[derive(Debug, Default)]
pub(super) struct LogState {
    pub(super) applied: u64,
    pub(super) snapshot: u64,
    /// The size of the snapshot on disk.
    pub(super) snapshot_bytes: usize,
    /// Whether the entries keep WAL files that are mostly overhead.
    pub(super) needs_purge: bool,
    /// On the leader: the last entry of each follower, or of the snapshot that it is receiving.
    pub(super) followers: Vec<u64>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Actions {
    pub(super) snapshot: bool,
    /// The last entry to purge. It is repeated until the purge has happened.
    pub(super) purge: Option<u64>,
}

#[derive(Debug)]
pub(super) struct Policy {
    /// The bytes of log that remain after a snapshot.
    retained: usize,
    /// The applied index when the last snapshot was requested.
    requested_at: u64,
    purged: u64,
    /// The last entry to purge for the sake of the WAL, and when.
    wal_purge: Option<(u64, Instant)>,
}

impl Policy {
    pub(super) const fn new(retained: usize) -> Self {
        Self { retained, requested_at: 0, purged: 0, wal_purge: None }
    }

    /// `purge_point` returns the last index up to which purging leaves at least the given number of bytes.
    pub(super) fn decide(
        &mut self,
        now: Instant,
        log: &LogState,
        purge_point: impl Fn(usize) -> Option<u64>,
    ) -> Actions {
        let pending = self.wal_purge.filter(|(index, _)| *index > self.purged);
        self.wal_purge = log.needs_purge.then(|| pending.unwrap_or((log.applied, now + WAL_PURGE_DELAY)));
        let obsolete = self.wal_purge.filter(|(_, due)| *due <= now).map(|(index, _)| index);

        // Wait until the log has grown by the retained size or by the size of the last snapshot,
        // whichever is larger. Snapshots then never write more bytes than the log does.
        let peak = self.retained.saturating_add(log.snapshot_bytes.max(self.retained));
        let is_worthwhile = purge_point(peak) >= Some(log.snapshot) || obsolete > Some(log.snapshot);
        let since = log.applied.saturating_sub(log.snapshot.max(self.requested_at));
        // A snapshot takes time, so do not request another while one is in progress.
        let snapshot =
            (is_worthwhile && since > 0 && log.snapshot >= self.requested_at) || since > SNAPSHOT_AFTER;
        if snapshot {
            self.requested_at = log.applied;
        }

        // A follower keeps its entries while that costs no more than the peak. Otherwise it gets a snapshot.
        let max_lag = peak.max(self.retained.saturating_mul(SMALL_LOG_GROWTH).min(SMALL_LOG_LIMIT));
        let oldest = purge_point(max_lag).unwrap_or(0).max(self.purged);
        let needed = log.followers.iter().copied().filter(|last| *last >= oldest).min();
        let excess = purge_point(self.retained).map(|point| point.min(needed.unwrap_or(point)));
        let purge = excess.max(obsolete).map(|point| point.min(log.snapshot).max(self.purged));
        self.purged = purge.unwrap_or(self.purged);
        Actions { snapshot, purge: purge.filter(|index| *index > 0) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    /// A node whose entries weigh 1 MiB, and whose snapshots and purges take no time.
    struct Node {
        policy: Policy,
        log: LogState,
        purged: u64,
        snapshots: u64,
        now: Instant,
    }

    impl Node {
        fn retaining(entries: usize) -> Self {
            let (policy, log) = (Policy::new(entries * MIB), LogState::default());
            Self { policy, log, purged: 0, snapshots: 0, now: Instant::now() }
        }

        /// Appends an entry, lets a second pass, and compacts the log. Returns its length.
        fn step(&mut self) -> u64 {
            self.log.applied += 1;
            self.now += Duration::from_secs(1);
            let (last, purged) = (self.log.applied, self.purged);
            let purge_point = |keep: usize| last.checked_sub((keep / MIB) as u64).filter(|it| *it > purged);
            let Actions { snapshot, purge } = self.policy.decide(self.now, &self.log, purge_point);
            assert!(purge <= Some(self.log.snapshot));
            self.purged = purge.unwrap_or(purged);
            if snapshot {
                (self.log.snapshot, self.snapshots) = (last, self.snapshots + 1);
            }
            last - self.purged
        }
    }

    #[test]
    fn a_follower_keeps_its_entries_up_to_the_bound_and_causes_no_snapshots() {
        for (retained, max_lag) in [(1, 8), (4, 16), (32, 64)] {
            for lag in 0..2 * max_lag {
                let mut node = Node::retaining(retained);
                for index in 1..=1000_u64 {
                    let follower = index.saturating_sub(lag);
                    node.log.followers = vec![index, follower];
                    assert!(node.step() <= max_lag + 1, "retained {retained}, lag {lag}");
                    assert!(lag > max_lag || node.purged <= follower, "retained {retained}, lag {lag}");
                }
                assert!(node.snapshots <= 1000 / (2 * retained as u64), "retained {retained}, lag {lag}");
            }
        }
    }

    #[test]
    fn a_follower_that_needs_a_snapshot_retains_nothing() {
        let mut node = Node::retaining(2);
        node.log.followers = vec![3];
        let lengths = (0..100).map(|_| node.step()).collect::<Vec<_>>();
        assert_eq!(lengths.iter().max(), Some(&16));
        assert!(lengths[30..].iter().all(|length| *length <= 5), "{lengths:?}");
    }

    #[test]
    fn freeing_wal_files_spares_the_recent_entries() {
        let mut node = Node::retaining(1000);
        node.log.needs_purge = true;
        for _ in 0..100 {
            let length = node.step();
            assert!(length >= node.log.applied.min(WAL_PURGE_DELAY.as_secs()));
        }
        assert!(node.purged > 70 && node.snapshots <= 10, "{} {}", node.purged, node.snapshots);
    }
}
