//! The kinds of event, and their seeded order.

use std::{fmt, iter};

use clap::ValueEnum;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

/// The README describes each kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Event {
    Term,
    TermGroup,
    TermTree,
    TermAnytime,
    LongDrain,
    Cancel,
    Gc,
    RollingRestart,
    LeaderCrash,
    Rotation,
    Silence,
    Outage,
    Kill,
    Pause,
    Partition,
    Revoke,
    RevokeCancelled,
    RevokeDraining,
}

/// These depend most on the language, so even the short form applies them to every service.
const PER_LANGUAGE: [Event; 3] = [Event::TermTree, Event::Gc, Event::RevokeCancelled];

/// These are quick and race with the services, so they are worth repeating.
const REPEATED: [Event; 4] = [Event::TermAnytime, Event::Cancel, Event::LeaderCrash, Event::Revoke];

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

/// Returns events, each with the index of its target: the short form, then all remaining pairs of kind and
/// service, then repetitions. A shorter schedule is a prefix of a longer one.
pub(crate) fn generate(
    seed: u64,
    services: usize,
    count: Option<usize>,
    only: &[Event],
) -> Vec<(Event, usize)> {
    let mut random = StdRng::seed_from_u64(seed);
    let (kinds, repeated) =
        if only.is_empty() { (Event::value_variants(), &REPEATED[..]) } else { (only, only) };
    let (mut short, mut rest) = (Vec::new(), Vec::new());
    for (first_target, &event) in (random.random_range(0..services)..).zip(kinds) {
        for target in 0..services {
            let is_short = target == first_target % services || PER_LANGUAGE.contains(&event);
            if is_short { &mut short } else { &mut rest }.push((event, target));
        }
    }
    short.shuffle(&mut random);
    rest.shuffle(&mut random);
    let count = count.unwrap_or(short.len());
    let repetition = || (repeated[random.random_range(0..repeated.len())], random.random_range(0..services));
    short.into_iter().chain(rest).chain(iter::repeat_with(repetition)).take(count).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_short_form_has_every_kind_and_the_long_form_every_pair() {
        let (short, long) = (generate(7, 10, None, &[]), generate(7, 10, Some(200), &[]));
        assert!(long.starts_with(&short));
        assert_ne!(short, generate(8, 10, None, &[]));
        for &kind in Event::value_variants() {
            assert!(short.iter().any(|&(event, _)| event == kind), "{kind}");
            assert!((0..10).all(|target| long.contains(&(kind, target))), "{kind}");
        }
    }
}
