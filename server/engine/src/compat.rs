//! Released types and names that the engine no longer uses.

use crate::config::EngineLimits;
use crate::engine::Engine;
use crate::engine::decider::Decider;
pub use crate::replication::epoch::Epoch as Office;
pub use crate::replication::replica::Progress as Place;
use crate::replication::replica::Replica;
use crate::types::Nanos;

macro_rules! limits {
    ($($name:ident)*) => {
        /// A frozen subset of [`EngineLimits`], which the released `Config` of `ticketing-server` exposes.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub struct Limits {
            $(
                #[doc = concat!("See [`EngineLimits::", stringify!($name), "`].")]
                pub $name: u32,
            )*
        }

        impl From<EngineLimits> for Limits {
            fn from(limits: EngineLimits) -> Self {
                Self { $($name: limits.$name,)* }
            }
        }

        /// Later limits get their defaults.
        impl From<Limits> for EngineLimits {
            fn from(released: Limits) -> Self {
                let mut limits = Self::default();
                $(limits.$name = released.$name;)*
                limits
            }
        }
    };
}

limits! {
    waiters_per_key waiters held in_flight_per_connection places places_at_a_time tombstones timers_per_tick
    observers wakeups_per_input leader_hold_secs
}

impl Limits {
    /// See [`EngineLimits::SAME_OWNER`].
    pub const SAME_OWNER: u32 = EngineLimits::SAME_OWNER;
}

impl Default for Limits {
    fn default() -> Self {
        EngineLimits::default().into()
    }
}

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
