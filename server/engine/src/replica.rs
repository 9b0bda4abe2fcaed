//! What a node makes of the log: whose batches count, and the table that they
//! add up to.

use crate::epoch::Epoch;
use crate::invariant::ensure;
use crate::record::{self, BadRecord};
use crate::table::{Table, Violation};
use crate::types::{Nanos, Seq};

/// The replicated state of the locks: the same on every node that has applied as
/// much of the log.
///
/// A batch counts only as the next one of the epoch that holds. So a batch that
/// was proposed in one term and got into the log in another one is skipped whole,
/// and so is what an engine decided on top of a batch that was refused.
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
/// assert!(replica.apply(0, 3, epoch, 1, &bytes)?, "the first of this epoch");
/// assert!(!replica.apply(0, 3, epoch, 1, &bytes)?, "not twice");
/// assert!(!replica.apply(0, 4, epoch, 2, &bytes)?, "not in another term");
/// assert_eq!(replica.table().held(), 1);
/// # Ok::<_, ticketing_engine::Broken>(())
/// ```
#[derive(Clone, Debug)]
pub struct Replica {
    table: Table,
    progress: Progress,
}

/// How much a replica has applied, and in which epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The epoch whose batches count; none: nobody has led yet.
    pub epoch: Option<Epoch>,
    /// How many of its batches were applied.
    pub batches: Seq,
    /// No token below this one is given out.
    pub first_token: u64,
}

/// A log that cannot be applied. The node must stop: it would not be the same as
/// the others any more.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Broken {
    /// Bytes that are no batch.
    #[error("a batch of the log cannot be read: {0}")]
    Record(#[from] BadRecord),
    /// An effect that does not fit the table.
    #[error("a batch of the log does not fit the locks that are held: {0}")]
    Violation(#[from] Violation),
}

impl Replica {
    /// A replica that has applied nothing. The seed decides no outcome; drawn at
    /// random, it keeps clients from choosing keys that collide.
    #[must_use]
    pub fn new(hash_seed: [u64; 2]) -> Self {
        Self::restore(Table::new(hash_seed), Progress::default())
    }

    /// A replica from a snapshot.
    #[must_use]
    pub const fn restore(table: Table, progress: Progress) -> Self {
        Self { table, progress }
    }

    /// Who holds what.
    #[must_use]
    pub const fn table(&self) -> &Table {
        &self.table
    }

    /// How much it has applied.
    #[must_use]
    pub const fn progress(&self) -> Progress {
        self.progress
    }

    /// The older name of [`Self::progress`].
    #[doc(hidden)]
    pub const fn place(&self) -> Progress {
        self.progress()
    }

    /// Walks the whole state, for tests: nothing calls it in production.
    ///
    /// # Errors
    /// The first invariant that does not hold, in words.
    pub fn check(&self) -> Result<(), &'static str> {
        self.table.check()?;
        let Progress { epoch, batches, .. } = self.progress;
        ensure(epoch.is_some() || batches == 0, "a batch is of an epoch")
    }

    /// An epoch begins; false: it is no later than the one that holds, or is said
    /// to begin in another term than that of its entry in the log.
    pub fn begin(&mut self, entry_term: u64, epoch: Epoch, first_token: u64) -> bool {
        if epoch.term != entry_term || self.progress.epoch >= Some(epoch) {
            return false;
        }
        let first_token = self.progress.first_token.max(first_token);
        self.progress = Progress { epoch: Some(epoch), batches: 0, first_token };
        true
    }

    /// Applies a batch; false: it does not count, and nothing was done.
    ///
    /// Leases that begin in it count `since` a time of this node's clock: that of its
    /// proposal, or a later one. The end that a client was told counts from there too.
    ///
    /// # Errors
    /// [`Broken`]; the replica is of no more use then.
    pub fn apply(
        &mut self,
        since: Nanos,
        entry_term: u64,
        epoch: Epoch,
        seq: Seq,
        record: &[u8],
    ) -> Result<bool, Broken> {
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
    fn only_the_next_batch_of_the_epoch_that_holds_counts() {
        let mut replica = Replica::new([0; 2]);
        let (held, freed, nothing) = (bytes(&[HELD]), bytes(&[FREED]), bytes(&[]));
        assert_eq!(replica.apply(0, 1, epoch(1, 1), 1, &held), Ok(false), "nobody leads");
        assert!(replica.begin(1, epoch(1, 1), 0));
        assert_eq!(replica.apply(0, 1, epoch(1, 1), 2, &held), Ok(false), "the first is missing");
        assert_eq!(replica.apply(0, 1, epoch(1, 1), 1, &held), Ok(true));
        assert_eq!(replica.apply(0, 1, epoch(1, 1), 3, &freed), Ok(false), "the second is missing");
        assert!(replica.begin(1, epoch(1, 2), 0));
        assert_eq!(replica.apply(0, 1, epoch(1, 1), 2, &freed), Ok(false), "that epoch is over");
        assert_eq!(replica.apply(0, 2, epoch(1, 2), 1, &freed), Ok(false), "another leader's entry");
        assert_eq!(replica.apply(0, 1, epoch(1, 2), 1, &nothing), Ok(true));
        assert_eq!(replica.apply(0, 1, epoch(1, 2), 2, &freed), Ok(true));
        assert_eq!(replica.table().held(), 0);
    }

    #[test]
    fn an_epoch_never_comes_back() {
        let mut replica = Replica::new([0; 2]);
        assert!(replica.begin(2, epoch(2, 1), 7));
        assert!(!replica.begin(2, epoch(2, 1), 7) && !replica.begin(2, epoch(1, 9), 7));
        assert!(!replica.begin(3, epoch(2, 2), 7), "an entry of another term");
        assert!(replica.begin(3, epoch(3, 1), 5));
        assert_eq!(replica.progress(), Progress { epoch: Some(epoch(3, 1)), batches: 0, first_token: 7 });
    }

    #[test]
    fn what_does_not_fit_is_told() {
        let mut replica = Replica::new([0; 2]);
        assert!(replica.begin(1, epoch(1, 1), 0));
        let twice = bytes(&[HELD, HELD]);
        assert!(matches!(replica.apply(0, 1, epoch(1, 1), 1, &twice), Err(Broken::Violation(_))));
        assert!(matches!(replica.apply(0, 1, epoch(1, 1), 1, &[9]), Err(Broken::Record(_))));
    }
}
