//! The locks of handles that were garbage-collected.
//!
//! A collector can reclaim a ticket while its work is running, for example if the code has kept only the token. The
//! locks therefore stay here until they are lost, and keep their client open, whose close would release them.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::error::Core;
use crate::broker::Phase;
use crate::lease::holder::Holder;
use crate::lease::monitor::Kept;
use crate::lock::locks::Locks;
use crate::state::lifecycle::{EndKind, Lifecycle};
use crate::system::fork::{ForkGuard, ForkSafeMutex};
use crate::types::loss_reason::LossReason;

/// By the address of their acquisition.
static COLLECTED: ForkSafeMutex<BTreeMap<usize, (Core, ForkGuard<Locks>)>> =
    ForkSafeMutex::new(BTreeMap::new());

/// Takes over the locks of a handle that still owned them.
pub(super) fn insert(core: &Core, locks: ForkGuard<Locks>) {
    let Some(holder) = locks.get().map(|locks| locks.holder().clone()) else { return };
    let entry = Entry(holder.clone());
    COLLECTED.with(|all| all.insert(entry.key(), (Arc::clone(core), locks)));
    if holder.acquisition.update(Lifecycle::collect) {
        return;
    }
    let loss = Kept::new(holder.clone()).loss_only();
    holder.before_signal(Box::new(move || {
        loss.clone().shared().spawn(async move {
            // The signal precedes the close's own release of an idle ticket.
            if loss.lost().await && loss.loss_reason() == Some(LossReason::Closed) {
                loss.shared().reached(Phase::Done).await;
            }
            drop(entry);
        });
    }));
}

/// The clients of this process that have such locks.
pub(super) fn cores() -> Vec<Core> {
    let local = |(core, locks): &(Core, ForkGuard<Locks>)| locks.get().map(|_| Arc::clone(core));
    let mut cores: Vec<_> = COLLECTED.with(|all| all.values().filter_map(local).collect());
    cores.sort_by_key(Arc::as_ptr);
    cores.dedup_by(|a, b| Arc::ptr_eq(a, b));
    cores
}

/// Releases those of one client in the background.
pub(super) fn discard(client: &Core) {
    let holder = |(core, locks): &(Core, ForkGuard<Locks>)| {
        locks.get().filter(|_| Arc::ptr_eq(core, client)).map(|locks| locks.holder().clone())
    };
    for holder in COLLECTED.with(|all| all.values().filter_map(holder).collect::<Vec<_>>()) {
        drop(holder.end(EndKind::Discard));
    }
}

/// Leaves the leases of every `hold` to expire.
pub(super) fn expire_holds() {
    let holder = |(_, locks): &(Core, ForkGuard<Locks>)| locks.get().map(|locks| locks.holder().clone());
    let holders = COLLECTED.with(|all| all.values().filter_map(holder).collect::<Vec<_>>());
    for holder in holders.iter().filter(|holder| holder.acquisition.rules.is_hold) {
        drop(holder.end(EndKind::LetExpire));
    }
}

/// Leaves the leases to expire when it is dropped, so that it also does if the client thread has exited.
struct Entry(Holder);

impl Entry {
    fn key(&self) -> usize {
        Arc::as_ptr(&self.0.acquisition).addr()
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        drop(self.0.end(EndKind::LetExpire));
        drop(COLLECTED.with(|all| all.remove(&self.key())));
    }
}
