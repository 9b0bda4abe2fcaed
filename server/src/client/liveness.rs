//! Detects waiting clients that have died.
//!
//! When a process exits, the system closes its sockets. However, a forked child can keep them open,
//! and locks would then be granted to a dead client. Clients therefore send keep-alives (empty
//! frames) while they wait. A client that has sent one is disconnected after 10 s of silence. A
//! client that never sends any is not monitored.

use std::time::Duration;

use tokio::time::Instant;

/// How long a monitored client may be silent while it has pending requests.
const MAX_SILENCE: Duration = Duration::from_secs(10);

/// The most that one check adds to the silence. A late check means that the server stalled, and has
/// not yet read what arrived in the meantime.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct Liveness {
    /// Whether the client has sent a keep-alive while a request was pending.
    sends_keep_alives: bool,
    silent: Duration,
    /// The last check, if the client has been read continuously since then.
    checked_at: Option<Instant>,
}

impl Liveness {
    /// Records input. `keep_alive` is whether it included a keep-alive while a request was pending.
    pub(super) fn record_input(&mut self, keep_alive: bool) {
        *self = Self { sends_keep_alives: self.sends_keep_alives || keep_alive, ..Self::default() };
    }

    /// Adds the time since the last check to the silence, if a keep-alive was `expected`
    /// throughout: the client is waiting and reading is not paused. Returns the time of the next
    /// check.
    pub(super) fn check(&mut self, now: Instant, expected: bool) -> Option<Instant> {
        if !(expected && self.sends_keep_alives) {
            self.record_input(false);
            return None;
        }
        if let Some(since) = self.checked_at {
            self.silent += now.saturating_duration_since(since).min(CHECK_INTERVAL);
        }
        self.checked_at = Some(now);
        Some(now + CHECK_INTERVAL.min(MAX_SILENCE.saturating_sub(self.silent)))
    }

    /// The client has been silent for too long.
    pub(super) fn has_timed_out(&self) -> bool {
        self.silent >= MAX_SILENCE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a silent client, each time `late`, until it times out. Returns the number of checks
    /// and the elapsed time.
    fn run_until_timeout(liveness: &mut Liveness, late: Duration) -> (u32, Duration) {
        let start = Instant::now();
        let (mut now, mut checks) = (start, 0);
        while let Some(next) = liveness.check(now, true).filter(|_| !liveness.has_timed_out()) {
            now = next + late;
            checks += 1;
        }
        (checks, now - start)
    }

    #[test]
    fn client_with_keep_alives_times_out_after_ten_seconds() {
        let mut liveness = Liveness::default();
        liveness.record_input(true);
        assert_eq!(run_until_timeout(&mut liveness, Duration::ZERO), (5, MAX_SILENCE));
        // Any input resets the timer.
        liveness.record_input(false);
        assert_eq!(run_until_timeout(&mut liveness, Duration::ZERO), (5, MAX_SILENCE));
    }

    #[test]
    fn client_without_keep_alives_never_times_out() {
        let mut liveness = Liveness::default();
        liveness.record_input(false);
        assert_eq!(run_until_timeout(&mut liveness, Duration::ZERO), (0, Duration::ZERO));
        assert!(!liveness.has_timed_out());
    }

    #[test]
    fn server_stalls_do_not_count_as_silence() {
        let (mut liveness, stopped) = (Liveness::default(), Duration::from_secs(60));
        liveness.record_input(true);
        assert_eq!(run_until_timeout(&mut liveness, stopped), (5, MAX_SILENCE + 5 * stopped));
    }

    #[test]
    fn silence_resets_while_reading_is_paused() {
        let (mut liveness, start) = (Liveness::default(), Instant::now());
        liveness.record_input(true);
        for secs in 0..100 {
            let listening = secs % 9 != 0;
            assert_eq!(liveness.check(start + Duration::from_secs(secs), listening).is_some(), listening);
            assert!(!liveness.has_timed_out());
        }
    }
}
