//! The restart grace period, in which a new cluster lets the leases of its predecessor expire.
//!
//! A client that holds a lock from a lost cluster keeps working until its lease expires, and the
//! new cluster does not know about it. The new cluster therefore first takes an internal lock that
//! lasts as long as such a lease can, and grants nothing until that lock expires.
//!
//! The internal lock is an ordinary lease. It is stored in the log and in snapshots, a leader
//! change does not restart it, and a node that joins later learns its age.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ticketing_engine::{Effect, Epoch, Nanos, Replica, SECOND, record};
use tokio::time::sleep;
use tracing::info;

use crate::node::{Cluster, Inner, Running};
use crate::types::lease_age::ProposedAt;
use crate::types::raft::Command;
use crate::types::timing::RESTART_GRACE_SECS;

/// The key of the internal lock. Client keys cannot contain a space.
const KEY: &[u8] = b" former leases";

/// Interval between checks of the applied state during the grace period.
const INTERVAL: Duration = Duration::from_millis(100);

/// The phase of the grace period, according to the applied state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Grace {
    /// No lock has ever been granted.
    NotStarted,
    /// The internal lock is held with `token` and expires at `until`.
    Active { token: u64, until: Nanos },
    /// The internal lock has expired, or earlier leaders never took it.
    Ended,
}

impl Grace {
    fn of(replica: &Replica) -> Self {
        let table = replica.table();
        match table.get(KEY) {
            Some(held) => {
                Self::Active { token: held.token, until: held.since + Nanos::from(held.lease_secs) * SECOND }
            }
            None if table.last_token() == 0 => Self::NotStarted,
            None => Self::Ended,
        }
    }
}

/// The number of locks held by clients, which excludes the internal lock.
pub(crate) fn held_by_clients(replica: &Replica) -> u64 {
    let own = u64::from(replica.table().get(KEY).is_some());
    replica.table().held() as u64 - own
}

impl Running {
    fn grace(&self) -> Grace {
        Grace::of(&self.state_machine.latest().replica)
    }

    /// The remaining grace period, or `None` if it has elapsed.
    pub(crate) fn grace_left(&self, now: Nanos) -> Option<Duration> {
        match self.grace() {
            Grace::Active { until, .. } => Some(Duration::from_nanos(until.saturating_sub(now))),
            // A node that does not know the duration defers to the leader.
            Grace::NotStarted => {
                let secs = self.form.as_ref()?.restart_grace_secs.filter(|secs| *secs > 0)?;
                Some(Duration::from_secs(secs.into()))
            }
            Grace::Ended => None,
        }
    }

    /// How long the leader must wait before it can start an epoch.
    pub(crate) fn grace_to_wait(&self, now: Nanos) -> Duration {
        match self.grace() {
            Grace::Active { until, .. } => Duration::from_nanos(until.saturating_sub(now)),
            Grace::NotStarted | Grace::Ended => Duration::ZERO,
        }
    }

    /// Returns whether the leader may grant locks in `epoch`. If not, this takes or expires the
    /// internal lock when that is due. Doing so uses the epoch's first batch, so the leader needs a
    /// new epoch.
    pub(crate) async fn advance_grace(&self, now: Nanos, epoch: Epoch) -> bool {
        let replica = self.state_machine.latest().replica;
        let mut record = Vec::new();
        match Grace::of(&replica) {
            Grace::Ended => return true,
            Grace::Active { until, .. } if now < until => return false,
            Grace::Active { token, .. } => {
                record::encode([Effect::Expire { key: KEY, token }].into_iter(), &mut record);
            }
            Grace::NotStarted => {
                let lease_secs = self.initial_grace_secs(now);
                // Use a token below `first_token`, so that clients get every token from there on.
                let token = replica.progress().first_token.saturating_sub(1).max(1);
                let acquire = Effect::Grant { key: KEY, owner: 0, token, lease_secs };
                // Even without a grace period, the used token shows later leaders that they need not wait.
                let end = (lease_secs == 0).then_some(Effect::Release { key: KEY, token });
                record::encode([acquire].into_iter().chain(end), &mut record);
            }
        }
        let Epoch { term, run } = epoch;
        let (record, proposed_at) = (Bytes::from(record), ProposedAt::at(now));
        // If this fails, the next epoch retries.
        self.write(term, Command::Batch { term, run, seq: 1, record, proposed_at }).await;
        false
    }

    /// The grace period in seconds, less the time for which this node has already been in the cluster.
    fn initial_grace_secs(&self, now: Nanos) -> u8 {
        if self.is_sole_voter() {
            // A former standalone server continues its own log.
            return 0;
        }
        let has_logged = self.form.as_ref().and_then(|form| form.restart_grace_secs);
        let passed = now.saturating_sub(self.since) / SECOND;
        has_logged.unwrap_or(RESTART_GRACE_SECS).saturating_sub(u8::try_from(passed).unwrap_or(u8::MAX))
    }
}

/// Keeps `in_grace` in the cluster state up to date until the grace period has elapsed.
pub(crate) async fn watch(inner: Arc<Inner>, running: Arc<Running>) {
    let mut has_logged = false;
    loop {
        let left = || running.grace_left((inner.config.clock)());
        // Read under the lock of the state, so that a stale value never overwrites a newer one.
        inner.update_state(|state| state.in_grace = left().is_some());
        match running.grace() {
            Grace::Active { .. } if !has_logged => {
                has_logged = true;
                let seconds = left().unwrap_or_default().as_secs();
                info!(
                    seconds,
                    "restart grace period: granting no locks until the previous cluster's leases have expired"
                );
            }
            Grace::Ended => {
                if has_logged {
                    info!("restart grace period has elapsed: granting locks");
                }
                return;
            }
            Grace::Active { .. } | Grace::NotStarted => {}
        }
        sleep(INTERVAL).await;
    }
}

impl Cluster {
    /// The remaining restart grace period, or `None` if it has elapsed. No locks are granted during
    /// it, because leases of a previous cluster may still be valid.
    #[must_use]
    pub fn restart_grace_left(&self) -> Option<Duration> {
        let inner = &self.0;
        if inner.config.is_standalone() {
            return None;
        }
        inner.running()?.grace_left((inner.config.clock)())
    }
}
