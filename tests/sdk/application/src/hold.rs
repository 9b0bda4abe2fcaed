//! The test of `hold`. Each phase applies to all holders at once, and each holder has its own key in it.

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use ticketing_chaos::Proxy;

use crate::deployment::Deployment;
use crate::events::{links, stall};
use crate::record::{EXCLUSIVE, Grant, Impact};
use crate::servers::Servers;
use crate::service::Scope;
use crate::store::calls::{Call, Mode};

/// The default lease of `hold`.
const LEASE: Duration = Duration::from_secs(30);

const OUTAGE: Duration = Duration::from_secs(15);

/// The lease time left when an outage starts. The renewal is due at 20 s.
const OUTAGE_START: Duration = Duration::from_millis(20_400);

/// The number of callers in a holder.
const CALLERS: usize = 3;

struct Test<'a> {
    deployment: &'a mut Deployment,
    start: Instant,
    holders: Vec<String>,
    /// Part of every key, so that no round reuses one.
    round: usize,
}

pub(crate) fn run(deployment: &mut Deployment, is_long: bool) {
    let mut test = Test { holders: deployment.names(), deployment, start: Instant::now(), round: 0 };
    // Every client connects here, so that no `try_hold` depends on the duration of its startup.
    test.circulate(|deployment| deployment.wait_progress(&[EXCLUSIVE]));
    test.run_job_once();
    test.lose("released", Servers::release);
    test.lose("revoked", Servers::force_release);
    test.survive_server_faults(if is_long { (2, 10) } else { (1, 2) });
    if is_long {
        test.survive_outage("refused", refuse);
        test.survive_outage("stalled", stall);
        test.pause();
    }
    let all: Vec<_> = (0..test.deployment.store.state().calls.all.len()).collect();
    test.wait_each(&all, "return", |call| call.has_returned);
    deployment.audit();
}

/// Applies the phases that need no fault to the holders of the soak test.
pub(crate) fn run_round(deployment: &mut Deployment, round: usize, start: Instant) {
    let holders = deployment.holders.iter().map(|holder| holder.name.clone()).collect();
    let mut test = Test { deployment, start, holders, round };
    test.lose("released", Servers::release);
    test.lose("revoked", Servers::force_release);
    test.run_job_once();
}

impl Test<'_> {
    fn key(&self, phase: &str, holder: &str) -> String {
        format!("{phase}:{holder}:{}", self.round)
    }

    fn announce(&self, phase: &str) {
        println!("{:6.1} s  {phase}", self.start.elapsed().as_secs_f64());
    }

    /// Requests a call from each holder, on its own key. Returns their IDs.
    fn request(&self, phase: &str, mode: Mode) -> Vec<usize> {
        let calls = &mut self.deployment.store.state().calls;
        self.holders.iter().map(|name| calls.request(name, &self.key(phase, name), mode)).collect()
    }

    /// Starts a pinned block in each holder, and returns that work.
    fn pin(&mut self, phase: &str) -> Vec<usize> {
        self.announce(phase);
        let ids = self.request(phase, Mode::Pinned);
        self.wait_each(&ids, "start its block", |call| call.work.is_some());
        ids.iter().filter_map(|&id| self.deployment.store.state().calls.all[id].work).collect()
    }

    fn unpin(&self, work: &[usize]) {
        let running = &mut self.deployment.store.state().running;
        work.iter().for_each(|&index| _ = running.entry(index).and_modify(|it| it.is_pinned = false));
    }

    /// Lets the blocks return. The checker then compares each outcome with the allowed impact.
    fn end(&mut self, work: &[usize]) {
        self.unpin(work);
        self.deployment.wait_each(work, "report its outcome", |work| work.end.is_some());
    }

    fn wait_each(&mut self, ids: &[usize], what: &str, condition: fn(&Call) -> bool) {
        for &id in ids {
            let what = format!("{} to {what}", self.deployment.store.state().calls.all[id]);
            self.deployment.wait(&what, |this| condition(&this.store.state().calls.all[id]));
        }
    }

    /// Runs `action` while all idle callers compete for the shared key, so that requests are in flight.
    fn circulate(&mut self, action: impl FnOnce(&mut Deployment)) {
        self.deployment.store.state().calls.circulates = true;
        action(self.deployment);
        self.deployment.store.state().calls.circulates = false;
    }

    /// The second round starts after the job has ended, so only the minimum hold can exclude it.
    fn run_job_once(&mut self) {
        self.announce("job");
        for _ in 0..2 {
            let ids: Vec<_> = (0..CALLERS).flat_map(|_| self.request("job", Mode::Try)).collect();
            self.wait_each(&ids, "return", |call| call.has_returned);
        }
        let record = &self.deployment.store.state().record;
        for name in &self.holders {
            let key = self.key("job", name);
            let runs = record.work.iter().filter(|work| work.grant.key == key).count();
            assert_eq!(runs, 1, "{name} ran its job {runs} times");
        }
    }

    /// Starts blocks that will lose their locks.
    fn pin_for_loss(&mut self, phase: &str) -> Vec<usize> {
        let work = self.pin(phase);
        work.iter().for_each(|&index| self.deployment.store.state().allow(index, Impact::Loss));
        work
    }

    /// Releases the locks of running blocks, and lets another holder write under each before they return.
    fn lose(&mut self, phase: &str, release: fn(&Servers, &Grant)) {
        let (work, names) = (self.pin_for_loss(phase), self.holders.clone());
        let mut successors = Vec::new();
        for (&index, successor) in work.iter().zip(names.iter().cycle().skip(1)) {
            let grant = self.deployment.work(index).grant;
            release(&self.deployment.servers, &grant);
            successors.push(self.deployment.store.state().calls.request(successor, &grant.key, Mode::Short));
        }
        self.wait_each(&successors, "return", |call| call.has_returned);
        // Simulates a write that was delayed until after the successor's.
        work.iter().for_each(|&index| self.deployment.store.write(index));
        self.end(&work);
    }

    /// One block per holder spans all faults and a later renewal. Every holder makes progress after each fault.
    fn survive_server_faults(&mut self, (restarts, crashes_per_restart): (usize, usize)) {
        let (work, start) = (self.pin("healthy"), self.start);
        let crashes = vec![("leader crash", Servers::crash_leader as fn(&mut Servers)); crashes_per_restart];
        let faults = [crashes, vec![("rolling restart", Servers::rolling_restart)]].concat().repeat(restarts);
        let mut recovered = start;
        self.circulate(|deployment| {
            for (name, fault) in faults {
                deployment.wait_progress(&[EXCLUSIVE]);
                println!("{:6.1} s    {name}", start.elapsed().as_secs_f64());
                fault(&mut deployment.servers);
                recovered = Instant::now();
            }
            deployment.wait_progress(&[EXCLUSIVE]);
        });
        self.deployment.wait_leases_beyond(&work, recovered + LEASE);
        self.deployment.confirm_held(&work);
        self.end(&work);
    }

    fn survive_outage(&mut self, phase: &str, set_down: fn(&Proxy, bool)) {
        let work = self.pin(phase);
        let expiry = |&index| self.deployment.servers.expiry(&self.deployment.work(index).grant);
        let expiries: BTreeSet<_> = work.iter().filter_map(expiry).collect();
        let start = *expiries.first().expect("a held lock") - OUTAGE_START;
        println!(
            "{:10}at most {:.1?} of a lease is left at its start",
            "",
            *expiries.last().unwrap() - start
        );
        for (time, is_down) in [(start, true), (start + OUTAGE, false)] {
            thread::sleep(time.saturating_duration_since(Instant::now()));
            links(self.deployment).for_each(|link| set_down(link, is_down));
        }
        self.deployment.wait_leases_beyond(&work, start + OUTAGE / 2 + LEASE);
        self.deployment.confirm_held(&work);
        self.end(&work);
    }

    /// The blocks return as soon as they resume, and no server is reachable. Only the clock can reveal the loss.
    fn pause(&mut self) {
        let work = self.pin_for_loss("paused");
        self.signal(Signal::STOP);
        self.unpin(&work);
        for &index in &work {
            let grant = self.deployment.work(index).grant;
            self.deployment.wait("the leases to expire", |this| this.servers.expiry(&grant).is_none());
        }
        links(self.deployment).for_each(|link| refuse(link, true));
        self.signal(Signal::CONT);
        self.end(&work);
        links(self.deployment).for_each(|link| refuse(link, false));
        self.circulate(|deployment| deployment.wait_progress(&[EXCLUSIVE]));
    }

    fn signal(&mut self, signal: Signal) {
        self.deployment.services.iter_mut().for_each(|service| service.signal(signal, Scope::Tree));
    }
}

fn refuse(link: &Proxy, is_down: bool) {
    link.refuse(is_down);
    if is_down {
        link.cut();
    }
}
