//! The history is well-formed. Accepting a malformed history would prove nothing.

use std::collections::HashMap;

use crate::model::{Call, Event, History, Op, Outcome};
use crate::report::{Findings, Rule};

pub(crate) fn check(history: &History, found: &mut Findings<'_>) {
    let mut ids: HashMap<u64, &Op> = HashMap::with_capacity(history.ops.len());
    for op in &history.ops {
        if let Some(other) = ids.insert(op.id, op) {
            found.add(Rule::Malformed, &[other, op], format!("two requests have the id {}", op.id));
        }
        if let Some(returned) = op.returned {
            if returned.at < op.invoked {
                found.add(Rule::Malformed, &[op], "it returned before it was invoked".to_owned());
            }
            if !fits(&op.call, returned.outcome) {
                let seen = format!("{:?} is not a valid outcome of this request", returned.outcome);
                found.add(Rule::Malformed, &[op], seen);
            }
        }
    }
    for op in &history.ops {
        if let Call::Verify { of } = op.call {
            match ids.get(&of) {
                Some(acquire) if matches!(acquire.call, Call::Acquire { .. }) && acquire.key == op.key => {}
                _ => found.add(Rule::Malformed, &[op], format!("no acquire of that key has the id {of}")),
            }
        }
    }
    for note in &history.notes {
        if note.from > note.to {
            found.add(Rule::Malformed, &[], format!("a note ends before it starts: {note:?}"));
        }
        if let Event::Stray { text } = &note.event {
            found.add(Rule::Stray, &[], format!("at {}: {text}", found.time(note.from)));
        }
    }
}

const fn fits(call: &Call, outcome: Outcome) -> bool {
    match outcome {
        Outcome::Granted { .. } => matches!(call, Call::Acquire { limit: 1, .. } | Call::Verify { .. }),
        Outcome::Shared { .. } => matches!(call, Call::Acquire { limit: 2.., .. } | Call::Verify { .. }),
        Outcome::TimedOut | Outcome::Busy | Outcome::Unsupported | Outcome::Abandoned => {
            matches!(call, Call::Acquire { .. })
        }
        Outcome::Observed { .. } => matches!(call, Call::Observe),
        Outcome::Released | Outcome::NotHeld { .. } => matches!(call, Call::Release { .. }),
        Outcome::NotAcquired => matches!(call, Call::Verify { .. }),
        Outcome::NotSent | Outcome::Indeterminate => true,
    }
}
