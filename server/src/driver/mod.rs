//! The single task that owns the engine.
//!
//! Each loop iteration reads the clock once, feeds all pending requests to the engine, proposes the
//! decisions as one batch, and sends the responses that have committed. It wakes each connection
//! once.

pub(crate) mod commit;
mod grants;
mod holders;
pub(crate) mod interceptor;
mod late_commits;
mod leadership;
pub(crate) mod recorder;
mod ticks;
mod timer;
pub(crate) mod timings;

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Waker;
use std::time::Duration;

use ticketing_cluster::{ClusterState, ENGINE_INTERVAL, Stage};
use ticketing_engine::{
    Answer, BatchOutcome, BusyCount, ConnId, Decider, Engine, Epoch, ExpiredLease, Input, Nanos, Request,
    Stats,
};
use ticketing_peer::ClusterId;
use ticketing_protocol::handshake::Domain;
use tokio::sync::{mpsc, watch};
use tokio::task::yield_now;
use tokio::time::Instant;

use crate::busy::BusyResponses;
use crate::client::addresses::ClientAddresses;
use crate::client::mailbox::{Inspect, Mailbox, Message, ResponseWriter, UndeliveredGrant};
use crate::client::responses::rejection_as_busy;
use crate::clock::Clock;
use crate::driver::commit::{Commit, Event, Log};
use crate::driver::grants::Grants;
use crate::driver::holders::HolderReports;
use crate::driver::interceptor::Interceptor;
use crate::driver::leadership::Leadership;
use crate::driver::recorder::Recorder;
use crate::driver::ticks::TickPacer;
use crate::driver::timer::LazyTimer;
use crate::driver::timings::{Timings, TimingsSnapshot};
use crate::handover::{Backlog, Handover};
use crate::status::{Leader, Status};

/// An iteration ends after this many requests, so that early responses do not wait for late requests.
const REQUESTS_PER_ITERATION: usize = 4096;

/// The maximum number of messages taken from the channel at a time.
const MESSAGES_PER_ITERATION: usize = 256;

/// The runtime's timers stop during suspend but leases do not, so the driver never sleeps longer.
const MAX_SLEEP: Duration = Duration::from_secs(1);

/// The interval for replicating queue entries. Each entry is written within two intervals.
const QUEUE_WRITE_INTERVAL: Nanos = 50_000_000;

/// The polling interval while a leadership transfer waits for clients to stop sending.
const HANDOVER_POLL: Duration = Duration::from_millis(1);

/// The driver's latest statistics.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Report {
    pub(crate) engine: Stats,
    /// Whether this server grants locks.
    pub(crate) is_leader: bool,
    /// Batches that have no outcome yet.
    pub(crate) batches_in_flight: u64,
    pub(crate) turns: u64,
    /// The committed expirations that qualify for the log.
    pub(crate) loggable_expirations: u64,
    pub(crate) next_token: u64,
    /// Leader statistics, in a cluster.
    pub(crate) leadership: Leadership,
    /// Cumulative latency histograms.
    pub(crate) timings: TimingsSnapshot,
}

/// A shared handle to the driver's [`Report`].
#[derive(Clone, Debug, Default)]
pub(crate) struct Published {
    /// Excludes the histograms, which are read directly from `timings`.
    report: Arc<Mutex<Report>>,
    timings: Arc<Timings>,
    busy: Arc<BusyResponses>,
}

impl Published {
    /// The driver adds its `Busy` responses to `busy`.
    pub(crate) fn new(busy: Arc<BusyResponses>) -> Self {
        Self { busy, ..Self::default() }
    }

    pub(crate) fn read(&self) -> Report {
        let report = *self.report.lock().unwrap_or_else(PoisonError::into_inner);
        Report { timings: self.timings.snapshot(), ..report }
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut Report)) {
        change(&mut self.report.lock().unwrap_or_else(PoisonError::into_inner));
    }
}

/// The driver task's state.
#[derive(Debug)]
pub(crate) struct Driver<L, I> {
    pub(crate) decider: Decider,
    /// The configuration for each new engine.
    pub(crate) engine: ticketing_engine::Config,
    pub(crate) commit: Commit<L>,
    pub(crate) clock: Clock,
    pub(crate) inbox: mpsc::Receiver<Message>,
    pub(crate) published: Published,
    /// The status announced to clients.
    pub(crate) status: watch::Sender<Status>,
    /// This node's last leadership epoch, with its cluster ID.
    pub(crate) last_epoch: Option<(ClusterId, Epoch)>,
    pub(crate) places: QueueWriter,
    pub(crate) handover: Handover,
    /// Expired leases for logging. Entries are dropped when the logger falls behind.
    pub(crate) expired: mpsc::Sender<ExpiredLease>,
    pub(crate) recorder: Recorder,
    pub(crate) addresses: Arc<ClientAddresses>,
    pub(crate) interceptor: I,
}

/// Schedules the replication of queue entries.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct QueueWriter {
    /// Leadership is about to move, so all entries must be written immediately.
    at_once: bool,
    next: Nanos,
}

/// State carried between iterations, and reusable buffers.
#[derive(Debug, Default)]
struct Work {
    /// Open connections that have sent a request.
    mailboxes: HashMap<ConnId, Arc<Mailbox>>,
    /// Messages that were received but not processed yet.
    messages: VecDeque<Message>,
    taken: Vec<Message>,
    /// Grants that were decided after their connection closed, each with the connection ID if its
    /// queue positions outlive it.
    undelivered: Vec<(Option<ConnId>, UndeliveredGrant)>,
    /// Connections that close once they have received their decided responses.
    half_closed: Vec<Arc<Mailbox>>,
    /// Connections that had requests in this iteration.
    served: Vec<Arc<Mailbox>>,
    wakers: Vec<Waker>,
    grants: Grants,
    ticks: TickPacer,
    timer: LazyTimer,
    turns: u64,
    loggable_expirations: u64,
}

impl Work {
    /// Removes a closed connection.
    fn forget(&mut self, id: ConnId) {
        self.half_closed.retain(|mailbox| mailbox.id != id);
        self.mailboxes.remove(&id);
    }
}

impl<L: Log, I: Interceptor> Driver<L, I> {
    /// Runs until all senders are dropped.
    pub(crate) async fn run(mut self) {
        let mut work = Work::default();
        self.recorder.start(self.clock.now(), &mut self.decider);
        loop {
            self.publish(&work);
            if let Commit::Log(proposals) = &self.commit {
                proposals.log.engine_ran();
            }
            if !self.wait(&mut work).await {
                return;
            }
            self.iterate(&mut work).await;
        }
    }

    /// Waits for work. Returns `false` if the inbox has closed.
    async fn wait(&mut self, work: &mut Work) -> bool {
        let idle = work.messages.is_empty() && work.undelivered.is_empty();
        let until_due = match work.ticks.deadline(&self.decider, self.waits_for_log()) {
            _ if !idle => Duration::ZERO,
            Some(deadline) => Duration::from_nanos(deadline.saturating_sub(self.clock.now())).min(MAX_SLEEP),
            None => Duration::MAX,
        };
        let until_due = if self.may_write_places() {
            until_due.min(Duration::from_nanos(self.places.next.saturating_sub(self.clock.now())))
        } else {
            until_due
        };
        let until_due = match self.commit.deadline() {
            Some(deadline) => until_due.min(deadline.saturating_duration_since(Instant::now())),
            None => until_due,
        };
        let until_due = match self.commit {
            Commit::Log(_) => until_due.min(ENGINE_INTERVAL),
            Commit::Memory => until_due,
        };
        let until_due = if self.handover.awaits_clients() { until_due.min(HANDOVER_POLL) } else { until_due };
        if until_due.is_zero() {
            // Let sessions write between iterations. Their new messages queue behind the pending ones.
            yield_now().await;
            while work.messages.len() < MESSAGES_PER_ITERATION
                && let Ok(message) = self.inbox.try_recv()
            {
                work.messages.push_back(message);
            }
            return true;
        }
        tokio::select! {
            biased;
            taken = self.inbox.recv_many(&mut work.taken, MESSAGES_PER_ITERATION) => {
                work.messages.extend(work.taken.drain(..));
                taken > 0
            }
            event = self.commit.next() => {
                self.handle_event(event);
                true
            }
            () = work.timer.sleep(until_due) => true,
        }
    }

    fn handle_event(&mut self, event: Event) {
        let mut now = self.clock.now();
        match event {
            Event::Settled(settlement) => {
                let Commit::Log(proposals) = &mut self.commit else { return };
                proposals.late.settle(&mut self.decider, now, settlement);
                self.recorder.settled(settlement, proposals.late.is_renewing());
                if settlement.outcome != BatchOutcome::Applied {
                    proposals.log.abandon_epoch(settlement.epoch);
                }
            }
            Event::Round(epoch, is_confirmed) => self.decider.finish_round(epoch, is_confirmed),
            Event::State(state) => {
                self.change_epoch(now, &state);
                // A restore can take seconds.
                now = self.clock.now();
                self.places.at_once = state.gives_way;
                self.publish_status(&state);
                self.handover.set_active(state.gives_way);
                let leader = state.leader.as_ref().map(|leader| leader.node);
                self.published.update(|report| report.leadership.observe(now, leader));
            }
        }
        self.recorder.collect(now, &mut self.decider);
        if let Commit::Log(proposals) = &mut self.commit {
            let is_served =
                self.decider.epoch().is_some() || matches!(self.status.borrow().leader, Leader::Remote(_));
            proposals.late.observe(is_served, || Some(proposals.log.replica()?.table().last_token()));
        }
    }

    /// Starts or ends a leadership epoch.
    fn change_epoch(&mut self, now: Nanos, state: &ClusterState) {
        let Commit::Log(proposals) = &mut self.commit else { return };
        if self.decider.epoch() == state.epoch {
            return;
        }
        // An abandoned epoch stays in the state until another replaces it, and must not restart.
        // Terms restart in a new cluster.
        let is_next = |epoch: &(ClusterId, Epoch)| {
            self.last_epoch.is_none_or(|last| last.0 != epoch.0 || last.1 < epoch.1)
        };
        let next = state.identity.zip(state.epoch).filter(is_next);
        proposals.late.end_epoch(&mut self.decider, now);
        if let Some(((identity, epoch), replica)) = next.zip(proposals.log.replica()) {
            self.last_epoch = Some((identity, epoch));
            self.addresses.start_leading(now);
            let next_token = replica.progress().first_token.max(self.engine.next_token);
            let config = ticketing_engine::Config { next_token, ..self.engine };
            let report = || proposals.log.restore_advanced();
            let mut engine =
                Engine::restore_with_progress(&|| self.clock.now(), config, replica.table(), &report);
            if !proposals.log.is_standalone() {
                engine.require_rounds();
            }
            let now = self.clock.now();
            // Each of these can scan the table once more.
            proposals.late.prolong(&mut engine, now, replica.table());
            report();
            self.decider.begin_epoch(now, epoch, engine);
            report();
            self.recorder.restored(&replica);
        }
    }

    /// Publishes this server's status to the sessions.
    fn publish_status(&self, state: &ClusterState) {
        let is_active = state.stage == Stage::Member && !state.in_grace;
        let domain = state.identity.filter(|_| is_active).map(|identity| Domain(identity.0));
        let leader = match &state.leader {
            _ if self.decider.epoch().is_some() => match &state.successor {
                Some(successor) => Leader::Leaving(successor.client.as_str().into()),
                // Behind a load balancer, a client looks for a successor only if its server names no leader.
                None if state.isolated_term == self.decider.epoch().map(|epoch| epoch.term) => {
                    Leader::Unknown
                }
                None => Leader::Local,
            },
            Some(leader) if state.node != Some(leader.node) => Leader::Remote(leader.client.as_str().into()),
            // This node is the leader, but its epoch has not started yet.
            Some(_) | None => Leader::Unknown,
        };
        let status = Status { domain, node: state.node.filter(|_| is_active), leader };
        self.status.send_if_modified(|current| {
            let changes = *current != status;
            *current = status;
            changes
        });
    }

    /// One iteration: decides all pending requests, commits them as a batch, and responds.
    async fn iterate(&mut self, work: &mut Work) {
        while let Some(event) = self.commit.try_next() {
            self.handle_event(event);
        }
        let now = self.clock.now();
        self.decide(now, work);
        self.commit_decisions(now, work).await;
        self.recorder.collect(now, &mut self.decider);
        self.send_responses(now, work);
        let rounds = self.decider.leading().and_then(Engine::pending_rounds);
        let rounds = rounds.map(|rounds| Backlog { oldest: *rounds.start(), newest: *rounds.end() });
        if let Commit::Log(proposals) = &self.commit
            && !proposals.late.is_renewing()
            && self.handover.advance(proposals.backlog(), rounds)
        {
            proposals.log.drained();
        }
        for lease in self.decider.take_expired() {
            // The count includes the leases that are dropped here.
            let _ = self.expired.try_send(lease);
        }
        work.loggable_expirations += self.decider.take_expired_count();
        while let Some(BusyCount { reason, count, key }) = self.decider.pop_busy() {
            self.published.busy.record(now, reason, count, &key);
        }
        let waits = self.waits_for_log();
        self.interceptor.turn(&self.decider, waits);
        work.turns += 1;
    }

    fn handle(&mut self, now: Nanos, input: Input<'_>) {
        if self.interceptor.input(&self.decider, input) {
            self.decider.handle(now, input);
        }
    }

    fn decide(&mut self, now: Nanos, work: &mut Work) {
        for (keeper, grant) in work.undelivered.drain(..) {
            self.handle(now, grant.input(keeper));
        }

        let mut requests_taken = 0;
        while requests_taken < REQUESTS_PER_ITERATION
            && let Some(message) = work.messages.pop_front()
        {
            match message {
                Message::Requests(mailbox, requests) => {
                    requests_taken += requests.len();
                    self.decider.expect(requests.keys());
                    for request in requests.iter(mailbox.keeper().is_some()) {
                        let token = self.decider.next_token();
                        self.handle(now, Input::Request(mailbox.id, request));
                        if let Request::Acquire { received, .. }
                        | Request::AcquireWithLimit { received, .. }
                        | Request::ChainedAcquire { received, .. } = request
                            && self.decider.next_token() != token
                        {
                            work.grants.found_free(token, received);
                        }
                    }
                    work.mailboxes.entry(mailbox.id).or_insert_with(|| Arc::clone(&mailbox));
                    work.served.push(mailbox);
                }
                Message::HalfClosed(mailbox) => {
                    if mailbox.keeper().is_none() {
                        self.handle(now, Input::HalfClosed(mailbox.id));
                    }
                    work.half_closed.push(mailbox);
                }
                Message::Closed(id) => {
                    work.forget(id);
                    self.handle(now, Input::Closed(id));
                }
                Message::Undelivered(grants) => {
                    grants.iter().for_each(|grant| self.handle(now, grant.input(None)));
                }
                Message::Unclaimed(id, grants) => {
                    grants.iter().for_each(|grant| self.handle(now, grant.input(Some(id))));
                }
                Message::Detached(id, grants) => {
                    work.forget(id);
                    grants.iter().for_each(|grant| self.handle(now, grant.input(Some(id))));
                    self.handle(now, Input::Detached(id));
                }
                Message::Quotas(quotas) => self.decider.set_quotas(quotas),
                Message::Drain => {
                    // Clients can reattach only to replicated queue entries.
                    self.places.at_once = true;
                    self.write_places(now);
                    self.handle(now, Input::Drain);
                }
                Message::Inspect(Inspect(inspect)) => inspect(now, self.decider.leading()),
            }
        }

        if work.ticks.deadline(&self.decider, self.waits_for_log()).is_some_and(|deadline| deadline <= now) {
            self.handle(now, Input::Tick);
            work.ticks.ticked(&self.decider, now);
        }
        self.write_places(now);
    }

    /// Whether queue entries are or will be due for replication, and the log can accept them now.
    fn may_write_places(&self) -> bool {
        matches!(&self.commit, Commit::Log(proposals) if self.places.at_once || proposals.has_room())
            && self.decider.wants_places_written()
    }

    /// Whether the log accepts no batch until one in flight completes.
    fn waits_for_log(&self) -> bool {
        matches!(&self.commit, Commit::Log(proposals) if !proposals.has_room())
    }

    fn write_places(&mut self, now: Nanos) {
        if !self.may_write_places() {
            return;
        }
        if self.places.at_once {
            self.handle(now, Input::WriteAllPlaces);
            self.places.next = now.saturating_add(QUEUE_WRITE_INTERVAL);
            return;
        }
        // If the log accepts few batches per second, each one catches up on the missed intervals.
        let overdue = now.checked_sub(self.places.next).map(|late| 1 + late / QUEUE_WRITE_INTERVAL);
        for _ in 0..overdue.unwrap_or(0) {
            self.handle(now, Input::WritePlaces);
            if !self.decider.is_behind_with_places() {
                self.places.next = now.saturating_add(QUEUE_WRITE_INTERVAL);
                return;
            }
        }
    }

    async fn commit_decisions(&mut self, now: Nanos, work: &mut Work) {
        match &mut self.commit {
            // Decisions commit immediately. A commit can cause another decision: a grant to a
            // closed connection passes to the next waiter.
            Commit::Memory => {
                while let Some((epoch, batch)) = self.decider.seal() {
                    work.grants.decided(&batch);
                    self.decider.settle(now, epoch, batch.seq(), BatchOutcome::Applied);
                    self.decider.recycle(batch);
                }
            }
            Commit::Log(proposals) => {
                while proposals.has_room()
                    && let Some((epoch, batch)) = self.decider.seal()
                {
                    self.interceptor.batch(epoch, &batch);
                    work.grants.decided(&batch);
                    proposals.propose(epoch, &batch, &self.published.timings).await;
                    self.decider.recycle(batch);
                }
                if let Some(epoch) = self.decider.start_round() {
                    proposals.start_round(epoch);
                }
            }
        }
    }

    fn send_responses(&mut self, now: Nanos, work: &mut Work) {
        let Work { mailboxes, undelivered, half_closed, served, wakers, grants, .. } = work;
        let leader = self.status.borrow().leader.clone();
        let leader_hint = match &leader {
            _ if self.decider.epoch().is_some() => None,
            // This node has just lost leadership and does not know its successor.
            Leader::Local | Leader::Unknown => Some(""),
            Leader::Remote(address) | Leader::Leaving(address) => Some(&**address),
        };
        // Responses for one connection are usually consecutive, so its mailbox stays locked.
        let (mut open, mut keeper): (Option<(ConnId, ResponseWriter<'_>)>, _) = (None, None);
        let decided = self.clock.now();
        let Self { decider, interceptor, published, addresses, .. } = self;
        let mut holders = HolderReports::new(addresses, decided);
        decider.drain_with_contention(|id, answer, contended| {
            interceptor.answer(now, id, answer);
            grants.responded(decided, answer, &published.timings);
            if matches!(answer, Answer::Rejected { .. })
                && let Some(mailbox) = mailboxes.get(&id)
                && let Some((reason, key)) = rejection_as_busy(answer, mailbox.extensions())
            {
                published.busy.record(now, reason, 1, key);
            }
            if open.as_ref().is_none_or(|(open_id, _)| *open_id != id) {
                wakers.extend(open.take().and_then(|(_, answers)| answers.done()));
                let mailbox = mailboxes.get(&id);
                keeper = mailbox.and_then(|mailbox| mailbox.keeper());
                open = mailbox.map(|mailbox| (id, mailbox.writer(leader_hint)));
            }
            let Some((_, answers)) = &mut open else { return };
            if let (Some(contended), Answer::TimedOut { owner, .. } | Answer::Busy { owner, .. }) =
                (contended, answer)
            {
                answers.push_holder(|| holders.report(owner, contended));
            }
            if let Err(grant) = answers.push(answer) {
                undelivered.push((keeper, grant));
            }
        });
        wakers.extend(open.and_then(|(_, answers)| answers.done()));
        wakers.extend(served.drain(..).filter_map(|mailbox| mailbox.served()));
        let settled = half_closed.extract_if(.., |mailbox| !decider.has_pending_responses(mailbox.id));
        wakers.extend(settled.filter_map(|mailbox| mailbox.settled()));
        wakers.drain(..).for_each(Waker::wake);
    }

    fn publish(&self, work: &Work) {
        self.published.update(|report| {
            report.engine = self.decider.stats();
            report.is_leader = self.decider.epoch().is_some();
            report.batches_in_flight = self.decider.pending() as u64;
            report.turns = work.turns;
            report.loggable_expirations = work.loggable_expirations;
            report.next_token = self.decider.next_token();
        });
    }
}

#[cfg(test)]
mod tests;
