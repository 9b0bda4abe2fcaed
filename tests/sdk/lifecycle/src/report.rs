//! The lines that a subject has reported.

use std::fs;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

/// Each event with its Unix time in milliseconds.
pub(crate) struct Report(Vec<(u64, String)>);

impl Report {
    pub(crate) fn read(path: &Path) -> Self {
        let text = fs::read_to_string(path).unwrap_or_default();
        // An incomplete line is still being written, and a line without a time continues a message.
        let parse = |line: &str| {
            let (time, event) = line.strip_suffix('\n')?.split_once(' ')?;
            Some((time.parse().ok()?, event.to_owned()))
        };
        Self(text.split_inclusive('\n').filter_map(parse).collect())
    }

    /// The events that start with `prefix`.
    pub(crate) fn events(&self, prefix: &'static str) -> impl Iterator<Item = &(u64, String)> {
        self.0.iter().filter(move |(_, event)| event.starts_with(prefix))
    }

    pub(crate) fn has(&self, prefix: &'static str) -> bool {
        self.last(prefix).is_some()
    }

    /// The time of the latest such event.
    pub(crate) fn last(&self, prefix: &'static str) -> Option<u64> {
        self.events(prefix).map(|&(time, _)| time).max()
    }
}

/// The Unix time in milliseconds.
pub(crate) fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis().try_into().unwrap()
}
