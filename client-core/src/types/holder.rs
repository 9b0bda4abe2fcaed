//! The server's report on the holder of a key, and the text of a timeout. Every SDK and the CLI show this text.

use std::fmt;

use ticketing_inputs::escape_invisible;
use ticketing_protocol::{HolderReport, HolderState};

/// An owned [`HolderReport`].
#[derive(Clone, Debug)]
pub(crate) struct Holder {
    /// Its name is empty.
    report: HolderReport<'static>,
    name: Box<str>,
}

impl Holder {
    pub(crate) fn new(report: HolderReport<'_>) -> Box<Self> {
        Box::new(Self { report: HolderReport { name: "", ..report }, name: report.name.into() })
    }

    /// Whether this is the report for the acquire of `owner`.
    pub(crate) const fn is_for(&self, owner: u64) -> bool {
        self.report.owner == owner
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let HolderReport { holders, waiters, held_secs, state, state_secs, .. } = self.report;
        if holders > 1 {
            write!(f, "{holders} shares are held, the oldest for {held_secs} s")?;
        } else {
            write!(f, "held for {held_secs} s")?;
        }
        let condition = match state {
            HolderState::CLOSED => Some(("whose connection closed", "")),
            HolderState::FINISHED if state_secs.is_none() => Some(("which has finished", " (minimum hold)")),
            HolderState::FINISHED => Some(("which finished", " (minimum hold)")),
            _ => None,
        };
        if !self.name.is_empty() {
            // Another client chose the name. An invisible character in it could reorder or break a line of the log.
            write!(f, " by {}", escape_invisible(&self.name))?;
        } else if condition.is_some() {
            f.write_str(" by an unknown client")?;
        }
        match (condition, state_secs) {
            (Some((event, note)), Some(secs)) => write!(f, ", {event} {secs} s ago{note}")?,
            (Some((event, note)), None) => write!(f, ", {event}{note}")?,
            (None, _) => {}
        }
        match waiters {
            0 => Ok(()),
            1 => f.write_str("; 1 other is waiting"),
            _ => write!(f, "; {waiters} others are waiting"),
        }
    }
}

/// What is known about an acquire that has timed out. The default knows nothing.
#[derive(Debug, Default)]
pub(crate) struct TimeoutDetails {
    /// The wait of the whole call. It is 0 for a try-lock.
    pub(crate) wait_secs: u32,
    pub(crate) holder: Option<Box<Holder>>,
}

impl fmt::Display for TimeoutDetails {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.holder, self.wait_secs) {
            (None, _) => f.write_str("timed out waiting for the lock"),
            (Some(holder), 0) => holder.fmt(f),
            (Some(holder), secs) => write!(f, "timed out after {secs} s; {holder}"),
        }
    }
}
