//! A caller that acquires several keys.

use std::sync::Arc;
use std::time::Duration;

use ticketing_history::{Call, Outcome};
use tokio::time::sleep;

use super::release::is_not_held_by_server;
use super::{End, Worker, cancel_after};
use crate::client::params::AcquireParams;
use crate::time::{SECOND, Time};
use crate::trace::note;

/// A set blocks the callers of all its keys, so it is held only briefly.
const MAX_WORK: Time = 2 * SECOND;

impl Worker {
    /// Two to four keys in any order, which may repeat. One may be a key that only sets use.
    pub(super) fn random_keys(&self) -> Vec<Arc<str>> {
        self.with(|ctx, _| {
            let count = ctx.random.between(2, 4);
            let key = |_| {
                self.key(ctx.plan.keys.get(ctx.random.index(ctx.plan.keys.len() + 1)).map_or("l", |key| key))
            };
            (0..count).map(key).collect()
        })
    }

    pub(super) fn start_set(&self, keys: &[Arc<str>]) -> u64 {
        self.with(|ctx, client| ctx.ledger.starts_set(client.who(), keys))
    }

    /// The client must release whatever the call has not returned.
    pub(super) fn end_set(&self, set: u64) {
        self.with(|ctx, _| ctx.ledger.ends_set(set).into_iter().for_each(|token| ctx.expect_use(token)));
    }

    /// Calls `hold` or `acquire_all`, with a lease that outlasts every fault of a script.
    pub(in crate::client) async fn run_scripted_set(self, keys: Vec<Arc<str>>, cancel_after: Option<Time>) {
        let params = AcquireParams { cancel_after, ..AcquireParams::exclusive("".into(), 20, 200) };
        if self.with(|ctx, _| ctx.random.chance(0.5)) {
            self.run_short_block(&params, keys).await;
        } else {
            self.acquire_set(&params, keys).await;
        }
        self.with(|ctx, _| ctx.default_holds -= 1);
    }

    pub(super) async fn acquire_set(&self, params: &AcquireParams, keys: Vec<Arc<str>>) -> End {
        let lease = Duration::from_secs(params.lease_secs.into());
        note(format_args!("requests {keys:?}"));
        let (set, fair) = (self.start_set(&keys), self.with(|ctx, _| ctx.fair));
        let result = tokio::select! {
            biased;
            result = self.broker.acquire_all(&keys, params.short_wait(), lease) => Some(result),
            () = cancel_after(params.cancel_after) => None,
        };
        if let Some(Ok(tickets)) = &result {
            self.with(|ctx, _| ctx.ledger.check_set(set, &tickets.tokens().collect::<Vec<_>>()));
        }
        self.end_set(set);
        let locks = match result {
            Some(Ok(tickets)) => ticketing::bridge::Locks::from(tickets),
            Some(Err(error)) => return self.failed(&error, fair),
            None => return End::NotGranted,
        };
        locks.tickets().iter().for_each(|ticket| self.accept_hidden(ticket));
        sleep(Duration::from_nanos(self.with(|ctx, _| ctx.random.between(0, MAX_WORK)))).await;
        let releases: Vec<_> = self.with(|ctx, client| {
            let start = |ticket: &ticketing::Ticket| {
                let token = ticket.token();
                ctx.ledger.releases(ctx.now, token);
                (token, ctx.record.begins(ctx.now, client.who(), ticket.key(), Call::Release { token }, None))
            };
            locks.tickets().iter().map(start).collect()
        });
        let error = locks.release().await.err();
        self.with(|ctx, _| {
            let errors = || error.iter().flat_map(|first| std::iter::once(first).chain(first.others()));
            for (token, op) in releases {
                let failure = errors().find(|error| error.token() == Some(token));
                match failure {
                    None => ctx.ledger.released(token),
                    Some(error) if is_not_held_by_server(error) => ctx.ledger.not_held(ctx.now, token, true),
                    Some(_) => {}
                }
                ctx.record.ends(
                    ctx.now,
                    op,
                    if failure.is_none() { Outcome::Released } else { Outcome::Indeterminate },
                );
            }
        });
        End::Granted
    }
}
