//! The observations of a run, which are the input of the checker.

use std::collections::BTreeMap;
use std::fmt;

pub(crate) const ELECTION: &str = "scheduler";
pub(crate) const EXCLUSIVE: &str = "stock";
pub(crate) const SEMAPHORE: &str = "exports";
pub(crate) const KEYS: [&str; 3] = [ELECTION, EXCLUSIVE, SEMAPHORE];

/// The maximum number of holders.
pub(crate) fn limit(key: &str) -> usize {
    if key == SEMAPHORE { 3 } else { 1 }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Grant {
    pub(crate) key: String,
    pub(crate) token: u64,
    pub(crate) generation: u64,
    pub(crate) slot: u16,
}

impl Grant {
    pub(crate) fn parse(fields: &[&str]) -> Option<Self> {
        let &[key, token, generation, slot] = fields else { return None };
        Some(Self {
            key: key.to_owned(),
            token: token.parse().ok()?,
            generation: generation.parse().ok()?,
            slot: slot.parse().ok()?,
        })
    }
}

/// The effect that the injected events are allowed to have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Impact {
    #[default]
    None,
    Stop,
    Loss,
}

/// One run of a service's work under one grant.
#[derive(Clone, Debug, Default)]
pub(crate) struct Work {
    pub(crate) service: String,
    pub(crate) grant: Grant,
    /// The indexes of the work on the same key that was running, with no loss injected, when this started.
    pub(crate) concurrent: Vec<usize>,
    pub(crate) allowed: Impact,
    pub(crate) accepted_writes: usize,
    pub(crate) rejected_writes: usize,
    pub(crate) saw_stop: bool,
    /// The reason that the loss-only signal or the failed `hold` gave.
    pub(crate) loss: Option<String>,
    /// Whether the leader did not list the grant at some time while the work ran.
    pub(crate) ran_unlocked: bool,
    pub(crate) end: Option<End>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The store ended the work.
    Completed,
    /// The work returned before that.
    Returned,
    /// The connection closed, as it does when the process is killed.
    Disconnected,
}

/// An error that a service reported.
#[derive(Clone, Debug)]
pub(crate) struct Error {
    pub(crate) service: String,
    pub(crate) kind: String,
    pub(crate) message: String,
    pub(crate) allowed: Impact,
    pub(crate) follows_leader_crash: bool,
}

/// The exit of a service after SIGTERM.
#[derive(Clone, Debug)]
pub(crate) struct Exit {
    pub(crate) service: String,
    /// All tokens that the leader listed immediately afterwards.
    pub(crate) held: Vec<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct Record {
    /// In the order of their start.
    pub(crate) work: Vec<Work>,
    pub(crate) errors: Vec<Error>,
    pub(crate) exits: Vec<Exit>,
}

impl fmt::Display for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {} (token {})", self.service, self.grant.key, self.grant.token)
    }
}

/// One line of totals per service.
impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut totals = BTreeMap::<&String, BTreeMap<String, usize>>::new();
        let mut add =
            |service, name, count| *totals.entry(service).or_default().entry(name).or_default() += count;
        for work in &self.work {
            // The key of a holder starts with its phase.
            let (kind, _) = work.grant.key.split_once(':').unwrap_or((&work.grant.key, ""));
            add(&work.service, format!("blocks.{kind}"), 1);
            add(&work.service, "losses".to_owned(), usize::from(work.allowed == Impact::Loss));
            add(&work.service, "writes.accepted".to_owned(), work.accepted_writes);
            add(&work.service, "writes.rejected".to_owned(), work.rejected_writes);
        }
        for error in &self.errors {
            add(&error.service, format!("errors.{}", error.kind), 1);
        }
        for (service, counts) in totals {
            let counts: Vec<_> = counts.iter().map(|(name, count)| format!("{name}={count}")).collect();
            writeln!(f, "{service:20} {}", counts.join(" "))?;
        }
        Ok(())
    }
}
