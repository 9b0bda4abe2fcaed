//! How the driver commits a batch: at once in memory, or through the log.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::fmt::Debug;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
#[cfg(feature = "full")]
use ticketing_cluster::Cluster;
use ticketing_cluster::ClusterState;
use ticketing_engine::{Batch, Epoch, Fate, Replica, Seq, record};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::driver::timings::Timings;
use crate::handover::Backlog;

/// Batches that wait for a majority at a time. While they do, what arrives gathers
/// for the next one: fewer and larger batches are worth more than many in flight.
const IN_FLIGHT: usize = 2;

/// A batch of which nothing was heard for this long: nobody knows.
const FATE_TIMEOUT: Duration = Duration::from_secs(10);

/// A replicated log, as the driver uses it: that of a [`Cluster`], or a simulated one.
pub trait Log: Debug + Send + Sync + 'static {
    /// See [`Cluster::state`].
    fn state(&self) -> watch::Receiver<ClusterState>;

    /// See [`Cluster::replica`].
    fn replica(&self) -> Option<Replica>;

    /// See [`Cluster::propose`].
    fn propose(
        &self,
        epoch: Epoch,
        seq: Seq,
        record: Bytes,
        told: impl FnOnce(Fate) + Send + Sync + 'static,
    ) -> impl Future<Output = ()> + Send;

    /// See [`Cluster::abandon_epoch`].
    fn abandon_epoch(&self, epoch: Epoch);

    /// See [`Cluster::drained`].
    fn drained(&self) {}
}

#[cfg(feature = "full")]
impl Log for Cluster {
    fn state(&self) -> watch::Receiver<ClusterState> {
        self.state()
    }

    fn replica(&self) -> Option<Replica> {
        self.replica()
    }

    async fn propose(
        &self,
        epoch: Epoch,
        seq: Seq,
        record: Bytes,
        told: impl FnOnce(Fate) + Send + Sync + 'static,
    ) {
        self.propose(epoch, seq, record, told).await;
    }

    fn abandon_epoch(&self, epoch: Epoch) {
        self.abandon_epoch(epoch);
    }

    fn drained(&self) {
        self.drained();
    }
}

/// That of a server which never has one.
impl Log for Infallible {
    fn state(&self) -> watch::Receiver<ClusterState> {
        match *self {}
    }

    fn replica(&self) -> Option<Replica> {
        match *self {}
    }

    async fn propose(&self, _: Epoch, _: Seq, _: Bytes, _: impl FnOnce(Fate) + Send + Sync + 'static) {
        match *self {}
    }

    fn abandon_epoch(&self, _: Epoch) {
        match *self {}
    }
}

/// Through what batches are committed.
#[derive(Debug)]
pub(crate) enum Commit<L> {
    /// At once: nobody else has to agree, and nothing is kept.
    Memory,
    /// The log: that of a cluster, or of a server alone on its disk.
    Log(Proposals<L>),
}

/// What happens to a driver from that side.
#[derive(Debug)]
pub(crate) enum Event {
    /// What became of a batch.
    Settled(Epoch, Seq, Fate),
    /// This node, or its leader, has changed.
    State(Box<ClusterState>),
}

impl<L: Log> Commit<L> {
    /// The next event. Nothing is lost if it is dropped.
    pub(crate) async fn next(&mut self) -> Event {
        match self {
            Self::Memory => pending().await,
            Self::Log(proposals) => proposals.next().await,
        }
    }

    /// The next event, if there is one already.
    pub(crate) fn try_next(&mut self) -> Option<Event> {
        match self {
            Self::Memory => None,
            Self::Log(proposals) => proposals.try_next(),
        }
    }

    /// When [`Commit::try_next`] has something to say by itself.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        match self {
            Self::Memory => None,
            Self::Log(proposals) => proposals.in_flight.front().map(|(.., until)| *until),
        }
    }
}

/// Batches on their way through the log.
#[derive(Debug)]
pub(crate) struct Proposals<L> {
    pub(crate) log: L,
    state: watch::Receiver<ClusterState>,
    fate_sender: mpsc::UnboundedSender<(Epoch, Seq, Fate)>,
    /// Each batch in flight has one, so there are never many.
    fates: mpsc::UnboundedReceiver<(Epoch, Seq, Fate)>,
    in_flight: VecDeque<(Epoch, Seq, Instant)>,
}

impl<L: Log> Proposals<L> {
    pub(crate) fn new(log: L) -> Self {
        let mut state = log.state();
        state.mark_changed();
        let (fate_sender, fates) = mpsc::unbounded_channel();
        Self { log, state, fate_sender, fates, in_flight: VecDeque::new() }
    }

    /// Whether another batch may be proposed.
    pub(crate) fn has_room(&self) -> bool {
        self.in_flight.len() < IN_FLIGHT
    }

    /// The batches in flight, plus one for what may have been decided since the window filled.
    pub(crate) fn backlog(&self) -> Option<Backlog> {
        let (&(_, oldest, _), &(_, newest, _)) = self.in_flight.front().zip(self.in_flight.back())?;
        Some(Backlog { oldest, newest: newest + Seq::from(!self.has_room()) })
    }

    pub(crate) async fn propose(&mut self, epoch: Epoch, batch: &Batch, timings: &Arc<Timings>) {
        let mut record = Vec::new();
        record::encode(batch.effects(), &mut record);
        // The log keeps it for long, and in no more than it takes.
        let record = Bytes::from(record.into_boxed_slice());
        let (seq, fate_sender) = (batch.seq(), self.fate_sender.clone());
        let (start, timings) = (Instant::now(), Arc::clone(timings));
        self.in_flight.push_back((epoch, seq, start + FATE_TIMEOUT));
        let settled = move |fate| {
            if fate == Fate::Applied {
                timings.commit.observe(start.elapsed());
            }
            // Without a driver the server itself is ending.
            let _ = fate_sender.send((epoch, seq, fate));
        };
        self.log.propose(epoch, seq, record, settled).await;
    }

    async fn next(&mut self) -> Event {
        loop {
            tokio::select! {
                biased;
                changed = self.state.changed() => match changed {
                    Ok(()) => return self.state(),
                    // The process is ending.
                    Err(_) => return pending().await,
                },
                Some((epoch, seq, fate)) = self.fates.recv() => {
                    if let Some(event) = self.settled(epoch, seq, fate) {
                        return event;
                    }
                }
            }
        }
    }

    fn try_next(&mut self) -> Option<Event> {
        if self.state.has_changed().unwrap_or(false) {
            return Some(self.state());
        }
        while let Ok((epoch, seq, fate)) = self.fates.try_recv() {
            if let Some(event) = self.settled(epoch, seq, fate) {
                return Some(event);
            }
        }
        let (epoch, seq, _) = self.in_flight.pop_front_if(|(.., until)| *until <= Instant::now())?;
        Some(Event::Settled(epoch, seq, Fate::Unknown))
    }

    fn state(&mut self) -> Event {
        Event::State(Box::new(self.state.borrow_and_update().clone()))
    }

    /// `None`: it was given up before.
    fn settled(&mut self, epoch: Epoch, seq: Seq, fate: Fate) -> Option<Event> {
        let position =
            self.in_flight.iter().position(|(in_flight, number, _)| (*in_flight, *number) == (epoch, seq))?;
        self.in_flight.remove(position);
        Some(Event::Settled(epoch, seq, fate))
    }
}
