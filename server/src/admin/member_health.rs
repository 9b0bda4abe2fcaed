//! Tracks member health over the last 30 seconds, as the leader observes it. A single sample is not
//! enough: a member that stalls intermittently looks healthy most of the time.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde::Serialize;
use ticketing_cluster::{Cluster, MemberProgress, NodeId};
use tokio::time::{Instant, sleep};

/// The sampling interval: half the heartbeat interval, so that no missed heartbeat goes unnoticed.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);

/// A sample that is this late is discarded: this process stalled, and the members' responses are unread.
const MAX_SAMPLE_DELAY: Duration = Duration::from_millis(100);

/// The sampling interval on a node that is not the leader.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// The window consists of [`SPANS`] spans of this length, each with its worst sample.
const SPAN: Duration = Duration::from_secs(3);
const SPANS: usize = 10;
const WINDOW: Duration = Duration::from_secs(SPAN.as_secs() * SPANS as u64);

/// A member is late if its time since last contact exceeds its own minimum by this much. Heartbeats
/// are 100 ms apart, so a healthy member varies by about 100 ms at any distance; this threshold
/// means that a response was another 100 ms late.
const LATE_MS: u64 = 200;

/// A member is slow if it is late in this many spans, so a brief load spike does not count.
const LATE_SPANS: usize = SPANS / 2;

/// A member without contact for this long is slow at any distance: 100 ms heartbeat interval, at
/// most 500 ms round-trip time, and 100 ms for a busy node.
pub(crate) const SLOW_MS: u64 = 700;

/// A member is slow if it exceeds [`SLOW_MS`] in this many spans, or was unreachable this many times.
const SLOW_SPANS: usize = 2;

/// A member without contact for this long is unreachable. Its earlier samples are then discarded.
pub(crate) const UNREACHABLE_MS: u64 = 3000;

/// A member that lags by this many log entries is behind, regardless of entries in flight.
pub(crate) const BEHIND: u64 = 1000;

/// The worst values in the window.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct WorstSample {
    /// The longest time without contact.
    pub(crate) silence_ms: u64,
    /// The largest lag, in log entries.
    pub(crate) behind: u64,
    #[serde(skip)]
    pub(crate) is_slow: bool,
    #[serde(skip)]
    pub(crate) is_behind: bool,
}

/// The samples of one member in one span.
#[derive(Clone, Copy, Debug)]
struct Span {
    start: Instant,
    min_silence_ms: u64,
    silence_ms: u64,
    behind: u64,
    /// The member was unreachable until this span started. A single outage is a restart, not slowness.
    is_unreachable: bool,
}

/// The samples that this node has collected since it became the leader.
#[derive(Clone, Debug, Default)]
pub(crate) struct HealthTracker(Arc<Mutex<BTreeMap<NodeId, VecDeque<Span>>>>);

impl HealthTracker {
    /// Samples the members until the task is dropped.
    pub(crate) async fn follow(self, cluster: Cluster) {
        let mut last = Instant::now();
        loop {
            let progress = cluster.progress();
            let now = Instant::now();
            if progress.is_empty() || now - last < SAMPLE_INTERVAL + MAX_SAMPLE_DELAY {
                self.record(now, &progress);
            }
            last = now;
            sleep(if progress.is_empty() { IDLE_INTERVAL } else { SAMPLE_INTERVAL }).await;
        }
    }

    fn record(&self, now: Instant, progress: &[MemberProgress]) {
        let mut members = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        members.retain(|node, _| progress.iter().any(|member| member.node == *node));
        for &MemberProgress { node, heard_ms_ago, behind } in progress {
            let spans = members.entry(node).or_default();
            let is_unreachable = heard_ms_ago >= UNREACHABLE_MS;
            if is_unreachable {
                // Keep the latest sample of this outage, and the last sample of each earlier one.
                let earlier = Duration::from_millis(heard_ms_ago)..WINDOW;
                spans.retain(|span| span.is_unreachable && earlier.contains(&(now - span.start)));
            }
            match spans.back_mut().filter(|span| !span.is_unreachable && now - span.start < SPAN) {
                Some(span) => {
                    span.min_silence_ms = span.min_silence_ms.min(heard_ms_ago);
                    span.silence_ms = span.silence_ms.max(heard_ms_ago);
                    span.behind = span.behind.max(behind);
                }
                None => spans.push_back(Span {
                    start: now,
                    min_silence_ms: heard_ms_ago,
                    silence_ms: heard_ms_ago,
                    behind,
                    is_unreachable,
                }),
            }
            if spans.len() > SPANS {
                spans.pop_front();
            }
        }
    }

    /// `None` if there are no samples for this node.
    pub(crate) fn worst(&self, node: NodeId) -> Option<WorstSample> {
        let members = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let spans = members.get(&node)?;
        let reachable = || spans.iter().filter(|span| !span.is_unreachable);
        let usual = reachable().map(|span| span.min_silence_ms).min().unwrap_or_default();
        let count = |is_bad: &dyn Fn(&Span) -> bool| reachable().filter(|span| is_bad(span)).count();
        Some(WorstSample {
            silence_ms: spans.iter().map(|span| span.silence_ms).max()?,
            behind: spans.iter().map(|span| span.behind).max()?,
            is_slow: count(&|span| span.silence_ms >= usual + LATE_MS) >= LATE_SPANS
                || count(&|span| span.silence_ms >= SLOW_MS) >= SLOW_SPANS
                || spans.iter().filter(|span| span.is_unreachable).count() >= SLOW_SPANS,
            is_behind: count(&|span| span.behind >= BEHIND) >= LATE_SPANS,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Samples one member during `millis`; `silence` gives its time since last contact.
    fn sample(
        tracker: &HealthTracker,
        start: Instant,
        millis: std::ops::Range<u64>,
        silence: impl Fn(u64) -> u64,
    ) {
        for at in millis.step_by(50) {
            let progress = MemberProgress { node: 2, heard_ms_ago: silence(at), behind: at % 7 };
            tracker.record(start + Duration::from_millis(at), &[progress]);
        }
    }

    #[test]
    fn repeated_stalls_are_slow_but_distance_is_not() {
        let start = Instant::now();
        // The member alternates between running and stalling for 250 ms.
        let stopped = |at| if at % 500 < 250 { at % 100 } else { at % 500 - 200 };
        let far = |at| 500 + at % 100;
        let (one, other) = (HealthTracker::default(), HealthTracker::default());
        sample(&one, start, 0..20_000, stopped);
        sample(&other, start, 0..20_000, far);
        let worst = one.worst(2).unwrap();
        assert!(worst.is_slow && worst.silence_ms == 250 && worst.behind == 6, "{worst:?}");
        assert!(!other.worst(2).unwrap().is_slow);
        assert_eq!(one.worst(3), None);

        // The member is healthy again once the window has passed.
        sample(&one, start, 20_000..60_000, |at| at % 100);
        assert_eq!(one.worst(2).map(|worst| (worst.is_slow, worst.silence_ms)), Some((false, 50)));
    }

    #[test]
    fn one_spike_or_restart_is_not_slow() {
        let start = Instant::now();
        let tracker = HealthTracker::default();
        sample(&tracker, start, 0..30_000, |at| if at == 9_000 { 900 } else { at % 150 });
        let worst = tracker.worst(2).unwrap();
        assert_eq!((worst.is_slow, worst.silence_ms), (false, 900));

        sample(&tracker, start, 30_000..40_000, |at| at - 30_000);
        assert_eq!(tracker.worst(2).unwrap().silence_ms, 9950);
        sample(&tracker, start, 40_000..65_000, |at| at % 100);
        let worst = tracker.worst(2).unwrap();
        assert_eq!(
            (worst.is_slow, worst.silence_ms),
            (false, 9950),
            "recovered, and the outage is still reported"
        );
        sample(&tracker, start, 65_000..75_000, |at| at % 100);
        assert_eq!(tracker.worst(2).unwrap().silence_ms, 50);
    }

    #[test]
    fn occasional_one_second_stalls_are_slow() {
        let tracker = HealthTracker::default();
        sample(&tracker, Instant::now(), 0..25_000, |at| if at % 10_000 < 1000 { at % 10_000 } else { 0 });
        assert!(tracker.worst(2).unwrap().is_slow);
    }

    #[test]
    fn recurring_stalls_of_any_length_are_slow() {
        for stall in [1000, 2900, 3100, 8000, 20_000] {
            let (tracker, start, round) = (HealthTracker::default(), Instant::now(), stall + 5000);
            let silence = |at| if at % round < stall { at % round } else { at % 100 };
            sample(&tracker, start, 0..2 * round, silence);
            assert!(tracker.worst(2).unwrap().is_slow, "{stall}");
            sample(&tracker, start, 2 * round..2 * round + 30_000, |at| at % 100);
            assert!(!tracker.worst(2).unwrap().is_slow, "{stall}: recovered");
        }
    }

    #[test]
    fn samples_are_dropped_when_leadership_ends() {
        let tracker = HealthTracker::default();
        sample(&tracker, Instant::now(), 0..100, |_| 0);
        tracker.record(Instant::now(), &[]);
        assert_eq!(tracker.worst(2), None);
    }
}
