//! Server limits that a small load reaches.

use ticketing_server::Settings;

use crate::mix::Mix;
use crate::mutant::Mutant;
use crate::plan::Plan;
use crate::random::Random;

/// The limits of one server. `None` is the default, which no run reaches.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Limits {
    pub(crate) hold_secs: Option<u32>,
    pub(crate) held: Option<u32>,
    pub(crate) waiters: Option<u32>,
    pub(crate) waiters_per_key: Option<u32>,
    pub(crate) observers: Option<u32>,
    places: Option<u32>,
    tombstones: Option<u32>,
}

impl Limits {
    pub(crate) fn generate(plan: &Plan, random: &mut Random) -> Self {
        let hold_secs = random.pick(&[None, Some(15), Some(40)]).flatten();
        if plan.mix != Mix::Limits {
            return Self { hold_secs, ..Self::default() };
        }
        let (clients, callers) = (u32::from(plan.clients), u32::from(plan.clients * plan.workers));
        let mut limit = |low: u32, high: u32| {
            u32::try_from(random.between(low.into(), high.into())).ok().filter(|_| random.chance(0.6))
        };
        Self {
            hold_secs,
            // Every client has one permanent lock and one permanent watch.
            held: limit(clients + 1, clients + 4),
            observers: limit(1, clients),
            waiters: limit(1, callers / 2),
            waiters_per_key: limit(1, callers / 2),
            places: limit(1, callers / 3),
            tombstones: limit(1, 4),
        }
    }

    pub(crate) fn apply(self, plan: &Plan, settings: &mut Settings) {
        settings.max_hold = self.hold_secs.filter(|_| !plan.is(Mutant::IgnoresMaxHold));
        settings.max_held = self.held;
        settings.max_waiters = self.waiters;
        settings.max_waiters_per_key = self.waiters_per_key;
        settings.max_observers = self.observers;
        settings.max_places = self.places;
        settings.max_tombstones = self.tombstones;
    }
}
