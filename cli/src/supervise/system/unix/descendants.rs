//! Finds and signals the command and its descendants, except daemons, which have called `setsid`.
//!
//! One process group does not contain them: `timeout` and shells with job control create their own. A new
//! session would, but the command would lose the terminal. A scan of this session therefore follows parent
//! links from the known groups, from the supervisor, which adopts orphans, and from the processes with the
//! supervisor's mark, which identifies orphans once the supervisor is dead.
//!
//! `su` and `sudo` also call `setsid`, for a job that they wait for. Such a session is followed until that job
//! exits, and after a stop request until it is empty. It is recognized only while its `su` is running, so the
//! daemon of `su -c 'daemon &'` can survive.
//!
//! Signals go to whole groups where possible, because a concurrent fork cannot evade those.

use std::collections::{HashMap, HashSet};

use rustix::io::Errno;
use rustix::process::{Pid, Signal, getpid, getppid, kill_process_group, test_kill_process_group};

use crate::supervise::system::unix::process_table::{self, Mark, Process, ProcessTable, SHELLS};

/// How to recognize the descendants of a supervisor's commands.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ancestry {
    pub(crate) mark: Mark,
    /// The supervisor, if all of its children except the guard descend from a command.
    pub(crate) adopter: Option<Pid>,
}

/// The last observation of a group's leader. A different process with its PID shows that the ID was reused.
#[derive(Clone, Copy, Debug)]
enum Leader {
    Present { start_time: Option<u64> },
    Gone,
}

impl Leader {
    fn of(group: Pid) -> Self {
        if process_table::exists(group) {
            Self::Present { start_time: process_table::start_time(group) }
        } else {
            Self::Gone
        }
    }

    /// Observes the leader again. Returns whether the ID still belongs to the same group.
    fn update(&mut self, group: Pid) -> bool {
        if test_kill_process_group(group) == Err(Errno::SRCH) {
            return false;
        }
        match (*self, Self::of(group)) {
            (Self::Gone, Self::Present { .. }) => false,
            (Self::Present { start_time: Some(before) }, Self::Present { start_time: now }) => {
                now.is_none_or(|now| now == before)
            }
            (_, now) => {
                *self = now;
                true
            }
        }
    }
}

/// The processes of one command.
#[derive(Debug)]
pub(crate) struct Descendants<'a> {
    table: &'a mut ProcessTable,
    ancestry: Ancestry,
    guard: Option<Pid>,
    /// The command's own group, until it is empty.
    main: Option<Pid>,
    /// The non-empty groups that belong to the command, including `main`.
    groups: HashMap<Pid, Leader>,
    /// The session of `ticketing`.
    session: Option<Pid>,
    /// The leaders of the followed sessions, with their start times. With `--foreground`, the first process counts
    /// as one, because no group identifies it and it can call `setsid`.
    followed: HashMap<Pid, Option<u64>>,
    /// The `su` of each session that a scan has found.
    launchers: HashMap<Pid, Pid>,
    /// A process that was last seen running. While it still is, [`is_empty`](Self::is_empty) needs no scan.
    survivor: Option<Process>,
}

impl<'a> Descendants<'a> {
    /// `main` is the command's first process.
    pub(crate) fn new(table: &'a mut ProcessTable, ancestry: Ancestry, main: Option<Pid>) -> Self {
        // The start time is read later, which spares a short command the cost.
        let groups = main.into_iter().map(|group| (group, Leader::Present { start_time: None })).collect();
        let session = Process::of(getpid()).and_then(|this| this.session);
        let first = main.and_then(Process::of);
        let mut this = Self {
            table,
            ancestry,
            guard: None,
            main,
            groups,
            session,
            followed: HashMap::new(),
            launchers: HashMap::new(),
            survivor: first,
        };
        this.follow(first.filter(|it| it.group != it.pid || it.session != session).map(|it| it.pid));
        this
    }

    /// The followed sessions.
    pub(crate) fn sessions(&self) -> impl Iterator<Item = Pid> {
        self.followed.keys().copied()
    }

    /// Adds to the followed sessions.
    pub(crate) fn follow(&mut self, sessions: impl IntoIterator<Item = Pid>) {
        for leader in sessions {
            self.followed.entry(leader).or_insert_with(|| process_table::start_time(leader));
        }
    }

    /// Forgets the followed sessions, except for `kept`. A scan finds those again whose `su` is still running.
    pub(crate) fn unfollow(&mut self, kept: &[Pid]) {
        if self.followed.extract_if(|leader, _| !kept.contains(leader)).count() > 0 {
            self.groups.retain(|group, _| Some(*group) == self.main);
        }
    }

    /// Forgets the sessions whose leader and `su` have both exited. What remains in them is a daemon.
    pub(crate) fn unfollow_finished(&mut self) {
        let is_finished = |leader: &Pid| {
            self.launchers
                .get(leader)
                .is_some_and(|&su| ![su, *leader].into_iter().any(process_table::exists))
        };
        let kept: Vec<_> = self.sessions().filter(|leader| !is_finished(leader)).collect();
        self.unfollow(&kept);
    }

    /// Identifies the supervisor's only child that is not a descendant of the command.
    pub(crate) const fn set_guard(&mut self, guard: Option<Pid>) {
        self.guard = guard;
    }

    /// The command's own process group, unless it is known to be empty.
    pub(crate) const fn main_group(&self) -> Option<Pid> {
        self.main
    }

    /// Forgets empty groups, whose IDs the system can reuse.
    pub(crate) fn prune(&mut self) {
        self.groups.retain(|group, leader| leader.update(*group));
        self.main = self.main.filter(|main| self.groups.contains_key(main));
    }

    /// Whether every process has exited, and the supervisor has reaped its own children.
    ///
    /// A fork cannot hide a process from the supervisor's scan: its topmost ancestor is a child of the
    /// supervisor, and so stays in the table until the supervisor reaps it.
    pub(crate) fn is_empty(&mut self) -> bool {
        self.prune();
        let is_childless = || self.ancestry.adopter.is_some() && !process_table::has_orphans(self.guard);
        if self.groups.is_empty() && self.followed.is_empty() && is_childless() {
            return true;
        }
        let is_running = |it: Process| {
            self.groups.contains_key(&it.group) && it.is_current() && !process_table::has_exited(it.pid)
        };
        if self.survivor.is_some_and(is_running) {
            return false;
        }
        let found = self.scan_with_zombies();
        self.survivor = found.iter().copied().find(is_pending);
        // A group without a visible member is not known to be empty.
        let is_visible = |group: &Pid| found.iter().any(|it| it.group == *group);
        // A zombie may have forked during the scan, before it exited. Only another scan can show that child.
        let is_known =
            |process: &Process| !is_pending(process) && found.iter().any(|it| it.pid == process.pid);
        self.survivor.is_none()
            && self.groups.keys().all(is_visible)
            && (found.is_empty() || self.scan_with_zombies().iter().all(is_known))
    }

    /// Lists the processes that are running or that the supervisor has yet to reap, and records their groups.
    pub(crate) fn scan(&mut self) -> Vec<Process> {
        let mut found = self.scan_with_zombies();
        found.retain(is_pending);
        found
    }

    fn scan_with_zombies(&mut self) -> Vec<Process> {
        self.prune();
        // Otherwise, only Linux has a starting point.
        if self.groups.is_empty() && self.followed.is_empty() && !cfg!(target_os = "linux") {
            return Vec::new();
        }
        // Another start time shows that the ID was reused.
        self.followed
            .retain(|&id, start| process_table::start_time(id).is_none_or(|now| Some(now) == *start));
        let (found, others) = loop {
            let (found, others, sessions) = self.scan_sessions();
            if sessions.is_empty() {
                break (found, others);
            }
            self.follow(sessions);
        };
        self.followed.retain(|&id, _| found.iter().any(|it| it.pid == id || it.session == Some(id)));
        self.launchers.retain(|id, _| self.followed.contains_key(id));
        // A descendant can join a group of unrelated processes, such as that of `ticketing`.
        let shared: HashSet<_> = others.iter().map(|other| other.group).collect();
        for process in &found {
            let group = process.group;
            let is_ours = process.pid == group || !shared.contains(&group);
            // Signaling process group 1 is `kill(-1)`, which would reach every process.
            if is_ours && group != Pid::INIT && !self.groups.contains_key(&group) {
                let leader = Leader::of(group);
                if process.is_current() {
                    self.groups.insert(group, leader);
                }
            }
        }
        found
    }

    /// Returns the command's processes in the known sessions, the others there, and further sessions to follow.
    fn scan_sessions(&mut self) -> (Vec<Process>, Vec<Process>, Vec<Pid>) {
        let is_followed =
            |it: &Process| it.session.iter().chain([&it.pid]).any(|id| self.followed.contains_key(id));
        let is_inside = |it: &Process| it.session == self.session || is_followed(it);
        let mut all = self.table.scan(|it| is_inside(it) || it.session == Some(it.pid));
        if all.is_empty() {
            // The table is unavailable.
            all.extend(self.sessions().chain([getpid()]).filter_map(Process::of));
        }
        let (mut others, mut leaders): (Vec<_>, Vec<_>) = all.into_iter().partition(is_inside);
        let found = extract_trees(&mut others, |it| is_followed(it) || self.is_known(it));
        leaders.retain(|leader| found.iter().any(|it| Some(it.pid) == leader.parent) && is_job(leader));
        self.launchers.extend(leaders.iter().filter_map(|it| Some((it.pid, it.parent?))));
        (found, others, leaders.iter().map(|leader| leader.pid).collect())
    }

    /// Whether the process is a descendant by its group, its mark or its adoption.
    fn is_known(&self, process: &Process) -> bool {
        // Checked after a scan, so that the supervisor's PID cannot have been reused during it.
        let is_adopter =
            |pid| Some(pid) == self.ancestry.adopter && (pid == getpid() || Some(pid) == getppid());
        self.groups.contains_key(&process.group)
            || process.mark == Some(self.ancestry.mark)
            || process.parent.is_some_and(is_adopter) && Some(process.pid) != self.guard
    }

    /// One descendant of each other session.
    pub(crate) fn detached(&mut self) -> Vec<Process> {
        let mut all = self.table.scan(|it| it.session != self.session);
        let mut sessions = HashSet::new();
        extract_trees(&mut all, |it| self.is_known(it))
            .into_iter()
            .filter(|it| sessions.insert(it.session))
            .collect()
    }

    /// Whether `group` is `job`, or belongs to the command of any `ticketing` in it.
    pub(crate) fn is_part_of(&mut self, job: Pid, group: Pid) -> bool {
        let is_command =
            |it: &Process| it.group == group && (it.mark.is_some() || !cfg!(target_os = "linux"));
        if group == job || self.groups.contains_key(&group) {
            return true;
        }
        let mut all = self.table.scan(|it| it.session == self.session);
        extract_trees(&mut all, |it| it.group == job).iter().any(is_command)
    }

    /// Whether the process belongs to the command of another `ticketing` among the descendants.
    pub(crate) fn is_nested(&self, process: &Process) -> bool {
        process.mark.is_some_and(|mark| mark != self.ancestry.mark)
    }

    /// Sends a signal to the command's own process group.
    pub(crate) fn signal_main(&mut self, signal: Signal) {
        self.prune();
        if let Some(main) = self.main {
            // Fails if the group is empty or this user may not signal any of its members.
            let _ = kill_process_group(main, signal);
        }
    }

    /// Sends a signal to the groups of these processes, except the command's own.
    pub(crate) fn signal_others(&mut self, signal: Signal, processes: &[Process]) {
        let mut signalled: HashSet<_> = self.main.into_iter().collect();
        for process in processes {
            let group = process.group;
            if let Some(leader) = self.groups.get_mut(&group) {
                if signalled.insert(group) && leader.update(group) {
                    let _ = kill_process_group(group, signal);
                }
            } else {
                process.signal(signal);
            }
        }
    }

    /// Sends SIGKILL to every process. Repeat it, because a process can create a group during the scan.
    pub(crate) fn kill(&mut self) {
        // A scan takes time, and killing first would break the parent links.
        self.signal_groups(Signal::STOP);
        let found = self.scan();
        self.signal_others(Signal::KILL, &found);
        self.signal_groups(Signal::KILL);
    }

    fn signal_groups(&mut self, signal: Signal) {
        for (&group, leader) in &mut self.groups {
            if leader.update(group) {
                let _ = kill_process_group(group, signal);
            }
        }
    }
}

/// Whether to wait for the process. Another parent, such as a daemon, may never reap its zombie.
fn is_pending(process: &Process) -> bool {
    !process.has_exited || process.parent == Some(getpid())
}

/// Removes and returns the roots and their descendants.
fn extract_trees(all: &mut Vec<Process>, is_root: impl Fn(&Process) -> bool) -> Vec<Process> {
    let mut found: Vec<_> = all.extract_if(.., |process| is_root(process)).collect();
    let mut known = 0;
    while known < found.len() {
        let parents: HashSet<_> = found.iter().skip(known).map(|process| Some(process.pid)).collect();
        known = found.len();
        found.extend(all.extract_if(.., |other| parents.contains(&other.parent)));
    }
    found
}

/// Whether a privileged parent has started this session for another user, as `su` does, or on a new terminal, as
/// `sudo` does. A daemon has no terminal.
fn is_job(leader: &Process) -> bool {
    let Some(parent @ (_, 0)) = leader.parent.and_then(process_table::users) else { return false };
    // `setsid daemon &` can change its user too. Its parent is a shell, unless that has called `exec`, and `&` makes
    // it ignore SIGQUIT.
    let is_daemon = leader.parent.and_then(process_table::program).is_some_and(|program| {
        SHELLS.contains(&program.as_str())
            || leader.ignores(Signal::QUIT) && !["runuser", "su", "sudo"].contains(&program.as_str())
    });
    !is_daemon
        && (leader.has_terminal || process_table::users(leader.pid).is_some_and(|users| users != parent))
}
