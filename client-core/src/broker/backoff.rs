//! The reconnect backoff.

use std::time::Duration;

use tokio::time::Instant;

use super::shared::Shared;

pub(super) const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_millis(3200);

/// The backoff limit for holders and waiters, which must find a leader within a second.
const MAX_URGENT_BACKOFF: Duration = Duration::from_millis(400);

/// Exponential backoff between connection attempts.
#[derive(Debug)]
pub(super) struct Backoff {
    pause: Duration,
    random: fn() -> u64,
}

impl Backoff {
    pub(super) const fn new(random: fn() -> u64) -> Self {
        Self { pause: MIN_BACKOFF, random }
    }

    /// Doubles each time.
    pub(super) fn next(&mut self) -> Pause {
        let usual = self.pause;
        self.pause = (usual * 2).min(MAX_BACKOFF);
        Pause { usual: self.jitter(usual), urgent: self.jitter(usual.min(MAX_URGENT_BACKOFF)) }
    }

    /// Adds up to 25% jitter, so that clients do not all reconnect at once when a server recovers.
    fn jitter(&self, pause: Duration) -> Duration {
        const PARTS: u32 = 1024;
        let part = u32::try_from((self.random)() % u64::from(PARTS)).unwrap_or(0);
        pause + pause / 4 * part / PARTS
    }
}

/// How long to wait before the next attempt.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pause {
    usual: Duration,
    /// Applies while the client has waiters, or locks and no leader.
    urgent: Duration,
}

impl Pause {
    pub(super) async fn wait(self, shared: &Shared) {
        self.wait_with(|| shared.needs_prompt_reconnect()).await;
    }

    /// Like [`wait`](Self::wait), with another condition for the short delay.
    pub(super) async fn wait_with(self, is_urgent: impl Fn() -> bool) {
        let started = Instant::now();
        loop {
            let pause = if is_urgent() { self.urgent } else { self.usual };
            let left = pause.saturating_sub(started.elapsed());
            if left.is_zero() {
                return;
            }
            // A request may start in the meantime.
            tokio::time::sleep(left.min(MAX_URGENT_BACKOFF)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_up_to_the_limit_and_jitter_only_adds() {
        let mut backoff = Backoff::new(rand::random);
        for nominal in [100, 200, 400, 800, 1600, 3200, 3200, 3200] {
            let nominal = Duration::from_millis(nominal);
            let Pause { usual, urgent } = backoff.next();
            assert!(usual >= nominal && usual <= nominal * 5 / 4, "{usual:?} for {nominal:?}");
            assert!(urgent >= nominal.min(MAX_URGENT_BACKOFF) && urgent <= MAX_URGENT_BACKOFF * 5 / 4);
        }
    }

    #[test]
    fn backoff_differs_between_clients() {
        let mut pauses = (0..20).map(|_| Backoff::new(rand::random).next().usual).collect::<Vec<_>>();
        pauses.dedup();
        assert!(pauses.len() > 10, "{pauses:?}");
    }
}
