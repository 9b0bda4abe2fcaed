//! The resource that the locks protect. It records the services' work, paces it, and writes to the database.
//!
//! Work waits for each reply, so a recorded interval lies within the real one, and a recorded overlap is real.

pub(crate) mod calls;

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use self::calls::Calls;
use crate::database::Database;
use crate::record::{End, Error, Grant, Impact, KEYS, Record, Work};

/// The duration of a step, except for the last one.
const STEP: Duration = Duration::from_millis(50);

/// The duration of every step while the load is paced.
const PACED_STEP: Duration = Duration::from_millis(400);

pub(crate) struct Store {
    pub(crate) address: SocketAddr,
    pub(crate) database: Database,
    state: Mutex<State>,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) record: Record,
    /// Keyed by the index of the work in the record.
    pub(crate) running: BTreeMap<usize, Control>,
    /// The services whose new work is pinned.
    pub(crate) pinned: Vec<String>,
    /// The services that have received SIGTERM and not yet exited.
    pub(crate) stopping: Vec<String>,
    /// The current event is a crash of the cluster's leader.
    pub(crate) leader_crashes: bool,
    /// The load of the soak test: work is slower, and idle callers get calls on new keys at a steady rate.
    pub(crate) is_paced: bool,
    pub(crate) calls: Calls,
}

/// The instructions for running work.
#[derive(Default)]
pub(crate) struct Control {
    /// Pinned work continues indefinitely. Other work completes with its next step.
    pub(crate) is_pinned: bool,
    /// Replaces the next `more`.
    pub(crate) command: Option<&'static str>,
    is_done: bool,
}

impl Store {
    pub(crate) fn start() -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let store = Arc::new(Self { address, database: Database::start(), state: Mutex::default() });
        let shared = Arc::clone(&store);
        thread::spawn(move || {
            for stream in listener.incoming() {
                let (store, stream) = (Arc::clone(&shared), stream.unwrap());
                thread::spawn(move || store.serve(&stream));
            }
        });
        store
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes a fenced write with the grant of this work.
    pub(crate) fn write(&self, index: usize) {
        let grant = self.state().record.work[index].grant.clone();
        let is_accepted = self.database.write(&grant);
        let work = &mut self.state().record.work[index];
        *if is_accepted { &mut work.accepted_writes } else { &mut work.rejected_writes } += 1;
    }

    fn serve(&self, mut stream: &TcpStream) {
        let mut work = None;
        for line in BufReader::new(stream).lines().map_while(Result::ok) {
            let mut reply = "ok".to_owned();
            match (&line.split_whitespace().collect::<Vec<_>>()[..], work) {
                (["start", service, fields @ ..], None) if let Some(grant) = Grant::parse(fields) => {
                    work = Some(self.state().start(service, grant));
                }
                (["step", "running"], Some(index)) => reply = self.step(index, false).to_owned(),
                (["step", "stopping"], Some(index)) => reply = self.step(index, true).to_owned(),
                (["lost", reason @ ..], Some(index)) => {
                    self.state().record.work[index].loss = Some(reason.join(" "));
                }
                (["end"], Some(index)) => {
                    self.state().end(index, End::Returned);
                    work = None;
                }
                (["error", service, kind, message @ ..], None) => {
                    self.state().report(service, kind, message.join(" "));
                }
                (["next", service], None) => reply = self.next_call(service),
                (["work", id, token], None) if let (Ok(id), Ok(token)) = (id.parse(), token.parse()) => {
                    self.run_block(id, token);
                }
                (["outcome", id, kind, message @ ..], None) if let Ok(id) = id.parse() => {
                    self.state().end_call(id, kind, message.join(" "));
                }
                _ => self.state().report("the store", "invalid_request", line.clone()),
            }
            // After a failed write, the next read fails too.
            let _ = stream.write_all(format!("{reply}\n").as_bytes());
        }
        if let Some(index) = work {
            self.state().end(index, End::Disconnected);
        }
    }

    fn step(&self, index: usize, is_stopping: bool) -> &'static str {
        self.state().record.work[index].saw_stop |= is_stopping;
        self.write(index);
        if self.state().is_paced {
            thread::sleep(PACED_STEP);
        } else if self.state().running[&index].is_pinned {
            thread::sleep(STEP);
        }
        let mut state = self.state();
        let control = state.running.get_mut(&index).unwrap();
        control.is_done = !control.is_pinned;
        if control.is_done { "done" } else { control.command.take().unwrap_or("more") }
    }
}

impl State {
    /// Lets the selected work complete.
    pub(crate) fn unpin(&mut self, is_selected: impl Fn(&Work) -> bool) {
        for (&index, control) in &mut self.running {
            control.is_pinned &= !is_selected(&self.record.work[index]);
        }
    }

    /// The pinned work, with its indexes.
    pub(crate) fn pinned_work(&self) -> impl Iterator<Item = (usize, &Work)> {
        let pinned = self.running.iter().filter(|(_, control)| control.is_pinned);
        pinned.map(|(&index, _)| (index, &self.record.work[index]))
    }

    /// Declares that an event is about to affect this work.
    pub(crate) fn allow(&mut self, index: usize, impact: Impact) {
        self.record.work[index].allowed = impact;
    }

    /// Declares that a service is about to receive SIGTERM.
    pub(crate) fn allow_stop(&mut self, service: &str) {
        self.stopping.push(service.to_owned());
        for work in self.record.work.iter_mut().filter(|work| work.end.is_none() && work.service == service) {
            work.allowed = Impact::Stop;
        }
    }

    fn impact_on(&self, service: &str) -> Impact {
        if self.stopping.iter().any(|stopping| stopping == service) { Impact::Stop } else { Impact::None }
    }

    fn start(&mut self, service: &str, grant: Grant) -> usize {
        let allowed = self.impact_on(service);
        let (service, all) = (service.to_owned(), &mut self.record.work);
        let competes =
            |&other: &usize| all[other].grant.key == grant.key && all[other].allowed != Impact::Loss;
        let concurrent = self.running.keys().copied().filter(competes).collect();
        self.running
            .insert(all.len(), Control { is_pinned: self.pinned.contains(&service), ..Control::default() });
        all.push(Work { service, grant, concurrent, allowed, ..Work::default() });
        all.len() - 1
    }

    fn end(&mut self, index: usize, end: End) {
        let is_done = self.running.remove(&index).is_some_and(|control| control.is_done);
        self.record.work[index].end =
            Some(if is_done && end == End::Returned { End::Completed } else { end });
    }

    fn report(&mut self, service: &str, kind: &str, message: String) {
        // A report names no key, so it may concern the latest work on any of them.
        let latest =
            |key| self.record.work.iter().rfind(|work| work.service == service && work.grant.key == key);
        let allowed = KEYS
            .into_iter()
            .filter_map(latest)
            .map(|work| work.allowed)
            .fold(self.impact_on(service), Ord::max);
        self.record.errors.push(Error {
            service: service.to_owned(),
            kind: kind.to_owned(),
            message,
            allowed,
            follows_leader_crash: self.leader_crashes,
        });
    }
}
