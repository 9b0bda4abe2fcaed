//! A caller as a candidate or an observer of the election.

use std::time::Duration;

use ticketing::{CampaignOptions, ErrorKind, Leader, Leadership, TicketError};
use ticketing_history::{Call, Outcome};
use tokio::time::sleep;

use super::{End, UNRELIABLE_WAITS_SECS, Worker};
use crate::client::params::AcquireParams;
use crate::context::{ELECTION, Workload};
use crate::time::SECOND;

impl Worker {
    /// Campaigns with the wait and the lease of `params`, and leads for a while.
    pub(super) async fn campaign(&mut self, params: &AcquireParams) -> End {
        let AcquireParams { wait_secs, lease_secs, .. } = *params;
        let started = self.with(|ctx, client| {
            let value = ctx.random.any();
            let call = Call::campaign(wait_secs, lease_secs, value);
            (ctx.record.begins(ctx.now, client.who(), ELECTION, call, None), value.to_string(), ctx.fair)
        });
        let (op, value, fair) = started;
        let lease = Duration::from_secs(lease_secs.into());
        let options =
            CampaignOptions::default().with_wait(Duration::from_secs(wait_secs.into())).with_lease(lease);
        match self.broker.campaign_with(ELECTION, &value, options).await {
            Ok(leadership) => {
                self.accept(leadership.ticket(), u64::from(lease_secs) * SECOND, op, false);
                self.lead(leadership, lease).await;
                End::Granted
            }
            Err(error) => {
                let may_fail = !fair || UNRELIABLE_WAITS_SECS.contains(&wait_secs);
                let is_valid =
                    error.is_timeout() || may_fail && (error.is_transient() || error.is_not_held());
                let is_limited = self.end_of(&error) == End::Limited;
                self.with(|ctx, _| {
                    ctx.record.ends(ctx.now, op, Outcome::Abandoned);
                    if !is_valid && !is_limited {
                        ctx.ledger.fail("Answer", format!("the campaign for {value} failed: {error}"));
                    }
                });
                End::Refused
            }
        }
    }

    /// Leads for up to two lease periods, and resigns unless the leadership is lost first.
    async fn lead(&mut self, leadership: Leadership, lease: Duration) {
        let polls = self.with(|ctx, _| ctx.random.between(0, 10));
        let work = async {
            for _ in 0..polls {
                sleep(lease / 5).await;
                self.holds_on(leadership.ticket());
            }
        };
        let mut workload = self.workload.clone();
        let is_lost = tokio::select! {
            biased;
            _ = leadership.lost() => true,
            _ = workload.wait_for(|&workload| workload == Workload::Quiet) => false,
            () = work => false,
        };
        if is_lost {
            // This leaves the lease to expire.
            drop(leadership.resign().await);
        } else {
            self.release(leadership.into_ticket()).await;
        }
    }

    /// Watches the leader for this long, and then cancels the pending poll.
    pub(super) async fn observe(&self, secs: u8) -> End {
        let watches = async {
            let mut watch = self.broker.watch(ELECTION);
            while self.record_observation(watch.next()).await {}
        };
        tokio::select! {
            biased;
            () = watches => End::Refused,
            () = sleep(Duration::from_secs(secs.into())) => End::NotGranted,
        }
    }

    /// Watches a key of its own for as long as it can. Every failover and every minute brings a new poll.
    pub(in crate::client) async fn run_watcher(self) {
        for attempt in 0..u32::MAX {
            let key = self.key(&format!("watch-{}-{}-{attempt}", self.who.0, self.who.1));
            let mut watch = self.broker.watch(&key);
            let error = loop {
                if let Err(error) = watch.next().await {
                    break error;
                }
            };
            if error.is_busy() {
                self.with(|ctx, _| ctx.ledger.watch_rejected(&key));
            }
            sleep(Duration::from_secs(5)).await;
        }
    }

    /// Returns whether the observation succeeded.
    async fn record_observation(
        &self,
        observation: impl Future<Output = Result<Option<Leader>, TicketError>>,
    ) -> bool {
        let started = self.with(|ctx, client| {
            (ctx.record.begins(ctx.now, client.who(), ELECTION, Call::Observe, None), ctx.fair)
        });
        let (op, fair) = started;
        let result = observation.await;
        self.with(|ctx, _| match &result {
            Ok(leader) => {
                // The checker reports a value that no campaign had.
                let (token, value) =
                    leader.as_ref().map_or((0, 0), |it| (it.token, it.value.parse().unwrap_or(0)));
                ctx.record.ends(ctx.now, op, Outcome::Observed { token, value });
            }
            Err(error)
                if error.kind() == ErrorKind::NotConnected && !fair
                    || error.is_busy() && ctx.ledger.has_limited() =>
            {
                ctx.record.ends(ctx.now, op, Outcome::Indeterminate);
            }
            Err(error) => ctx.ledger.fail("Answer", format!("an observation failed: {error}")),
        });
        result.is_ok()
    }
}
