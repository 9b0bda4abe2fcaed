//! Passes committed hold events and leadership changes to the history.

use ticketing_engine::{BatchOutcome, Decider, Epoch, HoldEvents, Nanos, Replica};

use crate::driver::late_commits::Settlement;
use crate::history::History;
use crate::history::coverage::{Period, Position};

/// The driver's end of the history. The default records nothing.
#[derive(Debug, Default)]
pub(crate) struct Recorder {
    history: History,
    epoch: Option<Epoch>,
    /// A time at which this node was still the leader. A deposed leader finds out late, so its gap
    /// starts at its last committed event.
    confirmed_at: Nanos,
    /// Where in the log the previous epoch ended, and where the next one starts.
    origin: (Option<Position>, Option<Position>),
    /// The last epoch with a batch that may have committed without being recorded.
    incomplete: Option<Epoch>,
    /// A committed batch whose events the next collection takes.
    committed: Option<Settlement>,
    events: HoldEvents,
}

impl Recorder {
    pub(crate) fn new(history: History) -> Self {
        Self { history, ..Self::default() }
    }

    pub(crate) fn start(&mut self, now: Nanos, decider: &mut Decider) {
        decider.set_recording(self.history.recording());
        self.collect(now, decider);
    }

    /// Notes the state from which the next epoch starts.
    pub(super) fn restored(&mut self, replica: &Replica) {
        self.origin = (Position::of(replica.previous()), Position::of(replica.progress()));
    }

    /// Notes the outcome of a batch. `is_deferred`: the engine has not been notified of it yet.
    pub(super) fn settled(&mut self, settlement: Settlement, is_deferred: bool) {
        if settlement.outcome != BatchOutcome::Applied {
            self.incomplete = self.incomplete.max(Some(settlement.epoch));
        } else if !is_deferred && self.incomplete != Some(settlement.epoch) {
            self.committed = Some(settlement);
        }
    }

    /// Must precede the responses, so that a client finds its acknowledged release in the history.
    pub(crate) fn collect(&mut self, now: Nanos, decider: &mut Decider) {
        decider.take_hold_events(&mut self.events);
        if let Some(last) = self.events.records().last() {
            self.confirmed_at = self.confirmed_at.max(last.at);
            self.history.record(&self.events);
            self.events.clear();
        }
        if let Some(Settlement { epoch, seq, latency, .. }) = self.committed.take() {
            let proposed_at = now.saturating_sub(latency.as_nanos().try_into().unwrap_or(now));
            self.history.with_ring(|ring, _| ring.confirm(epoch, seq, proposed_at));
        }
        if self.epoch != decider.epoch() {
            self.change_epoch(now, decider.epoch());
        }
    }

    fn change_epoch(&mut self, now: Nanos, epoch: Option<Epoch>) {
        let event_log = self.history.event_log.as_deref();
        if std::mem::replace(&mut self.epoch, epoch).is_some() {
            self.history.with_ring(|ring, _| ring.end());
            event_log.inspect(|queue| queue.set_leading(self.confirmed_at, false));
        }
        if epoch.is_some() {
            let (follows, reached) = std::mem::take(&mut self.origin);
            self.confirmed_at = now;
            self.history.with_ring(|ring, _| ring.begin(Period { from: now, to: now, follows, reached }));
            event_log.inspect(|queue| queue.set_leading(now, true));
        }
        self.history.wake_archiver();
    }
}
