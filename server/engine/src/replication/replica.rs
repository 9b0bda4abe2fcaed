//! A node's replicated state: the current epoch and the lock table.

use crate::invariant::ensure;
use crate::replication::epoch::Epoch;
use crate::replication::record::{self, BadRecord};
use crate::replication::table::{Table, Violation};
use crate::types::{Nanos, Seq};

/// The replicated state of the locks. It is identical on all nodes that have applied the same log prefix.
///
/// A batch is applied only if it is the next in sequence of the current epoch. This skips a batch
/// that was proposed in one term and appended in another, and any batch that an engine decided on
/// top of a rejected one.
///
/// ```
/// use ticketing_engine::{Effect, Epoch, Replica, record};
///
/// let mut replica = Replica::new([1, 2]);
/// let epoch = Epoch { term: 3, run: 1 };
/// assert!(replica.begin(3, epoch, 100));
///
/// let mut bytes = Vec::new();
/// record::encode([Effect::Grant { key: b"k", owner: 7, token: 100, lease_secs: 10 }].into_iter(), &mut bytes);
/// assert!(replica.apply(0, 3, epoch, 1, &bytes)?, "the first batch of this epoch");
/// assert!(!replica.apply(0, 3, epoch, 1, &bytes)?, "not twice");
/// assert!(!replica.apply(0, 4, epoch, 2, &bytes)?, "not in another term");
/// assert_eq!(replica.table().held(), 1);
/// # Ok::<_, ticketing_engine::ApplyError>(())
/// ```
#[derive(Clone, Debug)]
pub struct Replica {
    table: Table,
    progress: Progress,
    previous: Progress,
}

/// The position of a replica: its epoch and the number of batches applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The epoch whose batches are applied, or `None` before the first leader.
    pub epoch: Option<Epoch>,
    /// The number of batches applied in that epoch.
    pub batches: Seq,
    /// The lower bound for tokens issued from now on.
    pub first_token: u64,
}

/// A log entry that cannot be applied. The node must stop, or it would diverge from the others.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// The record cannot be decoded.
    #[error("cannot decode log entry: {0}")]
    Record(#[from] BadRecord),
    /// An effect is inconsistent with the table.
    #[error("cannot apply log entry: {0}")]
    Violation(#[from] Violation),
}

impl Replica {
    /// Creates an empty replica. The seed does not affect any outcome. A random value prevents hash
    /// flooding by clients.
    #[must_use]
    pub fn new(hash_seed: [u64; 2]) -> Self {
        Self::restore(Table::new(hash_seed), Progress::default())
    }

    /// Creates a replica from a snapshot.
    #[must_use]
    pub const fn restore(table: Table, progress: Progress) -> Self {
        Self { table, progress, previous: Progress { epoch: None, batches: 0, first_token: 0 } }
    }

    /// Returns the lock table.
    #[must_use]
    pub const fn table(&self) -> &Table {
        &self.table
    }

    /// Returns the epoch and the number of batches applied.
    #[must_use]
    pub const fn progress(&self) -> Progress {
        self.progress
    }

    /// Returns the position at which the previous epoch ended. It is not replicated state: without an epoch,
    /// it is unknown, as after a snapshot.
    #[must_use]
    pub const fn previous(&self) -> Progress {
        self.previous
    }

    /// Checks all invariants by scanning the whole state. Used only by tests.
    ///
    /// # Errors
    /// Returns a description of the first violated invariant.
    pub fn check(&self) -> Result<(), &'static str> {
        self.table.check()?;
        let Progress { epoch, batches, .. } = self.progress;
        ensure(epoch.is_some() || batches == 0, "applied batches belong to an epoch")
    }

    /// Starts an epoch. Returns false, and does nothing, if it is not later than the current one or
    /// its term differs from the term of its log entry.
    pub fn begin(&mut self, entry_term: u64, epoch: Epoch, first_token: u64) -> bool {
        if epoch.term != entry_term || self.progress.epoch >= Some(epoch) {
            return false;
        }
        let first_token = self.progress.first_token.max(first_token);
        self.previous = self.progress;
        self.progress = Progress { epoch: Some(epoch), batches: 0, first_token };
        true
    }

    /// Applies a batch. Returns false if the batch was skipped.
    ///
    /// Leases that start in the batch run from `since` on this node's clock, which must not precede
    /// the batch's proposal. The lease end reported to the client is measured from the proposal.
    ///
    /// # Errors
    /// Returns [`ApplyError`], after which the replica is unusable.
    pub fn apply(
        &mut self,
        since: Nanos,
        entry_term: u64,
        epoch: Epoch,
        seq: Seq,
        record: &[u8],
    ) -> Result<bool, ApplyError> {
        let is_next = self.progress.epoch == Some(epoch) && seq == self.progress.batches + 1;
        if !is_next || epoch.term != entry_term {
            return Ok(false);
        }
        self.table.apply_batch(since, record::decode(record)?)?;
        self.progress.batches = seq;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Effect;

    const HELD: Effect<'_> = Effect::Grant { key: b"k", owner: 1, token: 5, lease_secs: 9 };
    const FREED: Effect<'_> = Effect::Release { key: b"k", token: 5 };

    fn bytes(effects: &[Effect<'_>]) -> Vec<u8> {
        let mut bytes = Vec::new();
        record::encode(effects.iter().copied(), &mut bytes);
        bytes
    }

    const fn epoch(term: u64, run: u64) -> Epoch {
        Epoch { term, run }
    }

    #[test]
    fn applies_only_the_next_batch_of_the_current_epoch() {
        let mut replica = Replica::new([0; 2]);
        let (held, freed, nothing) = (bytes(&[HELD]), bytes(&[FREED]), bytes(&[]));
        assert_eq!(replica.apply(0, 1, epoch(1, 1), 1, &held), Ok(false), "no epoch has started");
        assert!(replica.begin(1, epoch(1, 1), 0));
        assert_eq!(replica.apply(0, 1, epoch(1, 1), 2, &held), Ok(false), "the first is missing");
        assert_eq!(replica.apply(0, 1, epoch(1, 1), 1, &held), Ok(true));
        assert_eq!(replica.apply(0, 1, epoch(1, 1), 3, &freed), Ok(false), "the second is missing");
        assert!(replica.begin(1, epoch(1, 2), 0));
        assert_eq!(replica.apply(0, 1, epoch(1, 1), 2, &freed), Ok(false), "that epoch has ended");
        assert_eq!(replica.apply(0, 2, epoch(1, 2), 1, &freed), Ok(false), "another leader's entry");
        assert_eq!(replica.apply(0, 1, epoch(1, 2), 1, &nothing), Ok(true));
        assert_eq!(replica.apply(0, 1, epoch(1, 2), 2, &freed), Ok(true));
        assert_eq!(replica.table().held(), 0);
    }

    #[test]
    fn epochs_only_advance() {
        let mut replica = Replica::new([0; 2]);
        assert!(replica.begin(2, epoch(2, 1), 7));
        assert!(!replica.begin(2, epoch(2, 1), 7) && !replica.begin(2, epoch(1, 9), 7));
        assert!(!replica.begin(3, epoch(2, 2), 7), "an entry of another term");
        assert!(replica.begin(3, epoch(3, 1), 5));
        assert_eq!(replica.progress(), Progress { epoch: Some(epoch(3, 1)), batches: 0, first_token: 7 });
    }

    #[test]
    fn invalid_batches_are_errors() {
        let mut replica = Replica::new([0; 2]);
        assert!(replica.begin(1, epoch(1, 1), 0));
        let twice = bytes(&[HELD, HELD]);
        assert!(matches!(replica.apply(0, 1, epoch(1, 1), 1, &twice), Err(ApplyError::Violation(_))));
        assert!(matches!(replica.apply(0, 1, epoch(1, 1), 1, &[9]), Err(ApplyError::Record(_))));
    }
}
