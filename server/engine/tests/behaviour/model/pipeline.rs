//! The model's commit pipeline, which tracks each batch until its responses are sent.

use std::collections::BTreeSet;

use ticketing_engine::{Answer, ConnId, Effect, Seq};

use super::Key;

/// A response that is ready to be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Response {
    pub(crate) to: ConnId,
    pub(crate) answer: Answer<'static>,
    /// Identifies the drain or retirement that rejected this waiter. The order of such rejections
    /// across keys is unspecified.
    pub(crate) sweep: Option<u32>,
}

#[derive(Clone, Copy, Debug)]
struct Decided {
    response: Response,
    key: Key,
    when: SendWhen,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SendWhen {
    Immediately,
    /// Sent with its batch, whatever the outcome, so as not to overtake a gated response.
    WithBatch,
    /// A gated response: sent with its batch, and true only if the batch commits.
    AfterCommit,
}

#[derive(Debug, Default)]
struct Batch {
    /// `None`: not sealed yet.
    seq: Option<Seq>,
    /// The commit has been reported.
    committed: bool,
    /// The outcome is known and, if the batch committed, so are those of all earlier batches.
    settled: bool,
    effects: Vec<Effect<'static>>,
    answers: Vec<Decided>,
}

#[derive(Debug)]
pub(super) struct Pipeline {
    /// Oldest first; the last one is open.
    batches: Vec<Batch>,
    sealed: Seq,
    /// Batches that were rejected or have an unknown outcome.
    lost: BTreeSet<Seq>,
    sweeps: u32,
}

impl Pipeline {
    pub(super) fn new() -> Self {
        Self { batches: vec![Batch::default()], sealed: 0, lost: BTreeSet::new(), sweeps: 0 }
    }

    pub(super) fn effect(&mut self, effect: Effect<'static>) {
        self.open().effects.push(effect);
    }

    pub(super) fn respond(&mut self, to: ConnId, key: Key, answer: Answer<'static>, when: SendWhen) {
        let decided = Decided { response: Response { to, answer, sweep: None }, key, when };
        let gate = |batch: &&mut Batch| {
            batch
                .answers
                .iter()
                .any(|earlier| earlier.is_gated() && (earlier.response.to, earlier.key) == (to, key))
        };
        let batch = match when {
            SendWhen::WithBatch => self.batches.iter_mut().rfind(gate),
            SendWhen::Immediately | SendWhen::AfterCommit => None,
        };
        match batch {
            Some(batch) => batch.answers.push(decided),
            None if decided.is_gated() => self.open().answers.push(decided),
            None => self.open().answers.push(Decided { when: SendWhen::Immediately, ..decided }),
        }
    }

    /// Starts a sweep, which includes all responses until `end_sweep`.
    pub(super) fn begin_sweep(&mut self) -> usize {
        self.sweeps += 1;
        self.open().answers.len()
    }

    pub(super) fn end_sweep(&mut self, start: usize) {
        let sweep = Some(self.sweeps);
        for decided in &mut self.open().answers[start..] {
            decided.response.sweep = sweep;
        }
    }

    /// Seals the open batch if anything in it needs the log.
    pub(super) fn seal(&mut self) -> Option<(Seq, Vec<Effect<'static>>)> {
        let seq = self.sealed + 1;
        let open = self.open();
        // A gated response requires a commit even if its connection has closed.
        if open.effects.is_empty() && !open.answers.iter().any(Decided::is_gated) {
            return None;
        }
        open.seq = Some(seq);
        let effects = open.effects.clone();
        self.batches.push(Batch::default());
        self.sealed = seq;
        Some((seq, effects))
    }

    /// Records a reported commit.
    pub(super) fn commit(&mut self, seq: Seq) {
        let contradicts = self.lost.iter().any(|&lost| lost < seq);
        match self.waiting(seq) {
            Some(batch) if contradicts => batch.settle(unknown),
            Some(batch) => batch.committed = true,
            None => {}
        }
    }

    /// Settles the next batch in order if it has committed, and returns its effects.
    pub(super) fn settle_next(&mut self) -> Option<Vec<Effect<'static>>> {
        let next = self.batches.iter_mut().find(|batch| !batch.settled)?;
        if !next.committed {
            return None;
        }
        next.settle(|_, answer| answer);
        Some(next.effects.clone())
    }

    /// Marks a batch as not applied or indeterminate, and maps its gated responses through
    /// `replacement`. Returns whether the batch was awaiting an outcome.
    pub(super) fn lose(
        &mut self,
        seq: Seq,
        replacement: impl Fn(Key, Answer<'static>) -> Answer<'static>,
    ) -> bool {
        let Some(batch) = self.waiting(seq) else { return false };
        batch.settle(replacement);
        self.lost.insert(seq);
        for batch in &mut self.batches {
            if batch.seq > Some(seq) && batch.committed && !batch.settled {
                batch.settle(unknown);
            }
        }
        true
    }

    /// Returns the number of batches with no outcome or with unsent responses.
    pub(super) fn pending(&self) -> usize {
        let sealed = self.batches.iter().filter(|batch| batch.seq.is_some());
        sealed.filter(|batch| !batch.settled || !batch.answers.is_empty()).count()
    }

    /// Returns whether nothing is pending and there is nothing to seal.
    pub(super) fn is_idle(&self) -> bool {
        let open = self.batches.last().unwrap();
        self.pending() == 0 && open.effects.is_empty() && open.answers.is_empty()
    }

    /// Returns the batch with this number if no outcome has been reported for it.
    fn waiting(&mut self, seq: Seq) -> Option<&mut Batch> {
        self.batches.iter_mut().find(|batch| batch.seq == Some(seq) && !batch.committed && !batch.settled)
    }

    /// Discards the open batch, which will never be proposed.
    pub(super) fn abandon(&mut self, replacement: impl Fn(Key, Answer<'static>) -> Answer<'static>) {
        self.open().effects.clear();
        self.open().ungate(replacement);
    }

    /// Returns the ready response: all those of settled batches, then the immediate ones of the
    /// others, each in decision order. After retirement, an extension still waits for earlier batches.
    pub(super) fn drain(&mut self, closed: &BTreeSet<ConnId>, retired: bool) -> Vec<Response> {
        let mut responses = Vec::new();
        for settled in [true, false] {
            let mut gates = BTreeSet::new();
            for batch in &mut self.batches {
                let leaving = batch.answers.extract_if(.., |Decided { response, key, when }| {
                    let is_extension = matches!(response.answer, Answer::Extended { .. });
                    let waits = retired && is_extension && gates.contains(&(response.to, *key));
                    batch.settled == settled && *when == SendWhen::Immediately && !waits
                });
                responses.extend(leaving.map(|decided| decided.response));
                gates.extend(
                    batch.answers.iter().filter(|it| it.is_gated()).map(|it| (it.response.to, it.key)),
                );
            }
        }
        responses.retain(|response| !closed.contains(&response.to));
        self.batches.retain(|batch| !batch.settled || !batch.answers.is_empty());
        responses
    }

    /// Grants to a connection that have not committed.
    pub(super) fn grants_in_flight(&self, conn: ConnId) -> usize {
        let answers = self.batches.iter().flat_map(|batch| &batch.answers);
        answers
            .filter(|decided| decided.response.to == conn && decided.is_gated())
            .filter(|decided| {
                matches!(decided.response.answer, Answer::Granted { .. } | Answer::Claimed { .. })
            })
            .count()
    }

    /// Returns the connection, token and key of each committed grant that was not sent before its
    /// connection closed.
    pub(super) fn undelivered(&self, closed: &BTreeSet<ConnId>) -> Vec<(ConnId, u64, Key)> {
        let answers = self.batches.iter().filter(|batch| batch.settled).flat_map(|batch| &batch.answers);
        answers
            .filter(|decided| closed.contains(&decided.response.to))
            .filter_map(|decided| match decided.response.answer {
                Answer::Granted { token, .. } | Answer::Claimed { token, .. } => {
                    Some((decided.response.to, token, decided.key))
                }
                _ => None,
            })
            .collect()
    }

    fn open(&mut self) -> &mut Batch {
        self.batches.last_mut().unwrap()
    }
}

impl Batch {
    fn settle(&mut self, replacement: impl Fn(Key, Answer<'static>) -> Answer<'static>) {
        self.settled = true;
        self.ungate(replacement);
    }

    fn ungate(&mut self, replacement: impl Fn(Key, Answer<'static>) -> Answer<'static>) {
        for decided in &mut self.answers {
            if decided.is_gated() {
                decided.response.answer = replacement(decided.key, decided.response.answer);
            }
            decided.when = SendWhen::Immediately;
        }
    }
}

fn unknown(_: Key, _: Answer<'static>) -> Answer<'static> {
    Answer::CloseUnknown
}

impl Decided {
    fn is_gated(&self) -> bool {
        self.when == SendWhen::AfterCommit
    }
}
