//! What happened in the last minutes: counters, read once a second. Whoever opens the page comes
//! because of what was before, so they are also read while nobody watches.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::Serialize;
use ticketing_cluster::{Cluster, HistogramSnapshot, Status};
use ticketing_protocol::Reason;
use tokio::time::{Instant, sleep};

use crate::admin::state::Admin;
use crate::driver::Report;
use crate::shared::Shared;

/// How far the charts go back.
const WINDOW: Duration = Duration::from_secs(300);

/// Between two readings.
const INTERVAL: Duration = Duration::from_secs(1);

/// Counters that only grow, at one moment.
#[derive(Clone, Debug)]
struct Totals {
    at: Instant,
    /// What happened, in words, and how often.
    happened: [(&'static str, u64); 3],
    /// What takes time here, in words, and how long it took.
    took: Vec<(&'static str, HistogramSnapshot)>,
    /// What was refused, in words, and how often.
    refused: Vec<(&'static str, u64)>,
}

/// Why the server has ended connections.
const fn describe(reason: Reason) -> &'static str {
    match reason {
        Reason::LineTooLong => "Connections ended: a request was too long (line_too_long)",
        Reason::BadOp => "Connections ended: a request was not understood (bad_op)",
        Reason::BadKey => "Connections ended: a lock's name was against the rules (bad_key)",
        Reason::BadLease => "Connections ended: a lease was against the rules (bad_lease)",
        Reason::FrameTimeout => "Connections ended: half a request came, and no more (frame_timeout)",
        Reason::AuthFailed => "Connections refused: the client's secret is wrong (auth_failed)",
        Reason::TooManyConnections => "Connections refused: too many at one time (too_many_connections)",
        Reason::Overloaded => "Connections ended: the client did not read its answers (overloaded)",
        Reason::NotActive => "Connections refused: this node takes no part yet (not_active)",
        Reason::ShuttingDown => "Connections ended: the server stopped (shutting_down)",
    }
}

impl Totals {
    /// `status`: that of the log, if there is one.
    fn of(shared: &Shared, report: &Report, status: Option<&Status>) -> Self {
        let (engine, timings, counters) = (&report.engine, &report.timings, &shared.counters);
        let took = [
            Some(("Grant of a free lock", timings.grant)),
            status.map(|_| ("Commit by a majority", timings.commit)),
            status.and_then(|status| Some(("Write to the disk", status.sync_times?))),
        ];
        let others = [
            ("Acquires answered “busy”: a limit is reached, or the server stops", engine.busy),
            (
                "Releases of a lock that the client had no more: its lease had ended, or an operator had freed it",
                engine.not_held,
            ),
            ("TLS handshakes that failed", counters.tls_failures.get()),
            ("Connections that found no free file descriptor", counters.accept_failures.get()),
        ];
        let errors = Reason::ALL.into_iter().map(|reason| (describe(reason), counters.errors(reason).get()));
        Self {
            at: Instant::now(),
            happened: [
                ("Locks granted in a second", engine.granted),
                ("Locks released in a second", engine.released),
                ("Leases that ran out in a second", engine.expired),
            ],
            took: took.into_iter().flatten().collect(),
            refused: others.into_iter().chain(errors).collect(),
        }
    }
}

/// What the charts show. Each list goes from the oldest to the latest.
#[derive(Debug, Default, PartialEq, Serialize)]
pub(crate) struct Charts {
    /// How many seconds ago the counters were read: one number more than each line has.
    ago: Vec<f64>,
    rates: Vec<Rate>,
    times: Vec<Times>,
}

/// How often something happened.
#[derive(Debug, PartialEq, Serialize)]
struct Rate {
    what: &'static str,
    /// In a second, as a mean since the look before.
    line: Vec<f64>,
}

/// How long something took, in milliseconds.
#[derive(Debug, PartialEq, Serialize)]
struct Times {
    what: &'static str,
    /// What half of them did not exceed, of all that the chart shows; `None`: there were none.
    half: Option<f64>,
    /// What 99 of 100 did not exceed.
    most: Option<f64>,
    /// The same, from one look to the next.
    line: Vec<Option<f64>>,
}

/// Something that the server refused.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Refused {
    what: &'static str,
    /// Since the charts begin.
    recent: u64,
    /// Since the server has started.
    total: u64,
}

/// The counters of the last minutes, the oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct History(Arc<Mutex<VecDeque<Totals>>>);

impl History {
    /// Reads them as long as the server lives.
    pub(crate) async fn follow(self, admin: Admin) {
        loop {
            let status = admin.cluster.as_ref().map(Cluster::status);
            self.add(Totals::of(&admin.shared, &admin.report(), status.as_ref()));
            sleep(INTERVAL).await;
        }
    }

    fn add(&self, totals: Totals) {
        let (mut readings, begin) = (self.readings(), totals.at.checked_sub(WINDOW));
        while readings.front().is_some_and(|oldest| Some(oldest.at) < begin) {
            readings.pop_front();
        }
        readings.push_back(totals);
    }

    fn readings(&self) -> MutexGuard<'_, VecDeque<Totals>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn charts(&self) -> Charts {
        let readings = self.readings();
        let Some((first, last)) = readings.front().zip(readings.back()) else { return Charts::default() };
        let pairs = || readings.iter().zip(readings.iter().skip(1));
        let rate = |(at, (what, _)): (usize, &(&'static str, u64))| {
            let line = pairs().map(|(before, after)| {
                let seconds = (after.at - before.at).as_secs_f64().max(0.001);
                let happened = after.happened[at].1.saturating_sub(before.happened[at].1);
                rounded(happened as f64 / seconds)
            });
            Rate { what, line: line.collect() }
        };
        let times = |(at, (what, all)): (usize, &(&'static str, HistogramSnapshot))| {
            let took = |totals: &Totals| totals.took.get(at).map(|(_, took)| *took).unwrap_or_default();
            let all = all.since(&took(first));
            let line = pairs().map(|(before, after)| millis(&took(after).since(&took(before)), 0.99));
            Times { what, half: millis(&all, 0.5), most: millis(&all, 0.99), line: line.collect() }
        };
        Charts {
            ago: readings.iter().map(|totals| rounded((last.at - totals.at).as_secs_f64())).collect(),
            rates: last.happened.iter().enumerate().map(rate).collect(),
            times: last.took.iter().enumerate().map(times).collect(),
        }
    }

    /// What was refused at all.
    pub(crate) fn refusals(&self) -> Vec<Refused> {
        let readings = self.readings();
        let Some((first, last)) = readings.front().zip(readings.back()) else { return Vec::new() };
        let refusals = first.refused.iter().zip(&last.refused);
        let refusals = refusals.map(|((_, before), (what, total))| Refused {
            what,
            recent: total.saturating_sub(*before),
            total: *total,
        });
        refusals.filter(|refused| refused.total > 0).collect()
    }
}

/// What this share of them did not exceed, in milliseconds.
fn millis(times: &HistogramSnapshot, share: f64) -> Option<f64> {
    times.quantile(share).map(|time| rounded(1000.0 * time.as_secs_f64()))
}

/// More digits than a chart shows would only be more to send.
fn rounded(number: f64) -> f64 {
    (number * 100.0).round() / 100.0
}

#[cfg(test)]
mod tests {
    use ticketing_cluster::Histogram;

    use super::*;

    fn totals(start: Instant, millis: u64, granted: u64) -> Totals {
        let at = start + Duration::from_millis(millis);
        let refused = vec![("busy", 7 + granted / 100), ("bad", 0)];
        let happened = [("granted", granted), ("released", granted / 2), ("expired", 0)];
        Totals { at, happened, took: Vec::new(), refused }
    }

    fn lines(charts: &Charts) -> Vec<&[f64]> {
        charts.rates.iter().map(|rate| &*rate.line).collect()
    }

    #[test]
    fn rates_are_means_over_the_time_between_two_looks() {
        let (history, start) = (History::default(), Instant::now());
        assert_eq!(history.charts(), Charts::default());
        history.add(totals(start, 0, 1000));
        assert_eq!(history.charts().ago, [0.0]);
        assert_eq!(lines(&history.charts()), [[0.0; 0]; 3]);

        history.add(totals(start, 2000, 1100));
        // The server was held up for a minute.
        history.add(totals(start, 62_000, 1700));
        let charts = history.charts();
        assert_eq!(charts.ago, [62.0, 60.0, 0.0]);
        assert_eq!(lines(&charts), [[50.0, 10.0], [25.0, 5.0], [0.0, 0.0]]);
        // A leader that has just begun counts anew.
        history.add(totals(start, 63_000, 3));
        assert_eq!(lines(&history.charts())[0], [50.0, 10.0, 0.0]);
    }

    #[test]
    fn times_are_told_for_each_second_and_for_all() {
        let (history, start, commits) = (History::default(), Instant::now(), Histogram::default());
        let look = |second: u64| {
            let took = vec![("commit", commits.snapshot())];
            history.add(Totals { took, ..totals(start, 1000 * second, 0) });
            history.charts().times.pop().unwrap()
        };
        // What was before the first reading is no part of it.
        commits.observe(Duration::from_secs(100));
        let none = Times { what: "commit", half: None, most: None, line: Vec::new() };
        assert_eq!(look(0), none);
        (0..1000).for_each(|_| commits.observe(Duration::from_micros(1500)));
        look(1);
        look(2);
        (0..100).for_each(|_| commits.observe(Duration::from_millis(40)));
        let Times { half, most, line, .. } = look(3);
        let is_about = |told: Option<f64>, least: f64, most: f64| {
            told.is_some_and(|told| (least..=most).contains(&told))
        };
        assert!(is_about(half, 1.0, 2.0) && is_about(most, 20.0, 50.0), "{half:?} {most:?}");
        assert!(
            is_about(line[0], 1.0, 2.0) && line[1].is_none() && is_about(line[2], 20.0, 50.0),
            "{line:?}"
        );
    }

    #[test]
    fn only_the_last_minutes_are_kept() {
        let (history, start) = (History::default(), Instant::now());
        (0..1000).for_each(|second| history.add(totals(start, 1000 * second, 0)));
        assert_eq!(history.readings().len(), 301);
        assert_eq!(history.charts().ago[0], 300.0);
    }

    #[test]
    fn refusals_are_told_with_what_is_new() {
        let (history, start) = (History::default(), Instant::now());
        history.add(totals(start, 0, 0));
        history.add(totals(start, 1000, 500));
        assert_eq!(history.refusals(), [Refused { what: "busy", recent: 5, total: 12 }]);
    }
}
