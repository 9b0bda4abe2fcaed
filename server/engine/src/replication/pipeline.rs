//! The commit pipeline, which tracks each batch until its last response has been sent.
//!
//! A batch moves through these states, in one direction only:
//!
//! ```text
//! open         collects decisions until it is sealed or reaches the size limit
//!   ▼
//! InFlight     it has no outcome yet ─────────────┐
//!   ▼ Committed                                   │ Refused or Unknown, or an
//! Committed    an earlier batch has none yet ─────┤ earlier batch was lost: its
//!   ▼ all earlier batches are settled             │ responses are replaced
//! Settled      all responses may be sent ◀────────┘
//!   ▼ the last response has been sent
//! recycled
//! ```
//!
//! Responses that do not depend on a commit, or no longer do, may be sent in any state.

use std::collections::{BTreeSet, VecDeque};

use hashbrown::HashTable;

use crate::collections::hash::Seed;
use crate::collections::key_arena::{KeyArena, Keyed as _};
use crate::invariant::ensure;
use crate::state::busy::{BusyCounts, BusyReason};
use crate::state::connections::Connections;
use crate::state::expirations::Expirations;
use crate::state::grant::GrantId;
use crate::state::hold_events::{HoldEvent, HoldEvents, HoldRecord};
use crate::types::{Answer, ConnId, Effect, ExpiredLease, Nanos, Seq};

/// The effects that form one log entry and are applied atomically.
///
/// An empty batch is a barrier. Committing it confirms that this node is still the leader before it
/// responds to a read.
#[derive(Debug, Default)]
pub struct Batch {
    seq: Seq,
    effects: KeyArena<Effect<'static>>,
}

impl Batch {
    /// Returns the sequence number. An engine numbers its batches consecutively from 1.
    #[must_use]
    pub const fn seq(&self) -> Seq {
        self.seq
    }

    /// The effects, in the order in which they are to be applied.
    pub fn effects(&self) -> impl Iterator<Item = Effect<'_>> {
        self.effects.iter_with_declared(0).map(|(effect, key, declared)| effect.rebind(key, declared))
    }
}

/// A response that is decided but not yet sent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingAnswer {
    pub(crate) connection: ConnId,
    pub(crate) answer: Answer<'static>,
    pub(crate) dependency: CommitDependency,
    /// The response confirms that a client has cancelled its queued acquire. That is how most long waits time out.
    pub(crate) is_withdrawal: bool,
}

impl PendingAnswer {
    /// Returns the ID and token if this response is a grant.
    const fn grant(&self) -> Option<(GrantId, u64)> {
        match (self.dependency, self.answer) {
            (
                CommitDependency::Lease { grant, .. },
                Answer::Granted { token, .. } | Answer::Claimed { token, .. },
            ) => Some((grant, token)),
            _ => None,
        }
    }
}

/// Whether a response waits for its batch to commit, and which timer starts at the commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommitDependency {
    /// May be sent immediately.
    Independent,
    /// Asserts nothing about the table, but must not overtake an earlier response of its batch for
    /// the same connection and key.
    Ordered,
    /// Waits for the commit.
    Commit,
    /// Waits for the commit, which starts the lease of this grant.
    Lease {
        grant: GrantId,
        /// The lease, in seconds.
        secs: u8,
        /// The start of the lease that the response reports.
        since: Nanos,
        /// If the batch is lost, the grantee can reattach at the next leader.
        can_reattach: bool,
        /// The grant is the response to a chained acquire.
        is_chained: bool,
    },
    /// A try-lock's rejection, which waits for the commit of the grant that blocks it.
    Skip {
        /// If the batch is lost, the client can repeat its request at the next leader.
        can_reattach: bool,
    },
    /// Waits for the commit, which starts the timer of this tombstone.
    Tombstone,
}

impl CommitDependency {
    fn is_gated(self) -> bool {
        match self {
            Self::Independent | Self::Ordered => false,
            Self::Lease { .. } => !fault!(AnswersBeforeTheCommit),
            Self::Commit | Self::Skip { .. } | Self::Tombstone => true,
        }
    }
}

/// The state of a sealed batch; see the module documentation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    InFlight,
    Committed,
    Settled,
}

#[derive(Debug, Default)]
struct PendingBatch {
    seq: Seq,
    state: State,
    answers: KeyArena<PendingAnswer>,
    hold_events: HoldEvents,
    expirations: Expirations,
    /// The hashes of the (connection, key) pairs with a response that waits for the commit. They
    /// are cleared once all responses are sent. A collision only delays a response briefly.
    gates: HashTable<u64>,
    /// The number of unsent `Independent` responses.
    independent: usize,
    /// No response before this index is `Independent`. While a commit is slow, the batch grows, and
    /// sending an independent response must not scan all of it again.
    scanned: usize,
}

/// The open batch and the sealed batches that still have pending responses.
#[derive(Debug)]
pub(crate) struct Pipeline {
    /// The effects of the open batch.
    staged: KeyArena<Effect<'static>>,
    open: PendingBatch,
    /// In order of sequence number, without gaps.
    sealed: VecDeque<PendingBatch>,
    /// Batches that were sealed at the size limit and not yet returned by `seal`.
    ready: VecDeque<Batch>,
    /// The hold events of committed batches.
    hold_events: HoldEvents,
    /// The expirations of committed batches.
    pub(crate) expirations: Expirations,
    /// The `Busy` responses that the server has not collected yet.
    pub(crate) busy: BusyCounts,
    last_seq: Seq,
    /// The earliest batch that was rejected or has an unknown outcome.
    lost: Option<Seq>,
    /// If set, new responses are not ordered behind batches that have no outcome yet.
    abandoned: bool,
    seed: Seed,
    /// Buffers retained for reuse.
    spare_batches: Vec<PendingBatch>,
    spare_effects: Vec<KeyArena<Effect<'static>>>,
}

/// The size of effects at which a batch is sealed automatically. Decisions accumulate while nothing
/// commits, and a log entry must fit in one peer message.
const MAX_BATCH_BYTES: usize = 1 << 20;

/// Larger gate tables are freed instead of reused.
const MAX_RETAINED_GATES: usize = 4096;

/// The number of buffers retained for reuse.
const SPARES: usize = 8;

impl Pipeline {
    pub(crate) fn new(seed: Seed) -> Self {
        Self {
            staged: KeyArena::default(),
            open: PendingBatch::default(),
            sealed: VecDeque::new(),
            ready: VecDeque::new(),
            hold_events: HoldEvents::default(),
            expirations: Expirations::default(),
            busy: BusyCounts::default(),
            last_seq: 0,
            lost: None,
            abandoned: false,
            seed,
            spare_batches: Vec::new(),
            spare_effects: Vec::new(),
        }
    }

    #[inline(always)]
    pub(crate) fn stage(&mut self, effect: Effect<'_>) {
        self.staged.push(effect.rebind(&[], &[]), effect.key(), effect.declared());
    }

    #[inline(always)]
    pub(crate) fn answer(
        &mut self,
        connections: &mut Connections,
        connection: ConnId,
        answer: Answer<'_>,
        dependency: CommitDependency,
    ) {
        self.track(connections, connection, answer.key(), dependency);
        self.open.add(connection, answer, dependency);
    }

    #[inline(always)]
    pub(crate) fn record(&mut self, event: HoldEvent<'_>) {
        self.open.hold_events.push(event);
    }

    pub(crate) fn record_expired(&mut self, describe: impl FnOnce() -> ExpiredLease) {
        self.open.expirations.add(describe);
    }

    pub(crate) fn take_hold_events(&mut self, events: &mut HoldEvents) {
        events.append(&mut self.hold_events);
    }

    pub(crate) fn hold_records(&self) -> impl Iterator<Item = &HoldRecord> {
        self.all().flat_map(|batch| batch.hold_events.records()).chain(self.hold_events.records())
    }

    /// Counts a new response, and makes later ones for its connection and key wait if it is gated.
    fn track(
        &mut self,
        connections: &mut Connections,
        connection: ConnId,
        key: &[u8],
        dependency: CommitDependency,
    ) {
        connections.add_pending(connection);
        if dependency.is_gated() {
            self.open.add_gate(self.seed.of_connection(connection, key));
        }
    }

    /// Queues a response that needs no commit. It still follows any earlier response for the same
    /// connection and key.
    pub(crate) fn answer_immediately(
        &mut self,
        connections: &mut Connections,
        connection: ConnId,
        answer: Answer<'_>,
    ) {
        connections.add_pending(connection);
        let (batch, dependency) = self.earliest_batch(connection, answer.key());
        batch.add(connection, answer, dependency);
    }

    /// Like [`Self::answer_immediately`], for the `Busy` response to a queued acquire that its client has cancelled.
    pub(crate) fn confirm_withdrawal(
        &mut self,
        connections: &mut Connections,
        connection: ConnId,
        owner: u64,
        key: &[u8],
    ) {
        connections.add_pending(connection);
        let (batch, dependency) = self.earliest_batch(connection, key);
        let answer = Answer::Busy { owner, key: &[] };
        batch.push(PendingAnswer { connection, answer, dependency, is_withdrawal: true }, key, &[]);
    }

    /// Returns the batch for a response that needs no commit, and whether it must wait for an earlier response there.
    #[inline(always)]
    fn earliest_batch(&mut self, connection: ConnId, key: &[u8]) -> (&mut PendingBatch, CommitDependency) {
        let gate = self.seed.of_connection(connection, key);
        if self.open.has_gate(gate) {
            return (&mut self.open, CommitDependency::Ordered);
        }
        // A linear scan is fine, because few batches are in flight at a time.
        let mut waiting = self.sealed.iter_mut().rev().filter(|batch| !batch.is_settled() && !self.abandoned);
        match waiting.find(|batch| batch.has_gate(gate)) {
            Some(batch) => (batch, CommitDependency::Ordered),
            None => (&mut self.open, CommitDependency::Independent),
        }
    }

    /// Seals the open batch. Returns `None` if nothing in it needs the log.
    pub(crate) fn seal(&mut self) -> Option<Batch> {
        if let Some(batch) = self.ready.pop_front() {
            return Some(batch);
        }
        let is_needed = !self.staged.is_empty() || !self.open.gates.is_empty();
        is_needed.then(|| self.end())
    }

    /// Whether a batch has reached the size limit, and has not been returned by [`Pipeline::seal`] yet.
    pub(crate) fn has_full_batch(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Seals the open batch if it has reached the size limit. The last decision must be complete,
    /// including its response.
    pub(crate) fn cut(&mut self) {
        if self.staged.weight() >= MAX_BATCH_BYTES {
            let batch = self.end();
            self.ready.push_back(batch);
        }
    }

    fn end(&mut self) -> Batch {
        self.last_seq += 1;
        self.open.seq = self.last_seq;
        let mut next = self.spare_batches.pop().unwrap_or_default();
        next.state = State::InFlight;
        self.sealed.push_back(std::mem::replace(&mut self.open, next));
        let effects = std::mem::replace(&mut self.staged, self.spare_effects.pop().unwrap_or_default());
        Batch { seq: self.last_seq, effects }
    }

    /// Recycles the buffers of a batch.
    pub(crate) fn recycle(&mut self, mut batch: Batch) {
        if self.spare_effects.len() < SPARES {
            batch.effects.clear();
            self.spare_effects.push(batch.effects);
        }
    }

    /// Marks a batch as committed. [`Pipeline::settle_next`] releases its responses once all earlier
    /// batches have committed.
    pub(crate) fn commit(&mut self, seq: Seq) {
        let is_out_of_order = self.lost.is_some_and(|lost| lost < seq);
        let Some(batch) = self.waiting(seq) else { return };
        if is_out_of_order {
            batch.settle_as(if_unknown);
        } else {
            batch.state = State::Committed;
        }
    }

    /// Lets the responses to renewals and releases up to batch `committed` be sent before it is settled,
    /// unless they would overtake another response for the same connection and key.
    pub(crate) fn acknowledge_holders(&mut self, committed: Seq) {
        let mut blocked = BTreeSet::new();
        for batch in self.sealed.iter_mut().filter(|batch| batch.seq <= committed && !batch.is_settled()) {
            let gates = batch.answers.iter().map(|(it, key)| self.seed.of_connection(it.connection, key));
            let gates = gates.collect::<Vec<_>>();
            for (pending, gate) in batch.answers.values_mut().zip(gates) {
                if pending.dependency == CommitDependency::Independent || blocked.contains(&gate) {
                    continue;
                }
                if let Answer::Renewed { .. } | Answer::Released { .. } | Answer::NotHeld { .. } =
                    pending.answer
                {
                    pending.dependency = CommitDependency::Independent;
                    (batch.independent, batch.scanned) = (batch.independent + 1, 0);
                } else {
                    blocked.insert(gate);
                }
            }
        }
    }

    /// Settles the oldest unsettled batch if it has committed, and returns its index for [`Pipeline::pending`].
    pub(crate) fn settle_next(&mut self) -> Option<usize> {
        let index = self.sealed.iter().position(|batch| !batch.is_settled())?;
        let batch = self.sealed.get_mut(index).filter(|batch| batch.state == State::Committed)?;
        batch.state = State::Settled;
        self.hold_events.append(&mut batch.hold_events);
        self.expirations.append(&mut batch.expirations);
        Some(index)
    }

    /// Marks a batch as not applied or indeterminate, and replaces its gated responses. Later
    /// batches that were reported as committed become indeterminate. Returns whether the batch was
    /// awaiting an outcome.
    pub(crate) fn lose(&mut self, seq: Seq, replacement: impl Fn(PendingAnswer) -> Answer<'static>) -> bool {
        let Some(batch) = self.waiting(seq) else { return false };
        let rejected = batch.settle_as(replacement);
        self.busy.add(BusyReason::LeadershipLost, rejected, &[]);
        self.lost = Some(self.lost.map_or(seq, |lost| lost.min(seq)));
        let later = self.sealed.iter_mut().filter(|batch| batch.seq > seq);
        later
            .filter(|batch| batch.state == State::Committed)
            .for_each(|batch| _ = batch.settle_as(if_unknown));
        true
    }

    /// Returns the ID and token of each committed grant whose response to this connection is
    /// unsent. The scan is short if the caller drains after every commit.
    pub(crate) fn committed_grants(&self, connection: ConnId) -> Vec<(GrantId, u64)> {
        let answers =
            self.sealed.iter().filter(|batch| batch.is_settled()).flat_map(|batch| batch.answers.iter());
        answers
            .filter(|(pending, _)| pending.connection == connection)
            .filter_map(|(pending, _)| pending.grant())
            .collect()
    }

    /// Returns one response of a sealed batch, with its key.
    pub(crate) fn pending(&self, batch: usize, answer: usize) -> Option<(PendingAnswer, &[u8])> {
        let (pending, key) = self.sealed.get(batch)?.answers.get(answer)?;
        Some((*pending, key))
    }

    /// Discards the open batch and any batches not yet returned by `seal`, and responds as if they
    /// had been rejected. New responses no longer wait for batches that have no outcome.
    pub(crate) fn abandon(&mut self, replacement: impl Fn(PendingAnswer) -> Answer<'static>) {
        let mut rejected = 0;
        for batch in std::mem::take(&mut self.ready) {
            if let Some(batch) = self.waiting(batch.seq) {
                rejected += batch.settle_as(&replacement);
            }
        }
        self.staged.clear();
        rejected += self.open.replace_gated(replacement);
        self.busy.add(BusyReason::LeadershipLost, rejected, &[]);
        self.open.clear_gates();
        self.abandoned = true;
    }

    /// Returns whether a response for this connection and key is waiting for a commit or is held back.
    pub(crate) fn has_pending(&self, connection: ConnId, key: &[u8]) -> bool {
        let gate = self.seed.of_connection(connection, key);
        self.sealed.iter().any(|batch| batch.has_gate(gate))
    }

    /// Emits every response that is ready and not held back: first those of settled batches, oldest
    /// first, then the independent ones.
    pub(crate) fn drain(
        &mut self,
        connections: &mut Connections,
        held_back: impl Fn(ConnId, &[u8]) -> bool,
        mut out: impl FnMut(&PendingAnswer, Answer<'_>),
    ) {
        let (seed, abandoned) = (self.seed, self.abandoned);
        let mut emit = |batch: &mut PendingBatch, earlier: &[PendingBatch]| {
            // Clients match extensions by order and measure a lease from the match, so one must not
            // overtake another even when the epoch has ended.
            let overtakes = |pending: &PendingAnswer, key: &[u8]| {
                abandoned && matches!(pending.answer, Answer::Extended { .. }) && {
                    let gate = seed.of_connection(pending.connection, key);
                    earlier.iter().any(|batch| !batch.is_settled() && batch.has_gate(gate))
                }
            };
            let is_settled = batch.is_settled();
            if is_settled || batch.independent > 0 {
                batch.emit(connections, &mut out, |pending, key| {
                    (is_settled || pending.dependency == CommitDependency::Independent)
                        && !held_back(pending.connection, key)
                        && !overtakes(pending, key)
                });
            }
        };
        let sealed = self.sealed.make_contiguous();
        for is_settled in [true, false] {
            for index in 0..sealed.len() {
                if let (earlier, [batch, ..]) = sealed.split_at_mut(index)
                    && batch.is_settled() == is_settled
                {
                    emit(batch, earlier);
                }
            }
        }
        emit(&mut self.open, sealed);
        while let Some(batch) =
            self.sealed.pop_front_if(|batch| batch.is_settled() && batch.answers.is_empty())
        {
            if self.spare_batches.len() < SPARES {
                self.spare_batches.push(batch);
            }
        }
    }

    /// Returns the number of sealed batches that are unsettled or have unsent responses.
    pub(crate) fn pending_batches(&self) -> usize {
        self.sealed.iter().filter(|batch| !batch.is_settled() || !batch.answers.is_empty()).count()
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.pending_batches() == 0
            && self.staged.is_empty()
            && self.open.answers.is_empty()
            && self.hold_events.is_empty()
    }

    /// Returns the connection of each unsent response.
    pub(crate) fn answered(&self) -> impl Iterator<Item = ConnId> {
        self.all().flat_map(|batch| batch.answers.iter()).map(|(pending, _)| pending.connection)
    }

    /// Returns the connection, ID and token of each grant whose lease has not started.
    pub(crate) fn uncommitted_grants(&self) -> impl Iterator<Item = (ConnId, GrantId, u64)> {
        self.uncommitted().filter_map(|pending| {
            let (id, token) = pending.grant()?;
            Some((pending.connection, id, token))
        })
    }

    /// Returns the number of tombstones that wait for a commit.
    pub(crate) fn uncommitted_tombstones(&self) -> usize {
        self.uncommitted().filter(|pending| pending.dependency == CommitDependency::Tombstone).count()
    }

    /// Returns the sequence number that the open batch will have.
    pub(crate) const fn open_seq(&self) -> Seq {
        self.last_seq + 1
    }

    pub(crate) fn uncommitted_mut(&mut self) -> impl Iterator<Item = &mut PendingAnswer> {
        let batches = self.sealed.iter_mut().chain([&mut self.open]).filter(|batch| !batch.is_settled());
        batches.flat_map(|batch| batch.answers.values_mut())
    }

    pub(crate) fn uncommitted(&self) -> impl Iterator<Item = &PendingAnswer> {
        let batches = self.all().filter(|batch| !batch.is_settled());
        batches.flat_map(|batch| batch.answers.iter()).map(|(pending, _)| pending)
    }

    fn all(&self) -> impl Iterator<Item = &PendingBatch> {
        self.sealed.iter().chain([&self.open])
    }

    pub(crate) fn check(&self) -> Result<(), &'static str> {
        let sealed = self.sealed.iter().map(|batch| batch.seq);
        let numbers = self.last_seq + 1 - self.sealed.len() as u64..=self.last_seq;
        ensure(sealed.eq(numbers), "sealed batches are numbered consecutively")?;
        let ready = self.ready.iter().map(|batch| batch.seq);
        let numbers = self.last_seq + 1 - self.ready.len() as u64..=self.last_seq;
        ensure(ready.eq(numbers), "ready batches are the most recent ones")?;

        let oldest = self.sealed.iter().find(|batch| !batch.is_settled());
        let waits = oldest.is_none_or(|batch| batch.state == State::InFlight);
        ensure(waits, "a committed batch waits only for an earlier one")?;
        self.all().try_for_each(|batch| batch.check(self.seed))
    }

    /// Returns the batch with this sequence number if it has no outcome yet.
    fn waiting(&mut self, seq: Seq) -> Option<&mut PendingBatch> {
        let first = self.sealed.front()?.seq;
        let index = usize::try_from(seq.checked_sub(first)?).ok()?;
        self.sealed.get_mut(index).filter(|batch| batch.state == State::InFlight)
    }
}

impl PendingBatch {
    fn is_settled(&self) -> bool {
        self.state == State::Settled
    }

    #[inline(always)]
    fn add(&mut self, connection: ConnId, answer: Answer<'_>, dependency: CommitDependency) {
        let pending =
            PendingAnswer { connection, answer: answer.rebind(&[], &[]), dependency, is_withdrawal: false };
        self.push(pending, answer.key(), answer.declared());
    }

    #[inline(always)]
    fn push(&mut self, pending: PendingAnswer, key: &[u8], declared: &[u8]) {
        self.independent += usize::from(pending.dependency == CommitDependency::Independent);
        self.answers.push(pending, key, declared);
    }

    /// Emits and removes the responses that match `wanted`. Until the batch is settled, only
    /// independent ones may match.
    fn emit(
        &mut self,
        connections: &mut Connections,
        out: &mut impl FnMut(&PendingAnswer, Answer<'_>),
        wanted: impl Fn(&PendingAnswer, &[u8]) -> bool,
    ) {
        let from = if self.is_settled() { 0 } else { self.scanned };
        let mut emitted = 0;
        for (pending, key, declared) in
            self.answers.iter_with_declared(from).filter(|(pending, key, _)| wanted(pending, key))
        {
            emitted += 1;
            if connections.remove_pending(pending.connection) {
                out(pending, pending.answer.rebind(key, declared));
            }
        }
        if emitted == self.answers.len() {
            self.answers.clear();
            (self.independent, self.scanned) = (0, 0);
            self.clear_gates();
        } else if emitted > 0 {
            self.answers.remove_from(from, wanted);
            self.independent = self.independent_from(from).count();
            let first = self.independent_from(from).next();
            self.scanned = first.unwrap_or(self.answers.len());
        }
    }

    fn settle_as(&mut self, replacement: impl Fn(PendingAnswer) -> Answer<'static>) -> u64 {
        self.state = State::Settled;
        self.replace_gated(replacement)
    }

    /// Replaces the responses that waited for the commit, and makes all responses independent. Returns how
    /// many became `Busy`.
    fn replace_gated(&mut self, replacement: impl Fn(PendingAnswer) -> Answer<'static>) -> u64 {
        let mut rejected = 0;
        self.hold_events.clear();
        self.expirations = Expirations::default();
        for pending in self.answers.values_mut() {
            if pending.dependency.is_gated() {
                pending.answer = replacement(*pending);
                rejected += u64::from(matches!(pending.answer, Answer::Busy { .. }));
            }
            pending.dependency = CommitDependency::Independent;
        }
        (self.independent, self.scanned) = (self.answers.len(), 0);
        rejected
    }

    /// Returns the indices of the independent responses, starting at `from`.
    fn independent_from(&self, from: usize) -> impl Iterator<Item = usize> {
        let answers = self.answers.iter_with_declared(from).zip(from..);
        answers.filter_map(|((pending, ..), index)| {
            (pending.dependency == CommitDependency::Independent).then_some(index)
        })
    }

    fn check(&self, seed: Seed) -> Result<(), &'static str> {
        ensure(
            self.independent == self.independent_from(0).count(),
            "a batch counts its independent responses",
        )?;
        ensure(
            self.independent_from(0).all(|index| index >= self.scanned),
            "no independent response is skipped",
        )?;
        let has_gate = |(pending, key): (&PendingAnswer, &[u8])| {
            !pending.dependency.is_gated() || self.has_gate(seed.of_connection(pending.connection, key))
        };
        ensure(self.answers.iter().all(has_gate), "each gated response blocks later ones for its key")
    }

    fn has_gate(&self, gate: u64) -> bool {
        self.gates.find(gate, |&other| other == gate).is_some()
    }

    fn add_gate(&mut self, gate: u64) {
        if !self.has_gate(gate) {
            self.gates.insert_unique(gate, gate, |&other| other);
        }
    }

    /// Stops ordering new responses behind those of this batch.
    fn clear_gates(&mut self) {
        if self.gates.capacity() > MAX_RETAINED_GATES {
            self.gates = HashTable::new();
        }
        self.gates.clear();
    }
}

/// Returns the replacement for a response whose batch has an unknown outcome.
pub(crate) const fn if_unknown(_: PendingAnswer) -> Answer<'static> {
    Answer::CloseUnknown
}

/// Returns the replacement for a response whose batch was never appended.
pub(crate) fn if_rejected(original: PendingAnswer) -> Answer<'static> {
    match original.answer {
        Answer::Granted { owner, key, .. }
            if matches!(original.dependency, CommitDependency::Lease { can_reattach: true, .. })
                && !fault!(LostGrantDropsQueueEntry) =>
        {
            Answer::Elsewhere { owner, key }
        }
        Answer::Granted { owner, key, .. } => Answer::Busy { owner, key },
        Answer::Extended { owner, waiters, key, .. } => Answer::Extended { owner, place: 0, waiters, key },
        Answer::Observed { id, key, .. } => Answer::ObserveRejected { id, key },
        // As far as this node knows, the previous grant is still valid.
        Answer::Claimed { owner, key, .. } | Answer::Unknown { owner, key } => {
            Answer::Elsewhere { owner, key }
        }
        // The grant that blocked this try-lock may be void, so the next leader decides.
        Answer::TimedOut { owner, key }
            if matches!(original.dependency, CommitDependency::Skip { can_reattach: true }) =>
        {
            Answer::Elsewhere { owner, key }
        }
        Answer::TimedOut { owner, key } => Answer::Busy { owner, key },
        Answer::Busy { .. }
        | Answer::AcquireRejected { .. }
        | Answer::Declared { .. }
        | Answer::ReleaseDeferred { .. }
        | Answer::Adopted { .. }
        | Answer::DeclareRejected { .. }
        | Answer::ObserveRejected { .. }
        | Answer::Rejected { .. }
        | Answer::Released { .. }
        | Answer::Renewed { .. }
        | Answer::NotHeld { .. }
        | Answer::Place { .. }
        | Answer::Verified { .. }
        | Answer::VerifiedBusy { .. }
        | Answer::Elsewhere { .. }
        | Answer::NotLeader
        | Answer::CloseUnknown => Answer::NotLeader,
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn independent_responses_do_not_rescan_those_that_wait_for_the_commit() {
        const ROUNDS: u64 = 1000;
        let (mut batch, mut connections, visits) =
            (PendingBatch::default(), Connections::new(), Cell::new(0));
        for token in 0..ROUNDS {
            batch.add(ConnId(1), Answer::Busy { owner: token, key: b"other" }, CommitDependency::Independent);
            batch.add(
                ConnId(1),
                Answer::Released { token, key: &token.to_be_bytes() },
                CommitDependency::Commit,
            );
            batch.emit(&mut connections, &mut |_, _| {}, |pending, _| {
                visits.set(visits.get() + 1);
                pending.dependency == CommitDependency::Independent
            });
        }
        assert!(visits.get() <= 4 * ROUNDS, "{} visits", visits.get());
        assert!(batch.answers.iter().map(|(_, key)| key).eq((0..ROUNDS).map(u64::to_be_bytes)));
    }

    #[test]
    fn a_bounded_number_of_buffers_is_retained_for_reuse() {
        let mut pipeline = Pipeline::new(Seed([1, 2]));
        let batches = (0..2 * SPARES).map(|_| pipeline.end()).collect::<Vec<_>>();
        batches.into_iter().for_each(|batch| pipeline.recycle(batch));
        assert_eq!(pipeline.spare_effects.len(), SPARES);
    }
}
