//! Proposes batches to the Raft log and reports their outcomes.
//!
//! # Write access to the log
//! Only the leader of a Raft term writes to the log, and it changes locks only within a leadership epoch:
//! 1. A newly elected leader first writes an entry that starts an epoch ([`epoch`](super::epoch)).
//!    Once that entry is applied, so are all entries of earlier leaders. The driver then restores
//!    an engine from the applied state, and the engine starts to serve requests.
//! 2. Each batch carries its epoch. openraft appends it only while this node is the leader in that term.
//!
//! # Fencing of a deposed leader
//! 1. A quorum has moved to a later term and rejects entries of an earlier one. The deposed
//!    leader's batches do not commit, so the responses that depend on them are never sent.
//! 2. Every node skips a batch that follows the start of another epoch in the log, or that follows
//!    a rejected batch ([`Replica`](ticketing_engine::Replica)).
//! 3. The epoch ends when the node learns that a batch was not applied or that another node is the
//!    leader. The engine then stops. Waiters reattach to the new leader, or receive `Busy` if their
//!    sessions lack extension 2. If the outcome of a batch is unknown, the connection
//!    is closed and the client reports `Indeterminate`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::errors::ClientWriteError;
use openraft::raft::ClientWriteResult;
use ticketing_engine::{BatchOutcome, Epoch, Seq};
use tokio::sync::mpsc::error::SendError;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};

use crate::node::{BatchRetry, Cluster, Inner, Running, lock};
use crate::types::lease_age::ProposedAt;
use crate::types::raft::{Applied, Command, Types};
use crate::types::report::Report;

/// Delay between attempts while the leader has no recent contact with a quorum.
const RETRY: Duration = Duration::from_millis(20);

/// Timeout for the node's internal commands.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A batch that is being proposed.
pub(crate) struct Proposal {
    pub(crate) inner: Arc<Inner>,
    pub(crate) epoch: Epoch,
    pub(crate) seq: Seq,
    pub(crate) record: Bytes,
    pub(crate) on_outcome: Box<dyn FnOnce(BatchOutcome) + Send + Sync>,
}

impl Cluster {
    /// Proposes a batch. `on_outcome` is called exactly once. The batches of an epoch are numbered
    /// consecutively from 1 and applied in that order. While the epoch lasts, a batch waits
    /// indefinitely for a quorum, so the caller must apply its own timeout.
    pub async fn propose(
        &self,
        epoch: Epoch,
        seq: Seq,
        record: Bytes,
        on_outcome: impl FnOnce(BatchOutcome) + Send + Sync + 'static,
    ) {
        let proposal =
            Proposal { inner: Arc::clone(&self.0), epoch, seq, record, on_outcome: Box::new(on_outcome) };
        proposal.send().await;
    }
}

impl Proposal {
    pub(crate) async fn send(self) {
        let Some(running) = self.inner.running() else { return (self.on_outcome)(BatchOutcome::Unknown) };
        let Epoch { term, run } = self.epoch;
        let proposed_at = ProposedAt::at((self.inner.config.clock)());
        let command = Command::Batch { term, run, seq: self.seq, record: self.record.clone(), proposed_at };
        let report = if fault!(AcknowledgesBeforeCommit) {
            (self.on_outcome)(BatchOutcome::Applied);
            Report::to(drop)
        } else {
            Report::to(move |result| self.settle(result))
        };
        // If openraft has stopped, it drops the report, which yields an unknown outcome.
        let _ = running.raft.write(command).with_leader(term).responder(report).await;
    }

    fn settle(self, result: Option<ClientWriteResult<Types>>) {
        let outcome_of = outcome_of(result);
        if outcome_of == BatchOutcome::Refused && self.may_still_be_next() {
            // Contact with the quorum may be restored, so retry instead of failing the requests.
            self.retry();
        } else {
            (self.on_outcome)(outcome_of);
        }
    }

    /// A batch that overtakes an earlier one is skipped, which wastes a commit. So the rejected batches share one timer,
    /// and are proposed again in order.
    fn retry(self) {
        let inner = Arc::clone(&self.inner);
        let mut retries = lock(&inner.retries);
        let retry: BatchRetry = (self.seq, Box::pin(self.send()));
        let joined = match &*retries {
            Some(sender) => sender.send(retry),
            None => Err(SendError(retry)),
        };
        let Err(SendError(first)) = joined else { return };
        let (sender, mut others) = mpsc::unbounded_channel();
        *retries = Some(sender);
        tokio::spawn(async move {
            sleep(RETRY).await;
            others.close();
            let mut due = vec![first];
            while let Some(retry) = others.recv().await {
                due.push(retry);
            }
            due.sort_by_key(|&(seq, _)| seq);
            for (_, attempt) in due {
                attempt.await;
            }
        });
    }

    /// Whether the epoch is still current and has not applied this batch. The batch was then
    /// rejected because the leader had no recent contact with a quorum, or skipped because an
    /// earlier batch was rejected.
    fn may_still_be_next(&self) -> bool {
        let holds = self.inner.state.borrow().epoch == Some(self.epoch);
        let Some(running) = self.inner.running().filter(|_| holds) else { return false };
        let progress = running.state_machine.latest().replica.progress();
        progress.epoch == Some(self.epoch) && progress.batches < self.seq
    }
}

/// Maps a write result to an outcome. The outcome is definite only where openraft guarantees it.
pub(crate) fn outcome_of(result: Option<ClientWriteResult<Types>>) -> BatchOutcome {
    match result {
        Some(Ok(done)) => match done.response() {
            Applied::Done => BatchOutcome::Applied,
            Applied::Skipped => BatchOutcome::Refused,
        },
        // openraft documents that the entry was never appended.
        Some(Err(ClientWriteError::ForwardToLeader(_))) => BatchOutcome::Refused,
        Some(Err(
            ClientWriteError::LogEntryDiscarded(_)
            | ClientWriteError::ChangeMembershipError(_)
            | ClientWriteError::PreconditionFailed(_),
        ))
        | None => BatchOutcome::Unknown,
    }
}

impl Running {
    /// Writes a command as the leader of `term`. Returns whether it was applied.
    pub(crate) async fn write(&self, term: u64, command: Command) -> bool {
        let (on_outcome, outcome) = oneshot::channel();
        let report = Report::to(move |result| {
            let _ = on_outcome.send(outcome_of(result));
        });
        let write = self.raft.write(command).with_leader(term);
        if write.responder(report).await.is_err() {
            return false;
        }
        matches!(timeout(TIMEOUT, outcome).await, Ok(Ok(BatchOutcome::Applied)))
    }
}
