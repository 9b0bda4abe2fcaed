//! The classes of log events, by which a binding decides what to show when the program has configured no logging.

use tracing::Metadata;

/// The `name:` of an event that is [routine](LogTopic::Routine). Unlike a field or a target, a name changes neither
/// the output of a subscriber nor its filters.
pub(crate) const ROUTINE: &str = "routine";

/// What a log event is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogTopic {
    /// The client recovers automatically, or also reports the problem to the caller. Only a configured logger
    /// should show it.
    Routine,
    /// An election.
    Election,
    /// Anything else.
    Other,
}

impl LogTopic {
    pub(crate) fn of(event: &Metadata<'_>) -> Self {
        if event.name() == ROUTINE {
            Self::Routine
        } else if event.target().starts_with("ticketing::election") {
            Self::Election
        } else {
            Self::Other
        }
    }
}
