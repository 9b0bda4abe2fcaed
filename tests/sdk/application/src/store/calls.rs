//! The part of the store that gives `hold` calls to the holders, and records their outcomes.

use std::time::Duration;
use std::{fmt, thread};

use super::{State, Store};
use crate::record::{EXCLUSIVE, End, Grant};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The idle time of a caller while the load is paced.
const PACED_INTERVAL: Duration = Duration::from_secs(2);

/// Longer than a service's step, because every holder has pinned work at the same time.
const WRITE_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    /// A `hold` whose block ends after one write.
    Short,
    /// A `hold` whose block ends immediately.
    Empty,
    /// A `hold` whose work is pinned.
    Pinned,
    /// A `try_hold` whose block ends after one write.
    Try,
}

pub(crate) struct Call {
    service: String,
    key: String,
    mode: Mode,
    /// The index of its work in the record, once its block has started.
    pub(crate) work: Option<usize>,
    pub(crate) has_returned: bool,
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the call of {} on {}", self.service, self.key)
    }
}

#[derive(Default)]
pub(crate) struct Calls {
    /// The index is the call's ID.
    pub(crate) all: Vec<Call>,
    /// Whether a caller with no other call gets a short one on the shared key.
    pub(crate) circulates: bool,
    pending: Vec<usize>,
}

impl Calls {
    /// Queues a call for the next idle caller of a service, and returns its ID.
    pub(crate) fn request(&mut self, service: &str, key: &str, mode: Mode) -> usize {
        let (id, service, key) = (self.all.len(), service.to_owned(), key.to_owned());
        self.all.push(Call { service, key, mode, work: None, has_returned: false });
        self.pending.push(id);
        id
    }

    fn take(&mut self, service: &str) -> Option<String> {
        let find = |calls: &Self| calls.pending.iter().position(|&id| calls.all[id].service == service);
        if self.circulates && find(self).is_none() {
            self.request(service, EXCLUSIVE, Mode::Short);
        }
        let id = self.pending.remove(find(self)?);
        let Call { key, mode, .. } = &self.all[id];
        Some(format!("{} {id} {key}", if *mode == Mode::Try { "try" } else { "hold" }))
    }
}

impl Store {
    pub(super) fn next_call(&self, service: &str) -> String {
        loop {
            if let Some(call) = self.state().calls.take(service) {
                return call;
            }
            let is_paced = self.state().is_paced;
            thread::sleep(if is_paced { PACED_INTERVAL } else { POLL_INTERVAL });
            let mut state = self.state();
            if state.is_paced {
                let key = format!("unique:{}", state.calls.all.len());
                state.calls.request(service, &key, Mode::Empty);
            }
        }
    }

    /// Writes on behalf of a block for as long as its work is pinned, even if its holder is paused.
    pub(super) fn run_block(&self, id: usize, token: u64) {
        let index = self.state().start_block(id, token);
        if self.state().calls.all[id].mode != Mode::Empty {
            self.write(index);
        }
        while self.state().running[&index].is_pinned {
            thread::sleep(WRITE_INTERVAL);
            self.write(index);
        }
        self.state().running.remove(&index);
    }
}

impl State {
    fn start_block(&mut self, id: usize, token: u64) -> usize {
        let Call { service, key, mode, .. } = &self.calls.all[id];
        let (service, is_pinned) = (service.clone(), *mode == Mode::Pinned);
        let index = self.start(&service, Grant { key: key.clone(), token, generation: token, slot: 0 });
        self.running.entry(index).and_modify(|control| control.is_pinned = is_pinned);
        self.calls.all[id].work = Some(index);
        index
    }

    /// Records an outcome as the end of the call's work, or as an error.
    pub(super) fn end_call(&mut self, id: usize, kind: &str, message: String) {
        let call = &mut self.calls.all[id];
        call.has_returned = true;
        match (kind, call.work) {
            ("skipped", None) if call.mode == Mode::Try => {}
            ("ok" | "not_held", Some(index)) => {
                let was_running = self.running.get_mut(&index).map(|it| it.is_pinned = false).is_some();
                let work = &mut self.record.work[index];
                work.end = Some(if was_running { End::Returned } else { End::Completed });
                work.loss = (kind == "not_held").then_some(message);
            }
            (_, work) => {
                // The test needs the block of each call that it requests, so it retries as a program would.
                if kind == "busy" && work.is_none() {
                    call.has_returned = false;
                    self.calls.pending.push(id);
                }
                let service = call.service.clone();
                let suffix = if work.is_some() { "_after_block" } else { "" };
                self.report(&service, &format!("{kind}{suffix}"), message);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::violations;
    use crate::record::Impact;

    /// The violations of one call. `block` is the allowed impact on its block, if that ran.
    fn check(mode: Mode, block: Option<Impact>, kind: &str) -> Vec<String> {
        let mut state = State::default();
        let id = state.calls.request("a", "key", mode);
        if let Some(impact) = block {
            let index = state.start_block(id, 1);
            state.allow(index, impact);
            state.running.remove(&index);
        }
        state.end_call(id, kind, String::new());
        violations(&state.record)
    }

    #[test]
    fn only_the_right_outcomes_pass() {
        let cases = [
            (Mode::Short, None, &["timeout", "busy"][..]),
            (Mode::Try, None, &["skipped", "timeout", "busy"]),
            (Mode::Try, Some(Impact::None), &["ok"]),
            (Mode::Pinned, Some(Impact::None), &["ok"]),
            (Mode::Pinned, Some(Impact::Loss), &["not_held"]),
        ];
        for (mode, block, valid) in cases {
            for kind in ["ok", "skipped", "not_held", "timeout", "busy", "indeterminate", "other"] {
                assert_eq!(check(mode, block, kind).is_empty(), valid.contains(&kind), "{kind}, {block:?}");
            }
        }
    }
}
