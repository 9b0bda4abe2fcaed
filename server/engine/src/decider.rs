//! All engines of one node: the one that decides, and those that no longer do but
//! still owe answers.

use crate::config::Config;
use crate::engine::{Engine, Stats};
use crate::epoch::{Epoch, Fate};
use crate::invariant::ensure;
use crate::turns::Batch;
use crate::types::{Answer, ConnId, ExpiredLease, Input, Nanos, Seq};

/// Who decides on a node.
///
/// A node that does not lead stands by: it refuses every acquire, and tells everybody
/// else that it does not lead. With a leadership epoch an engine begins to decide. When
/// the epoch ends, that engine decides nothing more and waits for the fates of its last
/// batches.
///
/// ```
/// use ticketing_engine::{Config, Decider, Engine, Epoch, Fate, Input};
///
/// let mut decider = Decider::new(Config::default());
/// let epoch = Epoch { term: 1, run: 1 };
/// decider.begin_epoch(0, epoch, Engine::new(Config::default()));
/// # let (now, input) = (0, Input::Tick);
/// decider.handle(now, input);
/// while let Some((epoch, batch)) = decider.seal() {
///     // The log has it: then its answers may go.
///     decider.settle(now, epoch, batch.seq(), Fate::Applied);
///     decider.recycle(batch);
/// }
/// decider.drain(|connection, answer| println!("to {connection:?}: {answer:?}"));
/// ```
#[derive(Debug)]
pub struct Decider {
    epoch: Option<Epoch>,
    /// Decides while there is an epoch; otherwise it refuses.
    engine: Engine,
    /// The epoch in which the engine decides or has decided, if there was one.
    engine_epoch: Option<Epoch>,
    /// Engines that have decided before, in an epoch or standing by, and have not said
    /// all of it: they are owed the fate of a batch, or a drain.
    past: Vec<(Option<Epoch>, Engine)>,
    /// What all engines before this one have done.
    done: Stats,
}

impl Decider {
    /// A node that stands by.
    #[must_use]
    pub fn new(config: Config) -> Self {
        let mut engine = Engine::new(config);
        engine.retire();
        Self { epoch: None, engine, engine_epoch: None, past: Vec::new(), done: Stats::default() }
    }

    /// The epoch in which this node leads.
    #[must_use]
    pub const fn epoch(&self) -> Option<Epoch> {
        self.epoch
    }

    /// The engine that decides, to look at; `None`: this node does not lead.
    #[must_use]
    pub fn leading(&self) -> Option<&Engine> {
        self.epoch.is_some().then_some(&self.engine)
    }

    /// Some of the leases that have run out; see [`Engine::take_expired`].
    pub fn take_expired(&mut self) -> Vec<ExpiredLease> {
        self.engine.take_expired()
    }

    /// From now on this engine decides.
    pub fn begin_epoch(&mut self, now: Nanos, epoch: Epoch, engine: Engine) {
        self.end_epoch(now);
        let before = std::mem::replace(&mut self.engine, engine);
        self.done = self.done.and_then(before.stats());
        let epoch_before = self.engine_epoch.replace(epoch);
        if !before.is_idle() {
            self.past.push((epoch_before, before));
        }
        self.epoch = Some(epoch);
    }

    /// From now on nothing is decided here.
    pub fn end_epoch(&mut self, now: Nanos) {
        self.engine.handle(now, Input::Retire);
        self.epoch = None;
    }

    /// Takes note of what happened at `now`; see [`Engine::handle`].
    pub fn handle(&mut self, now: Nanos, input: Input<'_>) {
        if matches!(input, Input::HalfClosed(_) | Input::Closed(_) | Input::Parted(_)) {
            // A grant of a past epoch may be on its way to it.
            self.past.iter_mut().for_each(|(_, engine)| engine.handle(now, input));
        }
        self.engine.handle(now, input);
    }

    /// Says which keys the next requests are about; see [`Engine::expect`].
    pub fn expect<'k>(&mut self, keys: impl Iterator<Item = &'k [u8]>) {
        self.engine.expect(keys);
    }

    /// Takes note of the fate of a batch. A batch of the epoch that holds which
    /// was not applied ends that epoch: everything that was decided since stands
    /// on it. [`Decider::epoch`] is `None` then, and the node may take another one.
    pub fn settle(&mut self, now: Nanos, epoch: Epoch, seq: Seq, fate: Fate) {
        let input = match fate {
            Fate::Applied => Input::Committed(seq),
            Fate::Refused => Input::Refused(seq),
            Fate::Unknown => Input::Unknown(seq),
        };
        if self.engine_epoch != Some(epoch) {
            let past = self.past.iter_mut().find(|(past, _)| *past == Some(epoch));
            return past.into_iter().for_each(|(_, engine)| engine.handle(now, input));
        }
        if fate != Fate::Applied {
            self.end_epoch(now);
        }
        self.engine.handle(now, input);
    }

    /// Ends the turn and returns what must be proposed.
    pub fn seal(&mut self) -> Option<(Epoch, Batch)> {
        let epoch = self.epoch?;
        Some((epoch, self.engine.seal()?))
    }

    /// Takes the buffers of a batch back for reuse.
    pub fn recycle(&mut self, batch: Batch) {
        self.engine.recycle(batch);
    }

    /// Gives out every answer that may go now, those of past epochs first.
    ///
    /// As long as the fate of a batch of a past epoch is open, its answers are the
    /// earlier ones: what was decided since for the same connection and key waits.
    pub fn drain(&mut self, mut out: impl FnMut(ConnId, Answer<'_>)) {
        let Self { past, engine, .. } = self;
        for index in 0..past.len() {
            let (earlier, rest) = past.split_at_mut(index);
            if let Some((_, engine)) = rest.first_mut() {
                engine.drain_unless(|connection, key| owe(earlier, connection, key), &mut out);
            }
        }
        past.retain(|(_, engine)| !engine.is_idle());
        engine.drain_unless(|connection, key| owe(past, connection, key), out);
    }

    /// Whether an answer to this connection was decided and has not gone.
    #[must_use]
    pub fn owes_any(&self, connection: ConnId) -> bool {
        self.engine.owes_any(connection) || self.past.iter().any(|(_, engine)| engine.owes_any(connection))
    }

    /// Batches whose fate is still to come.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.engine.pending() + self.past.iter().map(|(_, engine)| engine.pending()).sum::<usize>()
    }

    /// When [`Input::Tick`] has something to do; `None`: not before another input.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Nanos> {
        self.engine.next_deadline()
    }

    /// Whether [`Input::WritePlaces`] is wanted; see [`Engine::wants_places_written`].
    #[must_use]
    pub fn wants_places_written(&self) -> bool {
        self.epoch.is_some() && self.engine.wants_places_written()
    }

    /// Whether it is wanted at once; see [`Engine::is_behind_with_places`].
    #[must_use]
    pub fn is_behind_with_places(&self) -> bool {
        self.epoch.is_some() && self.engine.is_behind_with_places()
    }

    /// The next token to be given out; see [`Engine::next_token`].
    #[must_use]
    pub fn next_token(&self) -> u64 {
        self.engine.next_token()
    }

    /// What this node has done in all its epochs, and what it holds now.
    #[must_use]
    pub fn stats(&self) -> Stats {
        self.done.and_then(self.engine.stats())
    }

    /// Walks the whole state, for tests: nothing calls it in production.
    ///
    /// # Errors
    /// The first invariant that does not hold, in words.
    pub fn check(&self) -> Result<(), &'static str> {
        let epoch_fits = self.epoch.is_none() || self.epoch == self.engine_epoch;
        ensure(epoch_fits, "the epoch is that of the engine")?;
        ensure(self.epoch.is_some() || self.engine.is_retired(), "without an epoch nothing is decided")?;
        ensure(
            self.past.iter().all(|(_, engine)| engine.is_retired()),
            "an engine of the past decides nothing",
        )?;
        self.past.iter().map(|(_, engine)| engine).chain([&self.engine]).try_for_each(Engine::check)
    }
}

/// Whether one of them owes an answer to this connection about this key.
fn owe(engines: &[(Option<Epoch>, Engine)], connection: ConnId, key: &[u8]) -> bool {
    engines.iter().any(|(_, engine)| engine.owes(connection, key))
}

// Older names, for programs that use them.
#[doc(hidden)]
impl Decider {
    pub const fn office(&self) -> Option<Epoch> {
        self.epoch()
    }

    pub fn take_office(&mut self, now: Nanos, epoch: Epoch, engine: Engine) {
        self.begin_epoch(now, epoch, engine);
    }

    pub fn leave_office(&mut self, now: Nanos) {
        self.end_epoch(now);
    }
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
                    | Answer::Renewed { .. }
                    | Answer::Place { .. }
                    | Answer::Verified { .. }
                    | Answer::VerifiedBusy { .. }
                    | Answer::Claimed { .. }
                    | Answer::Elsewhere { .. }
                    | Answer::Unknown { .. }
                    | Answer::CloseOverloaded => "else",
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
    fn who_stands_by_decides_nothing() {
        let mut decider = Decider::new(Config::default());
        acquire(&mut decider, 1, b"k");
        let release = Request::Release { token: 1, key: b"k" };
        decider.handle(0, Input::Request(ConnId(2), release));
        assert!(decider.seal().is_none());
        assert_eq!(answers(&mut decider), [(1, "busy"), (2, "not leader")]);
    }

    #[test]
    fn a_batch_of_a_past_epoch_still_finds_its_engine() {
        let mut decider = leading();
        acquire(&mut decider, 1, b"k");
        acquire(&mut decider, 2, b"k");
        let (epoch, batch) = decider.seal().unwrap();
        decider.end_epoch(0);
        assert_eq!(answers(&mut decider), [(2, "busy")], "who was never proposed is told at once");
        decider.begin_epoch(0, SECOND, Engine::new(Config::default()));
        acquire(&mut decider, 3, b"other");
        let (_, second) = decider.seal().unwrap();
        decider.settle(0, epoch, batch.seq(), Fate::Applied);
        assert_eq!(answers(&mut decider), [(1, "granted")]);
        decider.settle(0, SECOND, second.seq(), Fate::Applied);
        assert_eq!(answers(&mut decider), [(3, "granted")]);
        assert!(decider.past.is_empty());
        assert_eq!(decider.epoch(), Some(SECOND));
        assert_eq!(decider.stats().granted, 2, "of both epochs");
    }

    #[test]
    fn a_batch_that_was_not_applied_ends_the_epoch() {
        for (fate, told) in [(Fate::Refused, "busy"), (Fate::Unknown, "close")] {
            let mut decider = leading();
            acquire(&mut decider, 1, b"k");
            let (epoch, first) = decider.seal().unwrap();
            acquire(&mut decider, 2, b"l");
            let (_, second) = decider.seal().unwrap();
            acquire(&mut decider, 3, b"k");
            decider.settle(0, epoch, first.seq(), fate);
            assert_eq!(decider.epoch(), None);
            let mut now = answers(&mut decider);
            now.sort_unstable();
            assert_eq!(now, [(1, told), (3, "busy")]);
            acquire(&mut decider, 4, b"m");
            assert!(decider.seal().is_none());
            decider.settle(0, epoch, second.seq(), Fate::Refused);
            assert_eq!(answers(&mut decider), [(2, "busy"), (4, "busy")]);
        }
    }

    #[test]
    fn what_was_said_standing_by_is_heard_when_it_leads() {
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

    /// A decider in its second epoch, and the batches of both: that of the first has
    /// granted `k` to connection 1, and its fate is open.
    fn with_a_fate_open(decide: impl FnOnce(&mut Decider)) -> (Decider, Batch, Batch) {
        let mut decider = leading();
        acquire(&mut decider, 1, b"k");
        let (_, first) = decider.seal().unwrap();
        decider.begin_epoch(0, SECOND, Engine::new(Config::default()));
        decide(&mut decider);
        let (_, second) = decider.seal().unwrap();
        decider.settle(0, SECOND, second.seq(), Fate::Applied);
        (decider, first, second)
    }

    #[test]
    fn nothing_overtakes_an_earlier_epoch_on_its_connection_about_its_key() {
        for (fate, told) in [(Fate::Applied, "granted"), (Fate::Refused, "busy"), (Fate::Unknown, "close")] {
            let (mut decider, first, _) = with_a_fate_open(|decider| {
                not_held(decider, 1, b"other");
                not_held(decider, 1, b"k");
                not_held(decider, 2, b"k");
            });
            assert_eq!(answers(&mut decider), [(1, "not held"), (2, "not held")], "of other keys, to others");
            // At once, were it not for the one before.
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
            decider.settle(0, FIRST, first.seq(), fate);
            assert_eq!(answers(&mut decider), [(1, told), (1, "not held"), (1, "timed out")]);
            assert!(decider.past.is_empty());
        }
    }

    #[test]
    fn what_waits_for_an_earlier_epoch_waits_in_its_own_too() {
        let (mut decider, first, _) = with_a_fate_open(|decider| not_held(decider, 1, b"k"));
        assert_eq!(answers(&mut decider), []);
        decider.begin_epoch(0, Epoch { term: 4, run: 1 }, Engine::new(Config::default()));
        not_held(&mut decider, 1, b"k");
        let (epoch, third) = decider.seal().unwrap();
        decider.settle(0, epoch, third.seq(), Fate::Applied);
        assert_eq!(answers(&mut decider), []);
        decider.settle(0, FIRST, first.seq(), Fate::Refused);
        assert_eq!(answers(&mut decider), [(1, "busy"), (1, "not held"), (1, "not held")]);
        assert!(decider.past.is_empty());
    }

    /// It was never told, so nobody holds it.
    #[test]
    fn a_grant_that_waits_for_an_earlier_epoch_is_given_back_with_its_connection() {
        let (mut decider, first, _) = with_a_fate_open(|decider| acquire(decider, 1, b"k"));
        assert_eq!(answers(&mut decider), []);
        assert_eq!(decider.stats().held, 1);
        decider.handle(0, Input::Closed(ConnId(1)));
        assert_eq!(decider.stats().held, 0);
        decider.settle(0, FIRST, first.seq(), Fate::Refused);
        assert_eq!(answers(&mut decider), []);
        assert!(decider.past.is_empty());
    }
}
