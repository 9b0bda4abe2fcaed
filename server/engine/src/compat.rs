//! Released names, as aliases of the current ones.

use crate::engine::Engine;
use crate::engine::decider::Decider;
pub use crate::replication::epoch::Epoch as Office;
pub use crate::replication::replica::Progress as Place;
use crate::replication::replica::Replica;
use crate::types::Nanos;

#[doc(hidden)]
impl Decider {
    pub const fn office(&self) -> Option<Office> {
        self.epoch()
    }

    pub fn take_office(&mut self, now: Nanos, epoch: Office, engine: Engine) {
        self.begin_epoch(now, epoch, engine);
    }

    pub fn leave_office(&mut self, now: Nanos) {
        self.end_epoch(now);
    }
}

#[doc(hidden)]
impl Replica {
    pub const fn place(&self) -> Place {
        self.progress()
    }
}
