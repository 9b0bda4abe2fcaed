//! The running system, and the conditions that events wait for.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use signal_hook::consts::{SIGINT, SIGTERM};

use crate::check;
use crate::record::{End, Exit, Impact, KEYS, Work, limit};
use crate::servers::{Servers, Topology};
use crate::service::{Scope, Service};
use crate::store::Store;

/// The liveness deadline of every wait.
const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct Deployment {
    pub(crate) services: Vec<Service>,
    /// The holders that run alongside the services in the soak test. No event targets them.
    pub(crate) holders: Vec<Service>,
    pub(crate) servers: Servers,
    pub(crate) store: Arc<Store>,
    /// The services have their own process groups, so Ctrl-C must unwind to stop them.
    is_interrupted: Arc<AtomicBool>,
    next_check: Instant,
}

impl Deployment {
    pub(crate) fn start(
        services: &[(String, String)],
        holders: &[(String, String)],
        directory: &Path,
        topology: Topology,
    ) -> Self {
        let is_interrupted = Arc::default();
        for signal in [SIGINT, SIGTERM] {
            signal_hook::flag::register(signal, Arc::clone(&is_interrupted)).unwrap();
        }
        let store = thread::spawn(Store::start);
        let (servers, store) = (Servers::start(directory, topology), store.join().unwrap());
        let start = |name: &str, command| Service::start(name, command, &servers, store.address, directory);
        let services = services.iter().map(|(name, command)| start(name, command)).collect();
        let holders = holders.iter().map(|(name, command)| start(&format!("{name}.hold"), command)).collect();
        Self { services, holders, servers, store, is_interrupted, next_check: Instant::now() }
    }

    /// Checks the record. That of a soak test is long, so its checks may take only 2% of the time.
    fn check(&mut self) {
        let (state, start) = (self.store.state(), Instant::now());
        if !state.is_paced || start >= self.next_check {
            assert_none(&check::violations(&state.record));
            self.next_check = start + start.elapsed() * 50;
        }
    }

    /// Polls for a condition, and fails at the first violation.
    #[track_caller]
    pub(crate) fn wait(&mut self, what: &str, mut condition: impl FnMut(&mut Self) -> bool) {
        let start = Instant::now();
        loop {
            let is_met = condition(self);
            assert!(!self.is_interrupted.load(Ordering::Relaxed), "interrupted while waiting for {what}");
            self.check();
            for service in
                self.services.iter_mut().chain(&mut self.holders).filter(|service| !service.may_exit)
            {
                if let Some(status) = service.exit_status() {
                    panic!("{} exited unexpectedly: {status}", service.name);
                }
            }
            if is_met {
                return;
            }
            assert!(start.elapsed() < TIMEOUT, "timed out waiting for {what}");
            thread::sleep((start.elapsed() / 8).clamp(Duration::from_millis(10), Duration::from_millis(100)));
        }
    }

    #[track_caller]
    pub(crate) fn wait_each(&mut self, work: &[usize], what: &str, condition: impl Fn(&Work) -> bool) {
        for &index in work {
            self.wait(&format!("{} to {what}", self.work(index)), |this| condition(&this.work(index)));
        }
    }

    pub(crate) fn work(&self, index: usize) -> Work {
        self.store.state().record.work[index].clone()
    }

    pub(crate) fn pinned_work(&self) -> Vec<usize> {
        self.store.state().pinned_work().map(|(index, _)| index).collect()
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.services.iter().map(|service| service.name.clone()).collect()
    }

    /// Waits until every service has completed new work on each of these keys.
    pub(crate) fn wait_progress(&mut self, keys: &[&str]) {
        self.wait_progress_of(|_| true, keys);
    }

    pub(crate) fn wait_progress_of(&mut self, is_selected: fn(&String) -> bool, keys: &[&str]) {
        self.store.state().pinned.clear();
        self.store.state().unpin(|work| keys.contains(&work.grant.key.as_str()));
        let since = self.store.state().record.work.len();
        for name in self.names().into_iter().filter(is_selected) {
            for &key in keys {
                self.wait(&format!("{name} to complete work on {key}"), |this| {
                    let is_wanted = |work: &Work| work.service == name && work.grant.key == key;
                    let new = &this.store.state().record.work[since..];
                    new.iter().any(|work| is_wanted(work) && work.end == Some(End::Completed))
                });
            }
        }
    }

    /// Passes the locks on until the target is the leader and holds both other keys. Returns that work, pinned.
    pub(crate) fn aim(&mut self, target: usize) -> [usize; 3] {
        let name = self.services[target].name.clone();
        self.store.state().pinned = vec![name.clone()];
        // Work that an earlier event has hit cannot be used again.
        self.store.state().unpin(|work| work.service != name || work.allowed != Impact::None);
        KEYS.map(|key| {
            let mut found = None;
            self.wait(&format!("{name} to start work on {key}"), |this| {
                found =
                    this.store.state().pinned_work().find(|(_, work)| work.grant.key == key).map(|it| it.0);
                found.is_some()
            });
            found.unwrap()
        })
    }

    /// Pins all new work, and waits until all keys are fully held and every service holds or awaits `queued`.
    pub(crate) fn settle(&mut self, queued: &[&str]) {
        self.store.state().pinned = self.names();
        let services = self.services.len();
        for key in KEYS {
            self.wait(&format!("every service to hold or await {key}"), |this| {
                let is_working =
                    |(_, work): &(usize, &Work)| work.grant.key == key && work.accepted_writes > 0;
                let holders = this.store.state().pinned_work().filter(is_working).count();
                holders >= limit(key).min(services)
                    && (!queued.contains(&key) || this.servers.owners(key).len() >= services)
            });
        }
    }

    /// Lets pinned work take a few more steps, then checks that the leader still lists its grants.
    pub(crate) fn confirm_held(&mut self, work: &[usize]) {
        let goals: Vec<_> = work.iter().map(|&index| (index, self.work(index).accepted_writes + 3)).collect();
        for (index, goal) in goals {
            self.wait_each(&[index], "continue", |work| work.accepted_writes >= goal);
        }
        for &index in work {
            let is_listed = self.servers.expiry(&self.work(index).grant).is_some();
            self.store.state().record.work[index].ran_unlocked |= !is_listed;
        }
        assert_none(&check::violations(&self.store.state().record));
    }

    /// Waits until renewals have extended the leases of this work beyond `time`.
    pub(crate) fn wait_leases_beyond(&mut self, work: &[usize], time: Instant) {
        for &index in work {
            let work = self.work(index);
            self.wait(&format!("{work} to renew"), |this| this.servers.expiry(&work.grant) > Some(time));
        }
    }

    pub(crate) fn terminate(&mut self, target: usize, scope: Scope) {
        self.store.state().allow_stop(&self.services[target].name);
        self.services[target].signal(Signal::TERM, scope);
    }

    /// Lets the work of terminated services complete, and records the locks that are held after their exit.
    pub(crate) fn wait_exit(&mut self, targets: &[usize]) {
        let stopping = self.store.state().stopping.clone();
        self.store.state().pinned.retain(|service| !stopping.contains(service));
        self.store.state().unpin(|work| stopping.contains(&work.service));
        for &target in targets {
            let name = self.services[target].name.clone();
            self.wait(&format!("{name} to exit"), |this| this.services[target].exit_status().is_some());
            let status = self.services[target].exit_status().unwrap();
            assert!(status.success(), "{name} failed after SIGTERM: {status}");
        }
        let held: Vec<_> = self.servers.leases().into_keys().collect();
        let state = &mut *self.store.state();
        state
            .record
            .exits
            .extend(state.stopping.drain(..).map(|service| Exit { service, held: held.clone() }));
    }

    /// Stops all services at once, and audits the run.
    pub(crate) fn finish(&mut self) {
        let all: Vec<_> = (0..self.services.len()).collect();
        all.iter().for_each(|&target| self.terminate(target, Scope::Process));
        self.wait_exit(&all);
        self.audit();
    }

    pub(crate) fn audit(&mut self) {
        self.wait("all work to end", |this| this.store.state().running.is_empty());
        assert_none(&check::final_violations(&self.store.state().record, &self.store.database.rows()));
    }
}

#[track_caller]
fn assert_none(violations: &[String]) {
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}
