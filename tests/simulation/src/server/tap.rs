//! Intercepts the traffic between a process's driver and its decider, to feed the ledger and to
//! inject driver bugs.

use ticketing_engine::{Answer, Batch, ConnId, Decider, Effect, Engine, Epoch, Input, Nanos, Request, Stats};
use ticketing_server::simulation::{Interceptor, now};

use super::{Node, block_thread, with};
use crate::context::Context;
use crate::ledger::deferrals::marker;
use crate::ledger::holders::Holders;
use crate::ledger::queues::Tentative;
use crate::ledger::{Broken, PLACE_GRACE, PROMPT};
use crate::mix::Mix;
use crate::mutant::Mutant;
use crate::plan::Checkers;
use crate::time::{MILLISECOND, SECOND, Time};

/// Up to this size, the decider is checked after every batch, which identifies the faulty one. The
/// check walks the whole state, so a larger decider is checked only periodically.
const SMALL: u64 = 500;
const TURNS_PER_CHECK: u64 = 100;

/// The time in which a deposed leader dismisses its waiters.
const DEPOSED: Time = 6 * SECOND;

/// The interceptor of the process on this machine.
#[derive(Debug)]
pub(super) struct Tap(pub(super) u8);

impl Interceptor for Tap {
    fn input(&mut self, decider: &Decider, input: Input<'_>) -> bool {
        with(self.0, |ctx, node| {
            node.note_epoch(ctx, decider);
            node.note_usage(ctx, decider);
            node.server.usage.input(input);
            // The effects of a tick appear as a response or in a batch.
            node.server.has_decided |= !matches!(input, Input::Tick);
            node.note_input(ctx, decider, input)
        })
    }

    fn batch(&mut self, epoch: Epoch, batch: &Batch) {
        with(self.0, |ctx, node| {
            node.server.has_decided = true;
            node.server.proposed_at = ctx.now;
            ctx.ledger.proposed_batch(ctx.now, epoch, batch.seq());
            let (mut effects, mut handed_off) = (batch.effects().peekable(), None);
            while let Some(effect) = effects.next() {
                if let Err(Broken { rule, text }) = node.server.holders.apply(effect, &ctx.ledger.adoptions) {
                    ctx.ledger.fail(rule, format!("node {} decides: {text}", node.slot));
                }
                // The renewal record that follows a claim only carries the hold time; no client requested it.
                if !matches!(effect, Effect::Renew { token, .. } if handed_off == Some(token)) {
                    let is_deferral = effects.peek().copied().and_then(marker).is_some();
                    node.note_effect(ctx, epoch, effect, is_deferral);
                }
                handed_off = if let Effect::HandOff { token, .. } | Effect::Share { token, .. } = effect {
                    Some(token)
                } else {
                    None
                };
            }
            node.server.waiting_since = None;
        });
    }

    fn answer(&mut self, now: Nanos, ConnId(to): ConnId, answer: Answer<'_>) {
        with(self.0, |ctx, node| {
            node.server.has_decided = true;
            let ready = node.clock.at(node.ready());
            node.server.queues.answered(&mut ctx.ledger, (now, ready), to, answer);
            node.server.usage.answered(&mut ctx.ledger, answer, ctx.plan.mix == Mix::Tenants);
            if let Answer::Renewed { token, .. } = answer {
                ctx.ledger.confirms(node.server.deciding, token);
            }
        });
    }

    fn turn(&mut self, decider: &Decider, waits: bool) {
        with(self.0, |ctx, node| {
            node.note_epoch(ctx, decider);
            node.note_usage(ctx, decider);
            let ready = node.clock.at(node.ready());
            let server = &mut node.server;
            // Without an epoch nothing more is proposed.
            server.waits = waits && decider.epoch().is_some();
            server.waiting_since = server.waiting_since.or(Some(ctx.now)).filter(|_| server.waits);
            if !server.waits {
                server.queues.settle(&mut ctx.ledger, (now(), ready));
            }
            server.stats = (decider.stats(), decider.pending());
            server.pending_rounds = decider.leading().and_then(Engine::pending_rounds);
            server.turns += 1;
            // Earlier decisions may still be pending, and later responses for the same key wait for them.
            let is_settled = decider.pending() == 0;
            server.committing_since = server.committing_since.or(Some(ctx.now)).filter(|_| !is_settled);
            if is_settled && decider.epoch().is_some() && !server.draining {
                server.queues.check_deadlines(&mut ctx.ledger, (now(), ready));
                server.queues.check_admission(&mut ctx.ledger, now(), &server.holders);
                if ctx.plan.mix.has_limits() {
                    server.usage.settle(&mut ctx.ledger, &server.holders);
                }
            }
            // The connection of a waiter with an unknown outcome takes a moment to close.
            let is_deposed = decider.epoch().is_none() && now() > ready + DEPOSED;
            if is_deposed && is_settled && !server.queues.is_empty() {
                ctx.ledger
                    .fail("Epoch", format!("node {} is not the leader, but still has waiters", node.slot));
            }
            let Stats { held, waiters, tombstones, connections, .. } = server.stats.0;
            let is_small = held + waiters + tombstones + connections <= SMALL;
            if ctx.plan.checkers == Checkers::All
                && std::mem::take(&mut server.has_decided)
                && (is_small || server.turns.is_multiple_of(TURNS_PER_CHECK))
                && let Err(invariant) = decider.check()
            {
                ctx.ledger.fail("Invariant", format!("node {}: violated: {invariant}", node.slot));
            }
        });
        if let Some(stall) =
            with(self.0, |_, node| node.server.engine_stall.take_if(|_| decider.epoch().is_some()))
        {
            block_thread(self.0, stall);
        }
    }
}

impl Node {
    /// Waiters with entries in the log carry over into a new epoch, with a grace period to reattach.
    fn note_epoch(&mut self, ctx: &mut Context, decider: &Decider) {
        if decider.epoch().is_some() && decider.epoch() != self.server.deciding {
            let table = self.server.epoch_table.take().expect("an applied epoch entry");
            self.server.queues.begin(now(), &table);
            self.server.holders = Holders::of(&table);
            ctx.epoch_started_at = ctx.now;
        }
        if std::mem::replace(&mut self.server.deciding, decider.epoch()) != decider.epoch() {
            self.server.ready_since = ctx.now;
        }
    }

    /// Examines the effect of the previous input.
    fn note_usage(&mut self, ctx: &mut Context, decider: &Decider) {
        if !ctx.plan.mix.has_limits() {
            return;
        }
        let server = &mut self.server;
        server.usage.sample(&mut ctx.ledger, decider, server.limits, &ctx.policies[server.oldest_policy..]);
        server.queues.resolve(decider.stats().waiters);
    }

    fn note_input(&mut self, ctx: &mut Context, decider: &Decider, input: Input<'_>) -> bool {
        match input {
            Input::Request(_, Request::Renew { key, .. }) if ctx.plan.is(Mutant::QuotaBlocksRenewals) => {
                return !self.server.usage.is_full(key);
            }
            Input::Request(_, Request::Release { key, .. }) if ctx.plan.is(Mutant::QuotaBlocksReleases) => {
                return !self.server.usage.is_full(key);
            }
            Input::Request(ConnId(id), request) => self.note_request(ctx, decider, id, request),
            Input::HalfClosed(ConnId(id)) | Input::Closed(ConnId(id)) => {
                self.server.queues.closed(id);
                return !ctx.plan.is(Mutant::ForgetsClosed);
            }
            Input::Undelivered { token, .. } => {
                ctx.ledger.undelivered(token, decider.epoch());
                return !ctx.plan.is(Mutant::ForgetsUndelivered);
            }
            Input::Detached(ConnId(id)) => {
                self.server.queues.parted(id, now() + PLACE_GRACE);
                ctx.ledger.parted(ctx.now, id, decider.epoch());
                return !ctx.plan.is(Mutant::ForgetsClosed);
            }
            Input::Unclaimed { connection: ConnId(id), token, .. } => {
                self.server.queues.undelivered(id, token);
                ctx.ledger.unclaimed(id, token, decider.epoch());
                return !ctx.plan.is(Mutant::ForgetsUndelivered);
            }
            Input::Drain => {
                self.server.draining = true;
                self.server.queues.drains();
            }
            Input::Retire => self.server.queues.dismissed(),
            Input::Tick
            | Input::Committed(_)
            | Input::Refused(_)
            | Input::Unknown(_)
            | Input::WritePlaces
            | Input::WriteAllPlaces => {}
        }
        true
    }

    fn note_request(&mut self, ctx: &mut Context, decider: &Decider, id: u64, request: Request<'_>) {
        match request {
            Request::Acquire { wait_secs, owner, key, received, keeps_place, .. }
            | Request::AcquireWithLimit { wait_secs, owner, key, received, keeps_place, .. }
                if decider.epoch().is_some() =>
            {
                // An acquire with a tombstone or without a wait does not queue.
                let queues = wait_secs > 0 && !ctx.ledger.is_verified(owner);
                let until = received + u64::from(wait_secs) * SECOND;
                self.server.queues.asked(id, owner, key, until, (queues, keeps_place));
                if ctx.plan.mix.has_limits() {
                    self.server.queues.may_reject(Tentative::Acquire(owner), decider.stats().waiters);
                }
                if let Request::AcquireWithLimit { limit, .. } = request {
                    self.server.queues.has_limit(key, limit);
                }
            }
            Request::ChainedAcquire { owner, key, received, keeps_place, .. }
                if decider.epoch().is_some() =>
            {
                self.server.queues.asked(id, owner, key, received, (false, keeps_place));
            }
            Request::Extend { wait_secs, limit, owner, key, received } => {
                let (now, until) = (now(), received + u64::from(wait_secs) * SECOND);
                self.server.queues.extended(now, (id, owner), key, until, limit);
            }
            Request::Verify { owner, .. } => {
                ctx.ledger.verified(owner);
                if ctx.plan.mix.has_limits() {
                    self.server.queues.may_reject(Tentative::Verify(owner), decider.stats().waiters);
                } else {
                    self.server.queues.withdrawn(None, owner);
                }
            }
            Request::DeferRelease { token, delay_ms, received, .. } => {
                ctx.ledger.requests_deferral(self.clock.when(received), token, delay_ms * MILLISECOND);
            }
            Request::Adopt { owner, .. } => self.server.queues.adopts(owner),
            Request::Cancel { owner, .. } => self.server.queues.withdrawn(Some(id), owner),
            Request::Attach { owner, key, .. } if decider.epoch().is_some() => {
                let now = now();
                self.server.queues.attached(now, id, owner, key);
            }
            Request::Acquire { .. }
            | Request::AcquireWithLimit { .. }
            | Request::ChainedAcquire { .. }
            | Request::Declare { .. }
            | Request::Observe { .. }
            | Request::Denied { .. }
            | Request::Release { .. }
            | Request::Renew { .. }
            | Request::Place { .. }
            | Request::Attach { .. } => {}
        }
    }

    fn note_effect(&mut self, ctx: &mut Context, epoch: Epoch, effect: Effect<'_>, is_deferral: bool) {
        // Under backpressure, the decision was made earlier.
        let ready = if self.server.waits { ctx.now } else { self.ready() };
        if let Effect::Expire { token, .. } | Effect::HandOff { ended: token, expired: true, .. } = effect {
            ctx.ledger.expires(ctx.now, (self.slot, Some(epoch)), token, ready);
        }
        if let Effect::Renew { token, lease_secs, held_secs, .. } = effect {
            ctx.ledger.renews(ctx.now, epoch, token, lease_secs);
            if !self.server.waits && ctx.now > self.machine.awake_since + PROMPT {
                // A deferral of up to one lease may exceed the maximum hold.
                let leader = (self.slot, epoch, self.server.limits.hold_secs.filter(|_| !is_deferral));
                ctx.ledger.check_hold_time(ctx.now, leader, token, (held_secs, lease_secs));
            }
        }
        let from = match effect {
            // A lease can expire before the grace period of its connection does.
            Effect::Expire { token, .. } | Effect::HandOff { ended: token, expired: true, .. } => {
                self.note_end(ctx, token, ready);
                None
            }
            Effect::Release { token, .. } | Effect::HandOff { ended: token, .. } => {
                ctx.ledger.check_deferral(ctx.now, (self.slot, epoch), token, ready);
                self.note_end(ctx, token, ready)
            }
            Effect::Wait { key, owner, .. } | Effect::WaitWithLimit { key, owner, .. } => {
                self.server.queues.writes(key, owner);
                None
            }
            Effect::Grant { .. }
            | Effect::Share { .. }
            | Effect::Declare { .. }
            | Effect::Renew { .. }
            | Effect::Leave { .. }
            | Effect::AddTombstone { .. }
            | Effect::RemoveTombstone { .. } => None,
        };
        if let Effect::Grant { key, owner, token, .. }
        | Effect::Share { key, owner, token, .. }
        | Effect::HandOff { key, owner, token, .. } = effect
        {
            ctx.ledger.proposed(self.server.waiting_since.unwrap_or(ctx.now)..ctx.now, epoch, token);
            self.server.queues.granted(&mut ctx.ledger, key, (owner, token), from);
        }
    }

    /// Records the end of a grant. If it was undelivered and its connection has closed, returns
    /// that connection.
    fn note_end(&mut self, ctx: &mut Context, token: u64, ready: Time) -> Option<u64> {
        let (conn, until) = self.server.queues.ended(token)?;
        let until = self.clock.when(until?);
        ctx.ledger.keeps(ctx.now, token, until, ready).then_some(conn)
    }
}
