//! A caller of `hold`.

use std::future::{pending, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use ticketing::{Block, HoldGuard, HoldOptions, Kept, LossReason, TicketError};
use tokio::sync::watch;
use tokio::time::sleep;

use super::{End, Worker, cancel_after};
use crate::client::params::AcquireParams;
use crate::context::{Context, Workload};
use crate::ledger::REATTACH_TIME;
use crate::mutant::Mutant;
use crate::time::{MILLISECOND, SECOND, Time};
use crate::trace::note;

/// The behaviour of the caller.
#[derive(Clone, Copy, Debug, Default)]
struct BlockParams {
    duration: Time,
    min_hold_secs: u64,
    /// The lease, raised to the minimum hold.
    lease: Time,
    /// The caller cancels this long after the end of the block, during the confirmation or the release.
    cancels_after_end: Option<Time>,
    /// The block leaks its handle, so the call can only confirm the grant.
    leaks_handle: bool,
    /// The block is not cancelled by a loss, but returns normally, as a thread does.
    is_unscoped: bool,
}

impl BlockParams {
    fn random(ctx: &mut Context, lease_secs: u8) -> Self {
        let random = &mut ctx.random;
        let min_hold_secs =
            if random.chance(0.25) { random.between(1, u64::from(lease_secs.min(9)) + 2) } else { 0 };
        let lease = min_hold_secs.max(lease_secs.into()) * SECOND;
        let is_short = ctx.workload != Workload::Normal || random.chance(0.25);
        Self {
            duration: random
                .between(0, if is_short { 150 * MILLISECOND } else { (lease * 3 / 2).min(20 * SECOND) }),
            min_hold_secs,
            lease,
            cancels_after_end: random.chance(0.25).then(|| random.between(0, 4 * ctx.plan.delay)),
            leaks_handle: random.chance(0.1),
            is_unscoped: random.chance(0.5),
        }
    }
}

/// A block that has started.
#[derive(Clone, Debug)]
struct Section {
    locks: Vec<(String, u64)>,
    monitor: Kept,
    started: Time,
    ended: Option<Time>,
    /// The loss signal had fired when the block ended.
    was_signalled: bool,
    leaked: Option<Block>,
}

/// Reports the end of a block, also if the client cancels it.
struct ExitGuard<'a> {
    worker: &'a Worker,
    section: &'a watch::Sender<Option<Section>>,
}

impl Drop for ExitGuard<'_> {
    fn drop(&mut self) {
        let Some(section) = self.section.borrow().clone() else { return };
        for (key, token) in &section.locks {
            self.worker.leaves(key, *token, Some(section.monitor.clone()));
        }
        let ended = Some(ticketing_kernel::now());
        self.section.send_replace(Some(Section {
            ended,
            was_signalled: section.monitor.is_lost(),
            ..section
        }));
    }
}

impl Worker {
    /// Runs a block under the key of `acquire`, or under several keys.
    pub(super) async fn run_block(&self, acquire: &AcquireParams, keys: Option<Vec<Arc<str>>>) -> End {
        let params = self.with(|ctx, _| BlockParams::random(ctx, acquire.lease_secs));
        self.run_block_with(acquire, keys, params).await
    }

    /// Repeats a block of this duration under a private key, with pauses of about a second.
    pub(in crate::client) async fn run_job(self, lease_secs: u8, duration: Time) {
        let key = self.key(&format!("job-{}-{}-{lease_secs}", self.who.0, self.who.1));
        let (acquire, lease) = (AcquireParams::exclusive(key, 0, lease_secs), u64::from(lease_secs) * SECOND);
        let params = BlockParams { duration, lease, is_unscoped: true, ..BlockParams::default() };
        while *self.workload.borrow() != Workload::Quiet {
            self.run_block_with(&acquire, None, params).await;
            sleep(Duration::from_nanos(self.with(|ctx, _| ctx.random.around(SECOND)))).await;
        }
    }

    /// Calls `hold` with a wait of one second.
    pub(in crate::client) async fn run_short_wait(self, key: &'static str) {
        self.run_short_block(&AcquireParams::exclusive(key.into(), 1, 30), vec![key.into()]).await;
    }

    /// Runs a short block under these keys.
    pub(super) async fn run_short_block(&self, acquire: &AcquireParams, keys: Vec<Arc<str>>) -> End {
        let (duration, lease) = (50 * MILLISECOND, u64::from(acquire.lease_secs) * SECOND);
        self.run_block_with(acquire, Some(keys), BlockParams { duration, lease, ..BlockParams::default() })
            .await
    }

    async fn run_block_with(
        &self,
        acquire: &AcquireParams,
        keys: Option<Vec<Arc<str>>>,
        params: BlockParams,
    ) -> End {
        let (fair, called_at) = self.with(|ctx, _| (ctx.fair, ctx.now));
        note(format_args!("holds {:?} or {keys:?}: {params:?}", acquire.key));
        let forgets_minimum = self.with(|ctx, _| ctx.plan.is(Mutant::ReleasesBeforeMinHold));
        let options = HoldOptions::default()
            .with_wait(acquire.short_wait())
            .with_lease(Duration::from_secs(acquire.lease_secs.into()))
            .with_hold_at_least(Duration::from_secs(if forgets_minimum { 0 } else { params.min_hold_secs }));
        let set = keys.as_deref().map(|keys| self.start_set(keys));
        let section = watch::Sender::new(None);
        let work = |block| self.enter(block, set, &section, params);
        let mut call: Pin<Box<dyn Future<Output = Result<(), TicketError>> + Send>> = match &keys {
            Some(keys) => Box::pin(self.broker.hold_all(keys, options, work)),
            None if params.is_unscoped => Box::pin(async {
                let guard =
                    self.broker.hold_guard_with(&acquire.key, options.with_limit(acquire.limit)).await?;
                until_signal(&guard, work(Block::clone(&guard))).await;
                guard.exit().await
            }),
            None => Box::pin(self.broker.hold_with(&acquire.key, options.with_limit(acquire.limit), work)),
        };
        let cancels_at_end = async {
            let Some(pause) = params.cancels_after_end else { return pending().await };
            let mut changes = section.subscribe();
            drop(changes.wait_for(|section| section.as_ref().is_some_and(|it| it.ended.is_some())).await);
            cancel_after(Some(pause)).await;
        };
        let result = tokio::select! {
            biased;
            result = &mut call => Some(result),
            () = cancel_after(acquire.cancel_after) => None,
            () = cancels_at_end => None,
        };
        let has_ended = section.borrow().as_ref().is_some_and(|section| section.ended.is_some());
        let leaks = self.with(|ctx, _| {
            ctx.ledger.count.cancelled_exits += u64::from(result.is_none() && has_ended);
            result.is_none() && has_ended && ctx.plan.is(Mutant::CancelledHoldLeaks)
        });
        if leaks {
            std::mem::forget(call);
        } else {
            drop(call);
        }
        set.inspect(|&set| self.end_set(set));
        match (result, section.send_replace(None)) {
            (Some(result), Some(section)) => {
                self.check_outcome(result, &section, params.lease);
                End::Granted
            }
            (Some(Err(error)), None)
                if error.is_not_connected() && self.may_have_missed_timeout(called_at, acquire) =>
            {
                End::Refused
            }
            (Some(Err(error)), None) => {
                let end = self.failed(&error, fair);
                if error.is_indeterminate() {
                    self.after_indeterminate_hold(&error, params.lease).await;
                }
                end
            }
            (Some(Ok(())) | None, _) => End::NotGranted,
        }
    }

    /// Whether the wait of a call has elapsed, and its client may have missed the server's timeout: a fault stalled its
    /// connection, or it had not yet reattached to a new leader. No server has then reported the key as held, so a `hold`
    /// fails as in an outage. That also applies to a planned transfer, and to a fault that causes no other error.
    fn may_have_missed_timeout(&self, called_at: Time, acquire: &AcquireParams) -> bool {
        self.with(|ctx, client| {
            let has_waited = Duration::from_nanos(ctx.now - called_at) >= acquire.short_wait() / 100 * 98;
            if acquire.wait_secs == 0 || !has_waited {
                return false;
            }
            let has_new_leader = ctx.now < ctx.epoch_started_at + REATTACH_TIME;
            ctx.waits_ended_in_leader_change += u32::from(has_new_leader);
            has_new_leader || ctx.availability(client.number).disturbed_at > called_at
        })
    }

    /// Runs a block of this duration with the default options, apart from the minimum. It must succeed.
    pub(in crate::client) async fn run_default_hold(
        self,
        key: &'static str,
        duration: Time,
        min_hold_secs: u64,
    ) {
        let lease = 30 * SECOND;
        let params = BlockParams { duration, min_hold_secs, lease, ..BlockParams::default() };
        let section = watch::Sender::new(None);
        let options = HoldOptions::default().with_hold_at_least(Duration::from_secs(min_hold_secs));
        let result =
            self.broker.hold_with(key, options, |block| self.enter(block, None, &section, params)).await;
        self.with(|ctx, _| {
            ctx.default_holds -= 1;
            if let Err(error) = result {
                ctx.ledger.fail("Healthy holder", format!("a default hold of {key:?} failed: {error}"));
            }
        });
    }

    /// Calls `hold` with a time limit that ends during a quorum outage. It must fail, but not with `Timeout`.
    pub(in crate::client) async fn run_hold_in_outage(self, keys: Vec<String>, options: HoldOptions) {
        let result = match keys.as_slice() {
            [key] => self.broker.hold_with(key, options, async |_| ()).await,
            _ => self.broker.hold_all(&keys, options, async |_| ()).await,
        };
        note(format_args!("the hold of {keys:?} returns {result:?}"));
        self.with(|ctx, _| {
            ctx.default_holds -= 1;
            if !result.as_ref().is_err_and(|error| error.is_not_connected() || error.is_indeterminate()) {
                ctx.ledger.fail("Hold", format!("without a quorum, a hold of {keys:?} returned {result:?}"));
            }
        });
    }

    /// Reports the grants at once, because the client may cancel the block before its first poll.
    fn enter<'a>(
        &'a self,
        block: Block,
        set: Option<u64>,
        section: &'a watch::Sender<Option<Section>>,
        params: BlockParams,
    ) -> impl Future<Output = ()> + Send + 'a {
        let locks: Vec<_> = block.tickets().iter().map(|it| (it.key().to_owned(), it.token())).collect();
        block.tickets().iter().for_each(|ticket| self.accept_hidden(ticket));
        let min_hold = params.min_hold_secs * SECOND;
        let started = self.with(|ctx, client| {
            let tickets: Vec<_> = locks.iter().map(|(key, token)| (key.as_str(), *token)).collect();
            set.inspect(|&set| ctx.ledger.check_set(set, &tickets));
            if min_hold > 0 {
                let tokens: Vec<_> = tickets.iter().map(|&(_, token)| token).collect();
                ctx.ledger.holds_at_least(&tokens, client.machine.true_duration(min_hold));
                tokens.iter().for_each(|&token| ctx.ledger.check_first_lease(token, min_hold));
            }
            ctx.now
        });
        let (monitor, leaked) = (block.monitor().loss_only(), params.leaks_handle.then(|| block.clone()));
        section.send_replace(Some(Section {
            locks,
            monitor,
            started,
            ended: None,
            was_signalled: false,
            leaked,
        }));
        let guard = ExitGuard { worker: self, section };
        async move {
            let _guard = guard;
            let steps = params.duration.div_ceil(params.lease / 5);
            for _ in 0..steps {
                sleep(Duration::from_nanos(params.duration / steps)).await;
                for ticket in block.tickets() {
                    self.holds_on(ticket);
                    if ticket.remaining().is_zero() {
                        let text = format!("a block runs after the lease of {}", ticket.token());
                        self.with(|ctx, _| ctx.ledger.fail("Hold", text));
                    }
                }
            }
        }
    }

    /// A `hold` fails if, and only if, a lock was lost.
    fn check_outcome(&self, result: Result<(), TicketError>, section: &Section, lease: Time) {
        let tokens: Vec<_> = section.locks.iter().map(|&(_, token)| token).collect();
        note(format_args!("the hold of {tokens:?} returns {result:?}, leaked: {}", section.leaked.is_some()));
        self.with(|ctx, client| {
            let block = section.started..section.ended.unwrap_or(ctx.now);
            ctx.ledger.count.blocks += 1;
            ctx.ledger.count.lost_blocks += u64::from(result.is_err());
            let ignores = |error: &TicketError| {
                if matches!(error.loss_reason(), Some(LossReason::NotHeld | LossReason::Revoked)) {
                    ctx.plan.is(Mutant::HoldIgnoresLoss)
                } else {
                    ctx.plan.is(Mutant::HoldIgnoresLossSignal)
                        && tokens.iter().all(|&token| ctx.ledger.is_held(token))
                }
            };
            match result.err().filter(|error| !ignores(error)) {
                None if section.was_signalled => {
                    ctx.ledger
                        .fail("Hold", format!("the hold of {tokens:?} succeeded after its loss signal"));
                }
                None => tokens.iter().for_each(|&token| ctx.ledger.check_success(ctx.now, token, &block)),
                Some(error) => match error.loss_reason().filter(|_| error.is_not_held()) {
                    Some(reason) => {
                        super::holder::check_loss(ctx, client, &tokens, (section.started, lease), reason);
                    }
                    None => ctx
                        .ledger
                        .fail("Hold", format!("the hold of {tokens:?} failed without a loss: {error}")),
                },
            }
        });
    }
}

/// Runs `work` until it completes or the guard's signal fires.
async fn until_signal(guard: &HoldGuard, work: impl Future<Output = ()>) {
    let monitor = guard.monitor();
    tokio::select! {
        biased;
        // The clock comes first, because the process may have been paused.
        () = poll_fn(|_| if monitor.should_stop() { Poll::Ready(()) } else { Poll::Pending }) => {}
        _ = monitor.lost() => {}
        () = work => {}
    }
}
