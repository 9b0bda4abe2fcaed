//! Violations, with enough context to diagnose them.

use std::fmt;
use std::fmt::Write as _;

use crate::model::{Call, Event, History, Nanos, Op, Outcome, SECOND, Share};

/// The maximum number of reported violations per rule.
const MAX_PER_RULE: usize = 20;

/// The maximum number of requests in an excerpt.
const MAX_LINES: usize = 16;

/// An invariant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Rule {
    /// The history is well-formed. Otherwise no other rule can be checked.
    Malformed,
    /// Every response matches a pending request.
    Stray,
    /// Every request gets a response.
    NoAnswer,
    /// Responses arrive in time.
    LateAnswer,
    /// A wait never times out early.
    EarlyTimeout,
    /// `Busy` has a cause.
    GroundlessBusy,
    /// A feature that has been used stays supported.
    FeatureLevel,
    /// A token is nonzero and is issued once.
    UniqueToken,
    /// An acquire invoked after a grant was observed gets a higher token.
    TokenOrder,
    /// Every gap in the tokens is explained by a grant that its client may not have received.
    TokenGap,
    /// The holders of a key never outnumber the smallest of their limits.
    Exclusion,
    /// Concurrent shares have distinct slots, each below its limit.
    Slot,
    /// Concurrent shares have one generation. Generations never decrease, and differ across an exclusive grant.
    Generation,
    /// A ticket never claims to last longer than its lease.
    Overclaim,
    /// A held lock is never lost.
    LostLock,
    /// A lock is released once.
    DoubleRelease,
    /// Only the current grant of a key can be released.
    PhantomRelease,
    /// Leases expire in time.
    LateExpiry,
    /// Waiters are served in FIFO order.
    Fifo,
    /// A waiter is granted the key once it is free or has room.
    Stuck,
    /// The result of a verify remains true.
    Verdict,
    /// An observed value was declared under that token and was current during the request.
    Observation,
}

impl Rule {
    /// The invariant in words.
    #[must_use]
    pub const fn invariant(self) -> &'static str {
        match self {
            Self::Malformed => "the history is well-formed",
            Self::Stray => "every response matches a pending request",
            Self::NoAnswer => "every request gets a response",
            Self::LateAnswer => "responses arrive in time",
            Self::EarlyTimeout => "a wait never times out early",
            Self::GroundlessBusy => "Busy has a cause",
            Self::FeatureLevel => "the feature level never falls",
            Self::UniqueToken => "a token is issued once",
            Self::TokenOrder => "tokens increase in real time",
            Self::TokenGap => "tokens have no gap",
            Self::Exclusion => "holders stay within their limits",
            Self::Slot => "every share has its own slot",
            Self::Generation => "a run of shares has its own generation",
            Self::Overclaim => "a ticket claims no more than its lease",
            Self::LostLock => "a held lock is never lost",
            Self::DoubleRelease => "a lock is released once",
            Self::PhantomRelease => "only the current grant can be released",
            Self::LateExpiry => "leases expire in time",
            Self::Fifo => "waiters are served in FIFO order",
            Self::Stuck => "a waiter that fits is granted",
            Self::Verdict => "the result of a verify remains true",
            Self::Observation => "an observed leader was current",
        }
    }
}

/// A violated invariant. `Display` prints the observation and the surrounding part of the history.
#[derive(Clone, PartialEq, Eq)]
pub struct Violation {
    /// The invariant.
    pub rule: Rule,
    /// The affected key, if any.
    pub key: Option<String>,
    /// The `id`s of the requests that show it.
    pub ops: Vec<u64>,
    /// The observation.
    pub seen: String,
    excerpt: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "violated: {}", self.rule.invariant())?;
        if let Some(key) = &self.key {
            write!(f, ", key {key:?}")?;
        }
        write!(f, ": {}\n{}", self.seen, self.excerpt)
    }
}

// A failed assertion prints `Debug`, and its reader needs the formatted report.
impl fmt::Debug for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Collects the violations of a history.
pub(crate) struct Findings<'h> {
    history: &'h History,
    /// Reported times are relative to this.
    start: Nanos,
    found: Vec<Violation>,
}

impl<'h> Findings<'h> {
    pub(crate) fn new(history: &'h History) -> Self {
        let start = history.ops.iter().map(|op| op.invoked).min().unwrap_or(0);
        Self { history, start, found: Vec::new() }
    }

    pub(crate) fn add(&mut self, rule: Rule, ops: &[&Op], seen: String) {
        if self.found.iter().filter(|violation| violation.rule == rule).count() == MAX_PER_RULE {
            return;
        }
        let key = ops.first().map(|op| op.key.clone());
        let excerpt = self.excerpt(ops);
        let ops = ops.iter().map(|op| op.id).collect();
        self.found.push(Violation { rule, key, ops, seen, excerpt });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.found.is_empty()
    }

    /// Returns the violations, most severe first.
    pub(crate) fn finish(mut self) -> Vec<Violation> {
        self.found.sort_by_key(|violation| violation.rule);
        self.found
    }

    /// Formats a time as excerpts do.
    pub(crate) fn time(&self, at: Nanos) -> String {
        let (sign, nanos) = if at < self.start { ("-", self.start - at) } else { ("", at - self.start) };
        format!("{sign}{}.{:06} s", nanos / SECOND, nanos % SECOND / 1000)
    }

    /// Formats the requests that show a violation, and the concurrent requests for their keys.
    fn excerpt(&self, shown: &[&Op]) -> String {
        let from = shown.iter().map(|op| op.invoked).min().unwrap_or(0);
        let to = shown.iter().map(|op| op.returned.map_or(op.invoked, |returned| returned.at)).max();
        let to = to.unwrap_or(from);
        let is_shown = |op: &Op| shown.iter().any(|shown| std::ptr::eq(*shown, op));
        let is_near = |op: &&Op| {
            let end = op.returned.map_or(Nanos::MAX, |returned| returned.at);
            op.invoked <= to && end >= from && shown.iter().any(|shown| shown.key == op.key)
        };
        let mut ops: Vec<&Op> = self.history.ops.iter().filter(is_near).collect();
        let omitted = ops.len().saturating_sub(MAX_LINES);
        // If there are too many, keep the latest: they are closest to the violation.
        ops.sort_by_key(|op| (!is_shown(op), std::cmp::Reverse(op.invoked)));
        ops.truncate(MAX_LINES.max(shown.len()));
        let mut lines: Vec<(Nanos, String)> =
            ops.iter().map(|op| (op.invoked, self.line(op, is_shown(op)))).collect();
        for note in
            self.history.notes.iter().filter(|note| note.from <= to && note.to >= from).take(MAX_LINES)
        {
            let what = match &note.event {
                Event::Forgot => "the lock table was lost".to_owned(),
                Event::SkippedTokens => "tokens were skipped".to_owned(),
                Event::Died { process } => format!("process {process} died"),
                Event::Stray { text } => format!("stray response: {text}"),
                Event::End => "end of the history".to_owned(),
                Event::Remark { text } => text.clone(),
            };
            lines.push((note.from, format!("  {} to {}: {what}", self.time(note.from), self.time(note.to))));
        }
        lines.sort();
        let mut text = String::new();
        for (_, line) in lines {
            let _ = writeln!(text, "{line}");
        }
        if omitted > 0 {
            let _ = writeln!(text, "  ... and {omitted} more concurrent requests for these keys");
        }
        text
    }

    fn line(&self, op: &Op, marked: bool) -> String {
        let mut line = format!(
            "{} {} #{} process {}",
            if marked { ">" } else { " " },
            self.time(op.invoked),
            op.id,
            op.process
        );
        if let Some(sent) = op.sent {
            let _ = write!(line, " connection {} ({})", sent.connection, sent.order);
        }
        let _ = match &op.call {
            Call::Acquire { wait_secs, lease_secs, limit, value, reattached, cancelled, queued } => {
                let _ = write!(line, ": acquire {:?} wait {wait_secs} s lease {lease_secs} s", op.key);
                if *limit > 1 {
                    let _ = write!(line, " limit {limit}");
                }
                if let Some(value) = value {
                    let _ = write!(line, " value {value}");
                }
                if *reattached {
                    line.push_str(", may have reattached");
                }
                if *cancelled {
                    line.push_str(", cancelled");
                }
                queued.map_or(Ok(()), |at| write!(line, ", seen in the queue at {}", self.time(at)))
            }
            Call::Release { token } => write!(line, ": release {:?} token {token}", op.key),
            Call::Verify { of } => write!(line, ": verify {:?} of #{of}", op.key),
            Call::Observe => write!(line, ": observe {:?}", op.key),
        };
        match op.returned {
            None => line.push_str(" -> no response"),
            Some(returned) => {
                let outcome = match returned.outcome {
                    Outcome::Granted { token, ends: None } => format!("granted, token {token}"),
                    Outcome::Granted { token, ends: Some(ends) } => {
                        format!("granted, token {token}, until {}", self.time(ends))
                    }
                    Outcome::Shared { token, ends, share: Share { generation, slot, limit } } => format!(
                        "granted, token {token}, generation {generation}, slot {slot} of {limit}, until {}",
                        self.time(ends)
                    ),
                    Outcome::Observed { token: 0, .. } => "no leader".to_owned(),
                    Outcome::Observed { token, value } => format!("leader with token {token}, value {value}"),
                    Outcome::Unsupported => "unsupported".to_owned(),
                    Outcome::TimedOut => "timed out".to_owned(),
                    Outcome::Busy => "busy".to_owned(),
                    Outcome::Abandoned => "abandoned".to_owned(),
                    Outcome::Released => "released".to_owned(),
                    Outcome::NotHeld { retried: false } => "not held".to_owned(),
                    Outcome::NotHeld { retried: true } => {
                        "not held (an earlier attempt lost its response)".to_owned()
                    }
                    Outcome::NotAcquired => "not acquired".to_owned(),
                    Outcome::NotSent => "not sent".to_owned(),
                    Outcome::Indeterminate => "unknown".to_owned(),
                };
                let _ = write!(line, " -> {} {outcome}", self.time(returned.at));
            }
        }
        line
    }
}
