//! An engine, its twin and their model. All three get the same inputs and must produce the same outputs.

use std::collections::BTreeMap;

use ticketing_engine::{Answer, Config, ConnId, Effect, Engine, Input, Nanos, Seq};

use crate::cluster::{Cluster, record_of};
use crate::model::{Model, Response};
use crate::state_machine;

/// The error describes the failure. The trace that led to it is recorded separately.
pub(crate) type Outcome<T = ()> = Result<T, String>;

/// The number of effects and responses of each kind.
pub(crate) type Seen = BTreeMap<&'static str, u64>;

pub(crate) struct Epoch {
    engine: Engine,
    /// The same engine with a different hash seed, which must not affect the output.
    twin: Engine,
    pub(crate) model: Model,
    /// The node that runs the engine.
    pub(crate) node: usize,
    pub(crate) in_flight: Vec<InFlightBatch>,
    pub(crate) last_seq: Seq,
    /// The earliest batch reported as not applied. No later batch was applied either.
    pub(crate) lost: Option<Seq>,
    pub(crate) retired: bool,
    pub(crate) seen: Seen,
}

/// A batch whose outcome has not been reported.
pub(crate) struct InFlightBatch {
    pub(crate) seq: Seq,
    pub(crate) record: Vec<u8>,
    /// The batch is in the log although another engine has taken over.
    pub(crate) survived: bool,
}

impl Epoch {
    /// Creates the first epoch, with empty state.
    pub(crate) fn new(config: &Config) -> Self {
        Self::of(0, (Engine::new(*config), Engine::new(twin_of(config)), Model::new(config)))
    }

    pub(crate) fn take(cluster: &mut Cluster, now: Nanos, node: usize, config: &Config) -> Outcome<Self> {
        Ok(Self::of(node, cluster.begin_epoch(now, node, [config, &twin_of(config)])?))
    }

    fn of(node: usize, (engine, twin, model): (Engine, Engine, Model)) -> Self {
        let (in_flight, lost, retired, seen) = (Vec::new(), None, false, Seen::new());
        Self { engine, twin, model, node, in_flight, last_seq: 0, lost, retired, seen }
    }

    /// `now` is on the clock of this epoch's node.
    pub(crate) fn handle(&mut self, now: Nanos, input: Input<'static>) {
        self.model.handle(now, input);
        self.engine.handle(now, input);
        self.twin.handle(now, input);
    }

    /// Seals a batch, passes its number and effects to `see`, and returns its description.
    pub(crate) fn seal(&mut self, see: impl FnOnce(Seq, Vec<Effect<'_>>)) -> Outcome<Option<String>> {
        let expected = self.model.seal();
        let batch = self.engine.seal();
        let text = |effects: &mut dyn Iterator<Item = Effect<'_>>| {
            state_machine::describe_effects(effects).join("; ")
        };
        let expected = expected.map(|(seq, effects)| (seq, text(&mut effects.into_iter())));
        let sealed = batch.as_ref().map(|batch| (batch.seq(), text(&mut batch.effects())));
        if sealed != expected {
            return Err(format!("the engine sealed {sealed:?}, the model {expected:?}"));
        }
        let twin = self.twin.seal();
        if twin.as_ref().map(|batch| (batch.seq(), text(&mut batch.effects()))) != sealed {
            return Err(format!("the engine sealed {sealed:?}, its twin something else"));
        }
        twin.into_iter().for_each(|batch| self.twin.recycle(batch));
        let Some(batch) = batch else { return Ok(None) };
        for effect in batch.effects() {
            *self.seen.entry(state_machine::kind_of_effect(effect)).or_default() += 1;
        }
        see(batch.seq(), batch.effects().collect());
        self.last_seq = batch.seq();
        let (seq, record) = (batch.seq(), record_of(batch.effects()));
        self.in_flight.push(InFlightBatch { seq, record, survived: false });
        self.engine.recycle(batch);
        Ok(sealed.map(|(seq, text)| format!("batch {seq}: {text}")))
    }

    /// Drains the ready responses, passes each to `observe`, and returns their descriptions.
    pub(crate) fn drain(&mut self, mut observe: impl FnMut(ConnId, Answer<'_>)) -> Outcome<Vec<String>> {
        let expected = self.model.drain();
        let mut responses = Vec::new();
        let seen = &mut self.seen;
        self.engine.drain(|to, answer| {
            observe(to, answer);
            *seen.entry(state_machine::kind_of_answer(&answer)).or_default() += 1;
            responses.push(state_machine::answer(to, answer));
        });
        let mut twin = Vec::new();
        self.twin.drain(|to, answer| twin.push(state_machine::answer(to, answer)));
        if twin != responses {
            return Err(format!("the engine sent {responses:#?}, its twin {twin:#?}"));
        }
        let (sorted, expected) = in_comparable_order(responses.clone(), &expected);
        if sorted != expected {
            return Err(format!("the engine sent {sorted:#?}, the model {expected:#?}"));
        }
        Ok(responses)
    }

    pub(crate) fn compare(&self) -> Outcome {
        self.engine.check()?;
        self.twin.check()?;
        let next_token = self.model.next_token().map(|_| self.engine.next_token());
        let engine = (self.engine.next_deadline(), next_token);
        let model = (self.model.next_deadline(), self.model.next_token());
        if engine != model {
            return Err(format!("next deadline and token: the engine has {engine:?}, the model {model:?}"));
        }
        let engine = (self.engine.pending(), self.engine.is_idle());
        let model = (self.model.pending(), self.model.is_idle());
        if engine != model {
            return Err(format!(
                "pending batches and idle flag: the engine has {engine:?}, the model {model:?}"
            ));
        }
        let stats = self.engine.stats();
        let engine =
            [stats.held, stats.holders, stats.shares, stats.observers, stats.waiters, stats.tombstones];
        let [held, holders, shares, observers] = self.model.held();
        let model = [held, holders, shares, observers, self.model.waiting(), self.model.tombstone_count()];
        let model = model.map(|count| count as u64);
        if engine != model && !self.retired {
            return Err(format!(
                "keys, grants, shares, observers, waiters, tombstones: the engine has {engine:?}, the model {model:?}"
            ));
        }
        Ok(())
    }

    /// Checks, at the end of a run, that the counters match the output and no connection remains.
    pub(crate) fn compare_at_the_end(&self) -> Outcome {
        let seen = |kind| self.seen.get(kind).copied().unwrap_or(0);
        let released = seen("release") + seen("release and hand off") + self.model.finished_expiries;
        let expired =
            (seen("expire") + seen("expire and hand off")).saturating_sub(self.model.finished_expiries);
        let granted =
            seen("grant") + seen("share") + seen("release and hand off") + seen("expire and hand off");
        let stats = self.engine.stats();
        let counted = [stats.granted, stats.released, stats.expired];
        if !self.retired && counted != [granted, released, expired] {
            return Err(format!("grants, releases, expiries: {counted:?} counted, {:?} seen", self.seen));
        }
        if !self.engine.is_idle() || stats.connections != 0 {
            return Err(format!("state remains after the run: {:?}", self.engine));
        }
        Ok(())
    }
}

fn twin_of(config: &Config) -> Config {
    Config { hash_seed: config.hash_seed.map(|seed| !seed), ..*config }
}

/// When all waiters are rejected at once, order is guaranteed only within a key.
fn in_comparable_order(mut responses: Vec<String>, expected: &[Response]) -> (Vec<String>, Vec<String>) {
    let mut text = expected
        .iter()
        .map(|response| state_machine::answer(response.to, response.answer))
        .collect::<Vec<_>>();
    if responses.len() == text.len() {
        let mut start = 0;
        for sweep in expected.chunk_by(|one, next| one.sweep.is_some() && one.sweep == next.sweep) {
            let end = start + sweep.len();
            responses[start..end].sort_by_key(|text| key_of(text));
            text[start..end].sort_by_key(|text| key_of(text));
            start = end;
        }
    }
    (responses, text)
}

/// Extracts the key from a rejection such as "c1: busy KEY for 7".
fn key_of(text: &str) -> String {
    text.split(' ').nth(2).unwrap_or_default().to_owned()
}
