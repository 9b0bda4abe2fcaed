//! In-flight calls and held tickets, indexed by the call numbers that JavaScript assigns.

use std::future::Future;
use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ticketing::embed::{Begun, Here, Locks};
use ticketing::{Kept, Placement, Ticket, TicketError};

use crate::completions::Completions;
use crate::outcome::{Facts, Outcome};

/// Shared by the client thread, which starts and completes calls, and the JavaScript thread, which
/// queries tickets.
pub(crate) struct CallTable {
    /// Call numbers are reused, so a vector can hold all of them.
    entries: Mutex<Vec<Entry>>,
    pub(crate) completions: Completions,
}

#[derive(Default)]
enum Entry {
    #[default]
    Nothing,
    /// A pending acquire. A multi-lock acquire has no queue position.
    Acquire(Begun, Option<Placement>),
    /// Held locks, with their loss notification if they are auto-renewed.
    Held(Locks, Option<Kept>),
}

impl CallTable {
    pub(crate) fn new(completions: Completions) -> Self {
        Self { entries: Mutex::default(), completions }
    }

    /// Starts an acquire. Runs on the client thread.
    pub(crate) fn acquire<F>(
        self: &Arc<Self>,
        here: &Here,
        number: u32,
        acquire: F,
        placement: Option<Placement>,
    ) where
        F: Future<Output: Into<Outcome> + Send> + Send + 'static,
    {
        let calls = Arc::clone(self);
        let task = here.begin(acquire, move |outcome| calls.end(number, outcome));
        // The task cannot have run yet, because it runs on this same thread.
        self.put(number, Entry::Acquire(task, placement));
    }

    /// Stores any locks that the call acquired, and notifies JavaScript.
    pub(crate) fn end(&self, number: u32, outcome: Option<impl Into<Outcome>>) {
        let (told, locks) = outcome.map_or_else(Outcome::of_nothing, Into::into).split();
        self.put(number, locks.map_or(Entry::Nothing, |locks| Entry::Held(locks, None)));
        self.completions.push(number, told);
    }

    pub(crate) fn cancel(&self, number: u32) {
        if let Some(Entry::Acquire(acquire, _)) = self.entries().get(number as usize) {
            acquire.cancel();
        }
    }

    /// Returns the queue position handle of a pending acquire.
    pub(crate) fn placement(&self, number: u32) -> Option<Placement> {
        match self.entries().get(number as usize) {
            Some(Entry::Acquire(_, placement)) => placement.clone(),
            Some(Entry::Nothing | Entry::Held(..)) | None => None,
        }
    }

    /// Checks that a ticket's lease has the minimum remaining time that its acquire required.
    pub(crate) fn check_lease(&self, number: u32) -> Result<(), TicketError> {
        match self.entries().get(number as usize) {
            Some(Entry::Held(locks, _)) => locks.check_lease(),
            Some(Entry::Nothing | Entry::Acquire(..)) | None => Ok(()),
        }
    }

    /// Returns a ticket's remaining lease; zero if there is no ticket.
    pub(crate) fn remaining(&self, number: u32) -> Duration {
        match self.entries().get(number as usize) {
            Some(Entry::Held(locks, _)) => locks.remaining(),
            Some(Entry::Nothing | Entry::Acquire(..)) | None => Duration::ZERO,
        }
    }

    /// Returns the key, fencing token and owner of each lock; empty if there is no ticket.
    pub(crate) fn locks(&self, number: u32) -> Vec<(String, u64, u64)> {
        let told = |ticket: &Ticket| (ticket.key().to_owned(), ticket.token(), ticket.owner());
        match self.entries().get(number as usize) {
            Some(Entry::Held(locks, _)) => locks.tickets().iter().map(told).collect(),
            Some(Entry::Nothing | Entry::Acquire(..)) | None => Vec::new(),
        }
    }

    /// Returns a future that renews the ticket's lease, if there is a ticket.
    pub(crate) fn renew(
        &self,
        number: u32,
        lease: Duration,
    ) -> Option<impl Future<Output = Result<(), TicketError>> + Send + use<>> {
        match self.entries().get(number as usize) {
            Some(Entry::Held(locks, _)) => Some(locks.renew(lease)),
            Some(Entry::Nothing | Entry::Acquire(..)) | None => None,
        }
    }

    /// Starts auto-renewal, if there is a ticket. Returns its token and loss notification.
    pub(crate) fn keep(&self, number: u32, up_to: Duration) -> Result<Option<(u64, Kept)>, TicketError> {
        match self.entries().get_mut(number as usize) {
            Some(Entry::Held(locks, kept)) => {
                let told = locks.keep(up_to)?;
                *kept = Some(told.clone());
                Ok(Some((Facts::of(locks).token, told)))
            }
            Some(Entry::Nothing | Entry::Acquire(..)) | None => Ok(None),
        }
    }

    /// Whether an auto-renewed ticket has lost its lock.
    pub(crate) fn is_lost(&self, number: u32) -> bool {
        match self.entries().get(number as usize) {
            Some(Entry::Held(_, Some(kept))) => kept.is_lost(),
            Some(Entry::Nothing | Entry::Acquire(..) | Entry::Held(_, None)) | None => false,
        }
    }

    /// Removes and returns a ticket.
    pub(crate) fn take(&self, number: u32) -> Option<Locks> {
        let mut entries = self.entries();
        let entry = entries.get_mut(number as usize)?;
        match mem::take(entry) {
            Entry::Held(locks, _) => Some(locks),
            other @ (Entry::Nothing | Entry::Acquire(..)) => {
                *entry = other;
                None
            }
        }
    }

    /// Clears the table at shutdown: acquires are cancelled, tickets are released, and releases
    /// continue.
    pub(crate) fn clear(&self) {
        let entries = mem::take(&mut *self.entries());
        for entry in entries {
            if let Entry::Acquire(acquire, _) = entry {
                acquire.cancel();
            }
        }
    }

    fn put(&self, number: u32, entry: Entry) {
        let mut entries = self.entries();
        let number = number as usize;
        if number >= entries.len() {
            entries.resize_with(number + 1, Entry::default);
        }
        let before = mem::replace(&mut entries[number], entry);
        // Tickets must not be released while the mutex is held.
        drop(entries);
        drop(before);
    }

    fn entries(&self) -> MutexGuard<'_, Vec<Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
