//! How late the members of a cluster have answered in the last half minute, as the node that leads saw
//! it. One look says little: whoever answers late now and then is heard in time at most moments.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde::Serialize;
use ticketing_cluster::{Cluster, MemberProgress, NodeId};
use tokio::time::{Instant, sleep};

/// Between two looks: half the time between two heartbeats, so that no missing one is overlooked.
const LOOK: Duration = Duration::from_millis(50);

/// A look that comes so late says nothing of the others: this process was held up itself, and their
/// answers lie unread.
const HELD_UP: Duration = Duration::from_millis(100);

/// Between two looks of a node that does not lead.
const IDLE: Duration = Duration::from_secs(1);

/// The worst is kept of each span of this length, of so many spans.
const SPAN: Duration = Duration::from_secs(3);
const SPANS: usize = 10;
const WINDOW: Duration = Duration::from_secs(SPAN.as_secs() * SPANS as u64);

/// How many milliseconds longer than at its best a member may be silent. The leader asks every tenth of a
/// second, so a healthy one shows 100 and a little, however far away it is; with this, an answer was
/// a tenth of a second late.
const LATE_MS: u64 = 200;

/// Late in so many spans, it is slow: a machine that was busy for a moment is not.
const LATE_SPANS: usize = SPANS / 2;

/// A member that has acknowledged nothing for so many milliseconds is slow, however far away it is: the
/// leader asks every tenth of a second, the way there and back takes half a second at most, and one that is
/// busy takes a tenth more.
pub(crate) const SLOW_MS: u64 = 700;

/// In so many spans, once each: it is slow, whatever it does in between. So is one that was gone as often.
const SLOW_SPANS: usize = 2;

/// After so many it counts as gone. How it answered before says nothing of how it does when it is back.
pub(crate) const SILENT_MS: u64 = 3000;

/// A member that lacks so many entries of the log is behind, whatever is on its way to it.
pub(crate) const BEHIND: u64 = 1000;

/// The worst of the last half minute.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Worst {
    /// The longest time for which the member was not heard.
    pub(crate) silence_ms: u64,
    /// The most entries of the log that it lacked.
    pub(crate) behind: u64,
    #[serde(skip)]
    pub(crate) is_slow: bool,
    #[serde(skip)]
    pub(crate) is_behind: bool,
}

/// What was seen of a member in a span.
#[derive(Clone, Copy, Debug)]
struct Span {
    begin: Instant,
    quickest_ms: u64,
    silence_ms: u64,
    behind: u64,
    /// It counted as gone, until this span began. Once is a restart, which does not make it slow.
    is_gone: bool,
}

/// What this node has seen of the others since it leads.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lateness(Arc<Mutex<BTreeMap<NodeId, VecDeque<Span>>>>);

impl Lateness {
    /// Looks as long as the node lives.
    pub(crate) async fn follow(self, cluster: Cluster) {
        let mut last = Instant::now();
        loop {
            let progress = cluster.progress();
            let now = Instant::now();
            if progress.is_empty() || now - last < LOOK + HELD_UP {
                self.note(now, &progress);
            }
            last = now;
            sleep(if progress.is_empty() { IDLE } else { LOOK }).await;
        }
    }

    fn note(&self, now: Instant, progress: &[MemberProgress]) {
        let mut members = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        members.retain(|node, _| progress.iter().any(|member| member.node == *node));
        for &MemberProgress { node, heard_ms_ago, behind } in progress {
            let spans = members.entry(node).or_default();
            let is_gone = heard_ms_ago >= SILENT_MS;
            if is_gone {
                // Of this absence the latest look is kept, and of earlier ones their last.
                let earlier = Duration::from_millis(heard_ms_ago)..WINDOW;
                spans.retain(|span| span.is_gone && earlier.contains(&(now - span.begin)));
            }
            match spans.back_mut().filter(|span| !span.is_gone && now - span.begin < SPAN) {
                Some(span) => {
                    span.quickest_ms = span.quickest_ms.min(heard_ms_ago);
                    span.silence_ms = span.silence_ms.max(heard_ms_ago);
                    span.behind = span.behind.max(behind);
                }
                None => spans.push_back(Span {
                    begin: now,
                    quickest_ms: heard_ms_ago,
                    silence_ms: heard_ms_ago,
                    behind,
                    is_gone,
                }),
            }
            if spans.len() > SPANS {
                spans.pop_front();
            }
        }
    }

    /// `None`: nothing was seen of it.
    pub(crate) fn worst(&self, node: NodeId) -> Option<Worst> {
        let members = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let spans = members.get(&node)?;
        let judged = || spans.iter().filter(|span| !span.is_gone);
        let usual = judged().map(|span| span.quickest_ms).min().unwrap_or_default();
        let count = |is_bad: &dyn Fn(&Span) -> bool| judged().filter(|span| is_bad(span)).count();
        Some(Worst {
            silence_ms: spans.iter().map(|span| span.silence_ms).max()?,
            behind: spans.iter().map(|span| span.behind).max()?,
            is_slow: count(&|span| span.silence_ms >= usual + LATE_MS) >= LATE_SPANS
                || count(&|span| span.silence_ms >= SLOW_MS) >= SLOW_SPANS
                || spans.iter().filter(|span| span.is_gone).count() >= SLOW_SPANS,
            is_behind: count(&|span| span.behind >= BEHIND) >= LATE_SPANS,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is seen of a member that was silent for so long, at most, in a time of so many milliseconds.
    fn look(lateness: &Lateness, begin: Instant, millis: std::ops::Range<u64>, silence: impl Fn(u64) -> u64) {
        for at in millis.step_by(50) {
            let progress = MemberProgress { node: 2, heard_ms_ago: silence(at), behind: at % 7 };
            lateness.note(begin + Duration::from_millis(at), &[progress]);
        }
    }

    #[test]
    fn who_is_stopped_again_and_again_is_slow_and_who_is_far_away_is_not() {
        let begin = Instant::now();
        // It runs for a quarter of a second, and stands still for another one.
        let stopped = |at| if at % 500 < 250 { at % 100 } else { at % 500 - 200 };
        let far = |at| 500 + at % 100;
        let (one, other) = (Lateness::default(), Lateness::default());
        look(&one, begin, 0..20_000, stopped);
        look(&other, begin, 0..20_000, far);
        let worst = one.worst(2).unwrap();
        assert!(worst.is_slow && worst.silence_ms == 250 && worst.behind == 6, "{worst:?}");
        assert!(!other.worst(2).unwrap().is_slow);
        assert_eq!(one.worst(3), None);

        // Half a minute later that is over.
        look(&one, begin, 20_000..60_000, |at| at % 100);
        assert_eq!(one.worst(2).map(|worst| (worst.is_slow, worst.silence_ms)), Some((false, 50)));
    }

    #[test]
    fn a_busy_moment_makes_nobody_slow_and_neither_does_a_restart() {
        let begin = Instant::now();
        let lateness = Lateness::default();
        look(&lateness, begin, 0..30_000, |at| if at == 9_000 { 900 } else { at % 150 });
        let worst = lateness.worst(2).unwrap();
        assert_eq!((worst.is_slow, worst.silence_ms), (false, 900));

        look(&lateness, begin, 30_000..40_000, |at| at - 30_000);
        assert_eq!(lateness.worst(2).unwrap().silence_ms, 9950);
        look(&lateness, begin, 40_000..65_000, |at| at % 100);
        let worst = lateness.worst(2).unwrap();
        assert_eq!((worst.is_slow, worst.silence_ms), (false, 9950), "it is back, and what was is told");
        look(&lateness, begin, 65_000..75_000, |at| at % 100);
        assert_eq!(lateness.worst(2).unwrap().silence_ms, 50);
    }

    #[test]
    fn a_second_without_an_answer_now_and_then_is_slow() {
        let lateness = Lateness::default();
        look(&lateness, Instant::now(), 0..25_000, |at| if at % 10_000 < 1000 { at % 10_000 } else { 0 });
        assert!(lateness.worst(2).unwrap().is_slow);
    }

    #[test]
    fn stalls_of_any_length_are_slow_when_they_come_again() {
        for stall in [1000, 2900, 3100, 8000, 20_000] {
            let (lateness, begin, round) = (Lateness::default(), Instant::now(), stall + 5000);
            let silence = |at| if at % round < stall { at % round } else { at % 100 };
            look(&lateness, begin, 0..2 * round, silence);
            assert!(lateness.worst(2).unwrap().is_slow, "{stall}");
            look(&lateness, begin, 2 * round..2 * round + 30_000, |at| at % 100);
            assert!(!lateness.worst(2).unwrap().is_slow, "{stall}: that is over");
        }
    }

    #[test]
    fn who_leads_no_more_knows_nothing() {
        let lateness = Lateness::default();
        look(&lateness, Instant::now(), 0..100, |_| 0);
        lateness.note(Instant::now(), &[]);
        assert_eq!(lateness.worst(2), None);
    }
}
