//! Signs that the clients of a healthy server make no progress: long holds and waits, failed waits, and rejected connections.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::Serialize;
use ticketing_engine::KeyWait;
use tokio::time::sleep;

use crate::counters::Counters;
use crate::driver::{Published, Report};

/// The thresholds of the alert rules: within the window, this many attempts have failed, and more than this share.
const WINDOW_SECS: usize = 300;
const MIN_FAILURES: u64 = 5;
const ACQUIRES_PERCENT: u64 = 10;

/// A client that exits abandons its handshakes, just like one that rejects the certificate. A short job can do that
/// with all followers, and with one of its two connections to a standalone server.
const HANDSHAKES_PERCENT: u64 = 60;

/// A shorter wait, or a shorter burst of failures, causes no warning.
const SUSTAINED_SECS: usize = 30;

/// The default threshold of the alert `TicketingJobStuck`.
const LONG_HOLD_SECS: u64 = 3600;

/// A hold whose work is still running.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Hold {
    pub(super) key: String,
    pub(super) held_seconds: u64,
    /// The holder's address. After a failover, it may be unknown until the next renewal.
    pub(super) client: Option<String>,
    pub(super) client_name: Option<Box<str>>,
}

impl Hold {
    /// The client's name, or else its address.
    pub(super) fn holder(&self) -> Option<&str> {
        self.client_name.as_deref().or(self.client.as_deref())
    }
}

/// A queued acquire.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Wait {
    key: String,
    pub(super) waited_seconds: u64,
}

impl Wait {
    pub(super) fn of(wait: KeyWait<'_>) -> Self {
        Self { key: String::from_utf8_lossy(wait.key).into_owned(), waited_seconds: wait.waited_ms / 1000 }
    }
}

/// The latest samples.
#[derive(Clone, Debug, Default)]
pub(crate) struct Symptoms(Arc<Mutex<Samples>>);

#[derive(Debug, Default)]
struct Samples {
    oldest_wait: Option<Wait>,
    oldest_hold: Option<Hold>,
    acquires: Outcomes,
    handshakes: Outcomes,
    authentications: Outcomes,
}

/// The totals of failures and of successes in each second of the window, oldest first.
#[derive(Debug, Default)]
struct Outcomes(VecDeque<(u64, u64)>);

impl Outcomes {
    fn push(&mut self, failures: u64, successes: u64) {
        if self.0.len() > WINDOW_SECS {
            self.0.pop_front();
        }
        self.0.push_back((failures, successes));
    }

    fn are_failing(&self, percent: u64) -> bool {
        let Some((first, last)) = self.0.front().zip(self.0.back()) else { return false };
        let (failures, successes) = (last.0.saturating_sub(first.0), last.1.saturating_sub(first.1));
        let span_secs = self.0.iter().filter(|sample| first.0 < sample.0 && sample.0 < last.0).count();
        failures >= MIN_FAILURES
            && failures * 100 > (failures + successes) * percent
            && span_secs >= SUSTAINED_SECS
    }
}

impl Symptoms {
    /// Samples the counters until the task is dropped.
    pub(crate) async fn follow(self, published: Published, counters: Arc<Counters>) {
        loop {
            let Report { engine, is_leader, .. } = published.read();
            // Only the leader's rejections lock clients out.
            if !is_leader {
                self.samples().handshakes.0.clear();
                self.samples().authentications.0.clear();
            }
            let authenticated = counters.authenticated.get();
            self.samples().acquires.push(engine.failed_waits, engine.granted);
            self.samples().handshakes.push(counters.tls_rejections.get(), authenticated);
            self.samples().authentications.push(counters.credential_rejections.get(), authenticated);
            sleep(Duration::from_secs(1)).await;
        }
    }

    /// The oldest waiter that is not an election candidate.
    pub(crate) fn oldest_wait(&self) -> Option<Wait> {
        self.samples().oldest_wait.clone()
    }

    /// Zero without a waiter.
    pub(crate) fn oldest_wait_secs(&self) -> u64 {
        self.samples().oldest_wait.as_ref().map_or(0, |wait| wait.waited_seconds)
    }

    /// Until an elected leader has declared its value, the other candidates look like waiters that are days old.
    /// No real waiter ages faster than the clock, so the previous sample bounds this one.
    pub(crate) fn set_oldest_wait(&self, found: Option<Wait>, elapsed: Duration) {
        let bound = self.oldest_wait_secs() + elapsed.as_secs() + 1;
        self.samples().oldest_wait =
            found.map(|wait| Wait { waited_seconds: wait.waited_seconds.min(bound), ..wait });
    }

    /// The oldest hold that belongs to neither an elected leader nor a finished job.
    pub(crate) fn oldest_hold(&self) -> Option<Hold> {
        self.samples().oldest_hold.clone()
    }

    pub(crate) fn set_oldest_hold(&self, found: Option<Hold>) {
        self.samples().oldest_hold = found;
    }

    /// Only for the status page. Maintenance scripts wait for a `/status` without warnings, and neither a queue nor a
    /// misconfigured client may block them.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.samples().handshakes.are_failing(HANDSHAKES_PERCENT) {
            let warning =
                "Most TLS handshakes failed in the last 5 minutes: check the certificates and the log";
            warnings.push(warning.to_owned());
        }
        if self.samples().authentications.are_failing(HANDSHAKES_PERCENT) {
            let warning =
                "Most connections failed authentication in the last 5 minutes: check the secrets and the log";
            warnings.push(warning.to_owned());
        }
        if let Some(hold) = self.oldest_hold().filter(|it| it.held_seconds > LONG_HOLD_SECS) {
            let (holder, key) = (hold.holder().unwrap_or("An unknown client").escape_debug(), &hold.key);
            warnings.push(format!(
                "{holder} has held {key:?} for over an hour: if that is unusual, the job is stuck"
            ));
        }
        if let Some(Wait { key, .. }) =
            self.oldest_wait().filter(|it| it.waited_seconds >= SUSTAINED_SECS as u64)
        {
            warnings.push(format!("A client has waited over {SUSTAINED_SECS} s for {key:?}: if that is unusual, check its holder"));
        }
        if self.samples().acquires.are_failing(ACQUIRES_PERCENT) {
            warnings.push(
                "Over 10% of the acquires timed out or were cancelled in the last 5 minutes".to_owned(),
            );
        }
        warnings
    }

    fn samples(&self) -> MutexGuard<'_, Samples> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::counters::Counter;

    type Rejections = fn(&Counters) -> &Counter;

    #[test]
    fn only_a_sustained_share_of_failures_counts() {
        let are_failing = |secs, totals: fn(u64) -> (u64, u64)| {
            let mut outcomes = Outcomes::default();
            (0..secs).map(totals).for_each(|(failures, successes)| outcomes.push(failures, successes));
            outcomes.are_failing(ACQUIRES_PERCENT)
        };
        assert!(are_failing(40, |at| (at, 8 * at)));
        assert!(are_failing(900, |at| (at / 60, 0)));
        assert!(!are_failing(40, |at| (at, 9 * at)), "a small share");
        assert!(!are_failing(900, |at| (at / 100, 0)), "too few");
        assert!(!are_failing(200, |at| (1000 * at.min(20), 0)), "a burst");
        assert!(!are_failing(400, |at| (at.min(100), 0)), "recovered");
    }

    #[test]
    fn a_long_wait_causes_a_warning_but_a_change_of_an_elected_leader_does_not() {
        let symptoms = Symptoms::default();
        for (found, elapsed, expected) in
            [(Some(86_400), 1, (2, 0)), (None, 1, (0, 0)), (Some(29), 29, (29, 0)), (Some(31), 1, (31, 1))]
        {
            let wait = found.map(|waited_seconds| Wait { key: "k".into(), waited_seconds });
            symptoms.set_oldest_wait(wait, Duration::from_secs(elapsed));
            assert_eq!((symptoms.oldest_wait_secs(), symptoms.warnings().len()), expected);
        }
        assert!(symptoms.warnings()[0].contains(r#"for "k""#));
    }

    #[test]
    fn a_long_hold_causes_a_warning_that_names_the_job() {
        let symptoms = Symptoms::default();
        for (held_seconds, warnings) in [(LONG_HOLD_SECS, 0), (LONG_HOLD_SECS + 1, 1)] {
            let client_name = Some("backup@db3[42]".into());
            symptoms.set_oldest_hold(Some(Hold { key: "k".into(), held_seconds, client: None, client_name }));
            assert_eq!(symptoms.warnings().len(), warnings);
        }
        assert!(symptoms.warnings()[0].starts_with(r#"backup@db3[42] has held "k""#));
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_warns_while_it_rejects_most_connections() {
        let causes: [(Rejections, _); 2] =
            [(|it| &it.tls_rejections, "TLS handshakes"), (|it| &it.credential_rejections, "authentication")];
        for (rejections, text) in causes {
            // Each second has three rejections and this many successes.
            for (is_leader, successes, secs, warns) in [
                (true, 0, 40, true),
                (true, 1, 40, true),
                (true, 2, 40, false),
                (true, 0, 20, false),
                (false, 0, 40, false),
            ] {
                let (symptoms, published) = (Symptoms::default(), Published::default());
                let counters = Arc::new(Counters::default());
                published.update(|report| report.is_leader = is_leader);
                let sampler = tokio::spawn(symptoms.clone().follow(published, Arc::clone(&counters)));
                for _ in 0..secs {
                    rejections(&counters).add(3);
                    counters.authenticated.add(successes);
                    sleep(Duration::from_secs(1)).await;
                }
                let warnings = symptoms.warnings();
                assert_eq!(warnings.len(), usize::from(warns), "{text} {is_leader} {successes} {secs}");
                assert!(warnings.iter().all(|warning| warning.contains(text)));
                sleep(Duration::from_secs(WINDOW_SECS as u64)).await;
                assert!(symptoms.warnings().is_empty());
                sampler.abort();
            }
        }
    }
}
