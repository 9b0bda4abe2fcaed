//! Watches that a server has admitted, between two of their long polls.
//!
//! A server cannot distinguish the next poll of a watch from a new one, so the client keeps a quota from ending it.
//! This state is per key and not per watch, because some bindings pass only the last token to each step.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::system::fork::ForkSafeMutex;

/// An abandoned watch is never resumed, so further keys replace earlier ones.
const MAX_KEYS: usize = 4096;

/// The number of paused watches of each key.
#[derive(Debug, Default)]
pub(crate) struct Watches(ForkSafeMutex<BTreeMap<Arc<str>, u32>>);

/// One step of a watch. If the watch is admitted when this is dropped, so is its next step.
pub(crate) struct WatchStep<'a> {
    watches: &'a Watches,
    key: Arc<str>,
    pub(crate) is_admitted: bool,
}

impl Watches {
    pub(crate) fn step(&self, key: &Arc<str>) -> WatchStep<'_> {
        let is_admitted = self.0.with(|paused| {
            let count = paused.remove(key);
            paused.extend(count.filter(|&count| count > 1).map(|count| (Arc::clone(key), count - 1)));
            count.is_some()
        });
        WatchStep { watches: self, key: Arc::clone(key), is_admitted }
    }
}

impl Drop for WatchStep<'_> {
    fn drop(&mut self) {
        if self.is_admitted {
            self.watches.0.with(|paused| {
                if paused.len() >= MAX_KEYS && !paused.contains_key(&self.key) {
                    paused.pop_first();
                }
                let count = paused.entry(Arc::clone(&self.key)).or_default();
                *count = count.saturating_add(1);
            });
        }
    }
}
