//! A request to stop, which is delivered to every process of the command.

use std::collections::HashSet;

use rustix::process::{Pid, Signal};

use crate::supervise::system::unix::descendants::Descendants;
use crate::supervise::system::unix::process_table::Process;

/// A signal that asks the command to exit, and its recipients.
#[derive(Debug)]
pub(crate) struct Stop {
    signal: Signal,
    /// The process groups that have received the signal.
    groups: HashSet<Pid>,
    /// The processes that did not ignore the signal. A shell starts background jobs with SIGINT and SIGQUIT
    /// ignored, so a wait for those would never end.
    recipients: HashSet<Pid>,
}

impl Stop {
    /// Sends `signal` to every process.
    pub(crate) fn send(descendants: &mut Descendants, signal: Signal) -> Self {
        // Scan first, because the processes that a signal handler starts must not receive the signal.
        let found = descendants.scan();
        descendants.signal_main(signal);
        // A stopped process handles the signal only after it is continued.
        descendants.signal_main(Signal::CONT);
        Self::send_to_others(descendants, signal, descendants.main_group(), found)
    }

    /// Sends `signal`, which the terminal has sent to `group`, to the other groups.
    pub(crate) fn spread(descendants: &mut Descendants, signal: Signal, group: Pid) -> Self {
        let found = descendants.scan();
        // With `--foreground`, a first process such as `timeout` can have left the terminal's group.
        if descendants.main_group().is_some_and(|main| main != group) {
            descendants.signal_main(signal);
            descendants.signal_main(Signal::CONT);
        }
        Self::send_to_others(descendants, signal, Some(group), found)
    }

    fn send_to_others(
        descendants: &mut Descendants,
        signal: Signal,
        group: Option<Pid>,
        mut found: Vec<Process>,
    ) -> Self {
        let groups = group.into_iter().collect();
        let mut stop = Self { signal, groups, recipients: HashSet::new() };
        stop.add_recipients(&found);
        found.retain(|process| Some(process.group) != group);
        // A nested `ticketing` forwards these, and a second one makes many programs abort their drain.
        if [Signal::TERM, Signal::INT, Signal::QUIT].contains(&signal) {
            found.retain(|process| !descendants.is_nested(process));
        }
        stop.deliver(descendants, &found);
        stop
    }

    fn add_recipients(&mut self, processes: &[Process]) {
        let recipients = processes.iter().filter(|process| !process.ignores(self.signal));
        self.recipients.extend(recipients.map(|process| process.pid));
    }

    fn deliver(&mut self, descendants: &mut Descendants, processes: &[Process]) {
        descendants.signal_others(self.signal, processes);
        // A background group stops when it uses the terminal, and would never handle the signal.
        descendants.signal_others(Signal::CONT, processes);
        self.groups.extend(processes.iter().map(|process| process.group));
    }

    /// Signals orphans in groups that were created during or after the first scan, because no parent is left
    /// to stop them. Returns whether any recipient is still running.
    pub(crate) fn follow_up(&mut self, descendants: &mut Descendants) -> bool {
        let found = descendants.scan();
        let mut missed = orphans(&found);
        missed.retain(|process| !self.groups.contains(&process.group));
        self.add_recipients(&missed);
        self.deliver(descendants, &missed);
        found.iter().any(|process| self.recipients.contains(&process.pid))
    }
}

/// The processes whose parent is not among them.
pub(crate) fn orphans(processes: &[Process]) -> Vec<Process> {
    let pids: HashSet<_> = processes.iter().map(|process| process.pid).collect();
    // An unknown parent may be alive.
    let is_orphan = |process: &&Process| process.parent.is_some_and(|parent| !pids.contains(&parent));
    processes.iter().filter(is_orphan).copied().collect()
}
