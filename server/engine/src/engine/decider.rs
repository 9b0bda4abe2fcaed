//! All engines of one node: the current one, and retired ones that still have pending responses.

use std::sync::Arc;

use crate::config::Config;
use crate::engine::blocker::ContendedKey;
use crate::engine::{Engine, Restart, Stats};
use crate::invariant::ensure;
use crate::quotas::Quotas;
use crate::replication::epoch::{BatchOutcome, Epoch};
use crate::replication::pipeline::Batch;
use crate::state::busy::BusyCount;
use crate::state::hold_events::{HoldEvents, Recording};
use crate::types::{Answer, ConnId, ExpiredLease, Input, Nanos, Seq};

/// Routes a node's inputs to the engine of the current leadership epoch.
///
/// A node that is not the leader is on standby: it rejects every acquire and responds `NotLeader`
/// to requests that need the leader. Each leadership epoch has its own engine. When the epoch ends,
/// that engine retires and only waits for the outcomes of its last batches.
///
/// ```
/// use ticketing_engine::{Config, Decider, Engine, Epoch, BatchOutcome, Input};
///
/// let mut decider = Decider::new(Config::default());
/// let epoch = Epoch { term: 1, run: 1 };
/// decider.begin_epoch(0, epoch, Engine::new(Config::default()));
/// # let (now, input) = (0, Input::Tick);
/// decider.handle(now, input);
/// while let Some((epoch, batch)) = decider.seal() {
///     // Once the batch has committed, its responses may be sent.
///     decider.settle(now, epoch, batch.seq(), BatchOutcome::Applied);
///     decider.recycle(batch);
/// }
/// decider.drain(|connection, answer| println!("to {connection:?}: {answer:?}"));
/// ```
#[derive(Debug)]
pub struct Decider {
    epoch: Option<Epoch>,
    /// The current engine. It is retired, and rejects requests, while there is no epoch.
    engine: Engine,
    /// The epoch for which `engine` was created, if any.
    engine_epoch: Option<Epoch>,
    /// Earlier engines, including standby ones, that still wait for a batch outcome or a drain.
    past: Vec<(Option<Epoch>, Engine)>,
    /// The accumulated counters of all earlier engines.
    past_stats: Stats,
}

impl Decider {
    /// Creates a decider on standby.
    #[must_use]
    pub fn new(config: Config) -> Self {
        let mut engine = Engine::new(config);
        engine.retire();
        Self { epoch: None, engine, engine_epoch: None, past: Vec::new(), past_stats: Stats::default() }
    }

    /// Returns the epoch in which this node is the leader, if any.
    #[must_use]
    pub const fn epoch(&self) -> Option<Epoch> {
        self.epoch
    }

    /// Returns the current engine for inspection, or `None` if this node is not the leader.
    #[must_use]
    pub fn leading(&self) -> Option<&Engine> {
        self.epoch.is_some().then_some(&self.engine)
    }

    /// Returns a sample of the expired leases; see [`Engine::take_expired`].
    pub fn take_expired(&mut self) -> Vec<ExpiredLease> {
        self.engine.take_expired()
    }

    /// Returns the number of expired leases; see [`Engine::take_expired_count`].
    pub fn take_expired_count(&mut self) -> u64 {
        self.engine.take_expired_count()
    }

    /// Removes the count of one reason from the `Busy` responses that have been decided, until none is left.
    #[inline]
    pub fn pop_busy(&mut self) -> Option<BusyCount> {
        self.engine.pipeline.busy.0.pop()
    }

    /// Selects the hold events of this and later epochs. They accumulate until they are
    /// [taken](Self::take_hold_events).
    pub const fn set_recording(&mut self, recording: Recording) {
        self.engine.recording = recording;
    }

    /// Declares that this server's log outlives it, through a restart or on a successor. In this and later epochs,
    /// [`Input::Drain`] then rejects only the acquires of clients that cannot reattach.
    pub const fn expect_restart(&mut self) {
        self.engine.restart = Restart::Expected;
    }

    /// Moves the hold events of committed batches to the end of `events`.
    pub fn take_hold_events(&mut self, events: &mut HoldEvents) {
        self.past.iter_mut().for_each(|(_, engine)| engine.pipeline.take_hold_events(events));
        self.engine.pipeline.take_hold_events(events);
    }

    /// Starts an epoch with `engine`, ending the current one.
    pub fn begin_epoch(&mut self, now: Nanos, epoch: Epoch, engine: Engine) {
        self.end_epoch(now);
        let mut before = std::mem::replace(&mut self.engine, engine);
        self.engine.inherit_quotas(&mut before);
        self.engine.pipeline.expirations.append(&mut before.pipeline.expirations);
        self.engine.pipeline.busy.append(&mut before.pipeline.busy);
        (self.engine.recording, self.engine.restart) = (before.recording, before.restart);
        self.past_stats = self.past_stats.and_then(before.stats());
        let epoch_before = self.engine_epoch.replace(epoch);
        if !before.is_idle() {
            self.past.push((epoch_before, before));
        }
        self.epoch = Some(epoch);
    }

    /// Sets the quotas of this and all later epochs; see [`Engine::set_quotas`].
    pub fn set_quotas(&mut self, quotas: Arc<Quotas>) {
        self.engine.set_quotas(quotas);
    }

    /// Ends the current epoch and retires its engine.
    pub fn end_epoch(&mut self, now: Nanos) {
        self.engine.handle(now, Input::Retire);
        self.epoch = None;
    }

    /// Processes an input that occurred at `now`; see [`Engine::handle`].
    #[inline]
    pub fn handle(&mut self, now: Nanos, input: Input<'_>) {
        if matches!(input, Input::HalfClosed(_) | Input::Closed(_) | Input::Detached(_)) {
            // An earlier epoch may still have a grant pending for this connection.
            self.past.iter_mut().for_each(|(_, engine)| engine.handle(now, input));
        }
        self.engine.handle(now, input);
    }

    /// Prefetches the keys of upcoming requests; see [`Engine::expect`].
    pub fn expect<'k>(&mut self, keys: impl Iterator<Item = &'k [u8]>) {
        self.engine.expect(keys);
    }

    /// Records the outcome of a batch. If a batch of the current epoch was not applied, the epoch
    /// ends, because all later decisions depend on that batch. [`Decider::epoch`] then returns
    /// `None`, and the node may start a new epoch.
    pub fn settle(&mut self, now: Nanos, epoch: Epoch, seq: Seq, outcome: BatchOutcome) {
        let input = match outcome {
            BatchOutcome::Applied => Input::Committed(seq),
            BatchOutcome::Refused => Input::Refused(seq),
            BatchOutcome::Unknown => Input::Unknown(seq),
        };
        if self.engine_epoch != Some(epoch) {
            let past = self.past.iter_mut().find(|(past, _)| *past == Some(epoch));
            return past.into_iter().for_each(|(_, engine)| engine.handle(now, input));
        }
        if outcome != BatchOutcome::Applied {
            self.end_epoch(now);
        }
        self.engine.handle(now, input);
    }

    /// Returns the epoch whose leadership the caller must now confirm, if any; see [`Engine::start_round`].
    pub fn start_round(&mut self) -> Option<Epoch> {
        self.epoch.filter(|_| self.engine.start_round())
    }

    /// Records the result of that round. The skips of an epoch that has ended have already failed.
    pub fn finish_round(&mut self, epoch: Epoch, is_confirmed: bool) {
        if self.epoch == Some(epoch) {
            self.engine.finish_round(is_confirmed);
        }
    }

    /// Logs a renewal of every grant whose batch is not settled, to make up for a delayed commit. Returns
    /// the batch of the last renewal, or `None` if there is no such grant or renewals are disabled.
    pub fn renew_pending_grants(&mut self, now: Nanos) -> Option<Seq> {
        self.engine.renew_pending_grants(now)
    }

    /// Makes the unsettled grants that were [renewed](Self::renew_pending_grants) at `renewed_at` report their
    /// new expiry. The renewals must have committed, in the current epoch.
    pub fn confirm_renewed_grants(&mut self, renewed_at: Nanos) {
        self.engine.confirm_renewed_grants(renewed_at);
    }

    /// Lets the responses to renewals and releases be sent while the caller defers [settling](Self::settle)
    /// their batches. Every batch up to `committed` must have been applied, in the current epoch.
    pub fn acknowledge_holders(&mut self, committed: Seq) {
        self.engine.pipeline.acknowledge_holders(committed);
    }

    /// Returns the lowest token among the grants whose batch is not settled.
    #[must_use]
    pub fn first_pending_token(&self) -> Option<u64> {
        self.engine.pipeline.uncommitted_grants().map(|(_, _, token)| token).min()
    }

    /// Returns whether an unsettled grant of `epoch` has used up more than a third of its lease.
    #[must_use]
    pub fn has_stale_grants(&self, now: Nanos, epoch: Epoch) -> bool {
        let past = self.past.iter().map(|(epoch, engine)| (*epoch, engine));
        let mut engines = past.chain([(self.engine_epoch, &self.engine)]);
        engines.any(|(other, engine)| other == Some(epoch) && engine.has_stale_grants(now))
    }

    /// Seals the open batch and returns it for proposal.
    pub fn seal(&mut self) -> Option<(Epoch, Batch)> {
        let epoch = self.epoch?;
        Some((epoch, self.engine.seal()?))
    }

    /// Returns whether the next [`Decider::seal`] returns a batch that no further decision can join.
    #[must_use]
    pub fn has_full_batch(&self) -> bool {
        self.epoch.is_some() && self.engine.pipeline.has_full_batch()
    }

    /// Recycles the buffers of a batch.
    pub fn recycle(&mut self, batch: Batch) {
        self.engine.recycle(batch);
    }

    /// Emits every response that is ready, starting with those of earlier epochs.
    ///
    /// While a batch of an earlier epoch has no outcome, later responses for the same connection
    /// and key are held back to preserve order.
    pub fn drain(&mut self, mut out: impl FnMut(ConnId, Answer<'_>)) {
        self.drain_with_contention(|connection, answer, _| out(connection, answer));
    }

    /// Like [`Self::drain`], and also passes the key of each acquire that has timed out or was withdrawn.
    pub fn drain_with_contention(
        &mut self,
        mut out: impl FnMut(ConnId, Answer<'_>, Option<ContendedKey<'_>>),
    ) {
        let Self { past, engine, .. } = self;
        for index in 0..past.len() {
            let (earlier, rest) = past.split_at_mut(index);
            if let Some((_, engine)) = rest.first_mut() {
                engine.drain_unless(|connection, key| any_pending(earlier, connection, key), &mut out);
            }
        }
        for (_, earlier) in past.iter_mut() {
            engine.pipeline.expirations.append(&mut earlier.pipeline.expirations);
            engine.pipeline.busy.append(&mut earlier.pipeline.busy);
        }
        past.retain(|(_, engine)| !engine.is_idle());
        engine.drain_unless(|connection, key| any_pending(past, connection, key), out);
    }

    /// Returns whether this connection has a response that is decided but not yet sent.
    #[must_use]
    pub fn has_pending_responses(&self, connection: ConnId) -> bool {
        self.engine.has_pending_responses(connection)
            || self.past.iter().any(|(_, engine)| engine.has_pending_responses(connection))
    }

    /// Returns the number of batches that still await an outcome or a drain.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.engine.pending() + self.past.iter().map(|(_, engine)| engine.pending()).sum::<usize>()
    }

    /// Returns when the next [`Input::Tick`] is due, or `None` if no timer is set.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Nanos> {
        self.engine.next_deadline()
    }

    /// Like [`Decider::next_deadline`], but ignores the backlog of waiters to admit and observers to notify.
    #[must_use]
    pub fn next_timer(&self) -> Option<Nanos> {
        self.engine.next_timer()
    }

    /// Returns when the next waiter or observer times out, which is never before [`Decider::next_deadline`].
    #[must_use]
    pub fn next_timeout(&self) -> Option<Nanos> {
        self.engine.next_timeout()
    }

    /// Returns whether [`Input::WritePlaces`] is needed; see [`Engine::wants_places_written`].
    #[must_use]
    pub fn wants_places_written(&self) -> bool {
        self.epoch.is_some() && self.engine.wants_places_written()
    }

    /// Returns whether it is needed immediately; see [`Engine::is_behind_with_places`].
    #[must_use]
    pub fn is_behind_with_places(&self) -> bool {
        self.epoch.is_some() && self.engine.is_behind_with_places()
    }

    /// Returns the next token to be issued; see [`Engine::next_token`].
    #[must_use]
    pub fn next_token(&self) -> u64 {
        self.engine.next_token()
    }

    /// Returns the counters across all epochs and the gauges of the current one.
    #[must_use]
    pub fn stats(&self) -> Stats {
        self.past_stats.and_then(self.engine.stats())
    }

    /// Checks all invariants by scanning the whole state. Used only by tests.
    ///
    /// # Errors
    /// Returns a description of the first violated invariant.
    pub fn check(&self) -> Result<(), &'static str> {
        let epoch_fits = self.epoch.is_none() || self.epoch == self.engine_epoch;
        ensure(epoch_fits, "the current epoch matches the engine's")?;
        ensure(self.epoch.is_some() || self.engine.is_retired(), "without an epoch the engine is retired")?;
        ensure(self.past.iter().all(|(_, engine)| engine.is_retired()), "earlier engines are retired")?;
        self.past.iter().map(|(_, engine)| engine).chain([&self.engine]).try_for_each(Engine::check)
    }
}

/// Returns whether any of the engines has a pending response for this connection and key.
fn any_pending(engines: &[(Option<Epoch>, Engine)], connection: ConnId, key: &[u8]) -> bool {
    engines.iter().any(|(_, engine)| engine.has_pending(connection, key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Request;

    const FIRST: Epoch = Epoch { term: 1, run: 1 };
    const SECOND: Epoch = Epoch { term: 3, run: 1 };

    fn acquire(decider: &mut Decider, conn: u64, key: &[u8]) {
        let request = Request::Acquire {
            wait_secs: 9,
            lease_secs: 9,
            owner: conn,
            key,
            received: 0,
            keeps_place: false,
        };
        decider.handle(0, Input::Request(ConnId(conn), request));
    }

    fn answers(decider: &mut Decider) -> Vec<(u64, &'static str)> {
        let mut answers = Vec::new();
        decider.drain(|conn, answer| {
            answers.push((
                conn.0,
                match answer {
                    Answer::Granted { .. } => "granted",
                    Answer::Busy { .. } => "busy",
                    Answer::NotLeader => "not leader",
                    Answer::CloseUnknown => "close",
                    Answer::TimedOut { .. } => "timed out",
                    Answer::NotHeld { .. } => "not held",
                    Answer::Released { .. }
                    | Answer::AcquireRejected { .. }
                    | Answer::Extended { .. }
                    | Answer::Declared { .. }
                    | Answer::ReleaseDeferred { .. }
                    | Answer::DeclareRejected { .. }
                    | Answer::Observed { .. }
                    | Answer::ObserveRejected { .. }
                    | Answer::Rejected { .. }
                    | Answer::Renewed { .. }
                    | Answer::Place { .. }
                    | Answer::Verified { .. }
                    | Answer::VerifiedBusy { .. }
                    | Answer::Claimed { .. }
                    | Answer::Adopted { .. }
                    | Answer::Elsewhere { .. }
                    | Answer::Unknown { .. } => "else",
                },
            ));
        });
        answers
    }

    fn leading() -> Decider {
        let mut decider = Decider::new(Config::default());
        decider.begin_epoch(0, FIRST, Engine::new(Config::default()));
        decider
    }

    #[test]
    fn standby_rejects_requests() {
        let mut decider = Decider::new(Config::default());
        acquire(&mut decider, 1, b"k");
        let release = Request::Release { token: 1, key: b"k" };
        decider.handle(0, Input::Request(ConnId(2), release));
        assert!(decider.seal().is_none());
        assert_eq!(answers(&mut decider), [(1, "busy"), (2, "not leader")]);
    }

    #[test]
    fn outcome_is_routed_to_the_engine_of_its_epoch() {
        let mut decider = leading();
        acquire(&mut decider, 1, b"k");
        acquire(&mut decider, 2, b"k");
        let (epoch, batch) = decider.seal().unwrap();
        decider.end_epoch(0);
        assert_eq!(
            answers(&mut decider),
            [(2, "busy")],
            "a waiter that was never proposed is rejected immediately"
        );
        decider.begin_epoch(0, SECOND, Engine::new(Config::default()));
        acquire(&mut decider, 3, b"other");
        let (_, second) = decider.seal().unwrap();
        decider.settle(0, epoch, batch.seq(), BatchOutcome::Applied);
        assert_eq!(answers(&mut decider), [(1, "granted")]);
        decider.settle(0, SECOND, second.seq(), BatchOutcome::Applied);
        assert_eq!(answers(&mut decider), [(3, "granted")]);
        assert!(decider.past.is_empty());
        assert_eq!(decider.epoch(), Some(SECOND));
        assert_eq!(decider.stats().granted, 2, "counted across both epochs");
    }

    #[test]
    fn a_batch_that_was_not_applied_ends_the_epoch() {
        for (outcome, expected) in [(BatchOutcome::Refused, "busy"), (BatchOutcome::Unknown, "close")] {
            let mut decider = leading();
            acquire(&mut decider, 1, b"k");
            let (epoch, first) = decider.seal().unwrap();
            acquire(&mut decider, 2, b"l");
            let (_, second) = decider.seal().unwrap();
            acquire(&mut decider, 3, b"k");
            decider.settle(0, epoch, first.seq(), outcome);
            assert_eq!(decider.epoch(), None);
            let mut now = answers(&mut decider);
            now.sort_unstable();
            assert_eq!(now, [(1, expected), (3, "busy")]);
            acquire(&mut decider, 4, b"m");
            assert!(decider.seal().is_none());
            decider.settle(0, epoch, second.seq(), BatchOutcome::Refused);
            assert_eq!(answers(&mut decider), [(2, "busy"), (4, "busy")]);
        }
    }

    #[test]
    fn standby_responses_survive_becoming_leader() {
        let mut decider = Decider::new(Config::default());
        acquire(&mut decider, 1, b"k");
        decider.begin_epoch(0, FIRST, Engine::new(Config::default()));
        acquire(&mut decider, 2, b"k");
        assert_eq!(answers(&mut decider), [(1, "busy")]);
        assert!(decider.past.is_empty());
    }

    fn not_held(decider: &mut Decider, conn: u64, key: &[u8]) {
        decider.handle(0, Input::Request(ConnId(conn), Request::Release { token: 9, key }));
    }

    /// Returns a decider in its second epoch and one batch from each epoch. The first batch grants
    /// `k` to connection 1 and has no outcome yet.
    fn with_unsettled_batch(decide: impl FnOnce(&mut Decider)) -> (Decider, Batch, Batch) {
        let mut decider = leading();
        acquire(&mut decider, 1, b"k");
        let (_, first) = decider.seal().unwrap();
        decider.begin_epoch(0, SECOND, Engine::new(Config::default()));
        decide(&mut decider);
        let (_, second) = decider.seal().unwrap();
        decider.settle(0, SECOND, second.seq(), BatchOutcome::Applied);
        (decider, first, second)
    }

    #[test]
    fn responses_stay_ordered_per_connection_and_key_across_epochs() {
        for (outcome, expected) in [
            (BatchOutcome::Applied, "granted"),
            (BatchOutcome::Refused, "busy"),
            (BatchOutcome::Unknown, "close"),
        ] {
            let (mut decider, first, _) = with_unsettled_batch(|decider| {
                not_held(decider, 1, b"other");
                not_held(decider, 1, b"k");
                not_held(decider, 2, b"k");
            });
            assert_eq!(
                answers(&mut decider),
                [(1, "not held"), (2, "not held")],
                "other keys and connections are not held back"
            );
            // This response would be immediate if no earlier one were pending.
            let request = Request::Acquire {
                wait_secs: 0,
                lease_secs: 9,
                owner: 5,
                key: b"k",
                received: 0,
                keeps_place: false,
            };
            acquire(&mut decider, 3, b"k");
            decider.handle(0, Input::Request(ConnId(1), request));
            assert_eq!(answers(&mut decider), []);
            decider.settle(0, FIRST, first.seq(), outcome);
            assert_eq!(answers(&mut decider), [(1, expected), (1, "not held"), (1, "timed out")]);
            assert!(decider.past.is_empty());
        }
    }

    #[test]
    fn held_back_responses_hold_back_later_epochs() {
        let (mut decider, first, _) = with_unsettled_batch(|decider| not_held(decider, 1, b"k"));
        assert_eq!(answers(&mut decider), []);
        decider.begin_epoch(0, Epoch { term: 4, run: 1 }, Engine::new(Config::default()));
        not_held(&mut decider, 1, b"k");
        let (epoch, third) = decider.seal().unwrap();
        decider.settle(0, epoch, third.seq(), BatchOutcome::Applied);
        assert_eq!(answers(&mut decider), []);
        decider.settle(0, FIRST, first.seq(), BatchOutcome::Refused);
        assert_eq!(answers(&mut decider), [(1, "busy"), (1, "not held"), (1, "not held")]);
        assert!(decider.past.is_empty());
    }

    /// The client never received the grant, so it does not hold the lock.
    #[test]
    fn held_back_grant_is_revoked_when_its_connection_closes() {
        let (mut decider, first, _) = with_unsettled_batch(|decider| acquire(decider, 1, b"k"));
        assert_eq!(answers(&mut decider), []);
        assert_eq!(decider.stats().held, 1);
        decider.handle(0, Input::Closed(ConnId(1)));
        assert_eq!(decider.stats().held, 0);
        decider.settle(0, FIRST, first.seq(), BatchOutcome::Refused);
        assert_eq!(answers(&mut decider), []);
        assert!(decider.past.is_empty());
    }

    #[test]
    fn a_drain_before_a_restart_serves_only_the_clients_that_can_reattach() {
        for (keeps_place, expected) in [(true, "granted"), (false, "busy")] {
            let mut decider = leading();
            decider.expect_restart();
            decider.handle(0, Input::Drain);
            let request = Request::Acquire {
                wait_secs: 9,
                lease_secs: 9,
                owner: 1,
                key: b"k",
                received: 0,
                keeps_place,
            };
            decider.handle(0, Input::Request(ConnId(1), request));
            if let Some((epoch, batch)) = decider.seal() {
                decider.settle(0, epoch, batch.seq(), BatchOutcome::Applied);
            }
            assert_eq!(answers(&mut decider), [(1, expected)]);
        }
    }

    #[test]
    fn counters_accumulate_across_epochs_and_gauges_do_not() {
        let stats = |gauge, counter| Stats {
            held: gauge,
            holders: gauge,
            shares: gauge,
            observers: gauge,
            waiters: gauge,
            places: gauge,
            tombstones: gauge,
            connections: gauge,
            granted: counter,
            released: 2 * counter,
            renewed: 3 * counter,
            given_back: 4 * counter,
            expired: 5 * counter,
            timed_out: 6 * counter,
            busy: 7 * counter,
            observers_rejected: 8 * counter,
            not_held: 9 * counter,
            failed_waits: 10 * counter,
        };
        assert_eq!(stats(1, 10).and_then(stats(2, 3)), stats(2, 13));
    }
}
