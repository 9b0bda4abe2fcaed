//! The event loop, and the lifecycle of hosts, processes and descriptors.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash};
use std::io;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::atomic::AtomicUsize;

use rand::SeedableRng;
use rand::rngs::StdRng;

use super::disks::Disks;
use super::epoll::Epolls;
use super::machine::Machine;
use super::names::Names;
use super::network::Network;
use super::scheduler::{Scheduler, Wait};
use crate::types::{Connection, Host, NEVER, ObjectId, Pid, SECOND, Side, SysResult, Tap};

/// Simulated descriptors start here, so that the real kernel rejects one that reaches it.
pub(crate) const FIRST_DESCRIPTOR: i32 = 1 << 30;
/// TCP timers never stop, so a deadlock is a period in which none of them wakes a thread.
const DEADLOCK_TIME: u64 = 3 * 3600 * SECOND;

pub(crate) struct Process {
    pub(crate) host: Host,
    pub(crate) heap_bytes: &'static AtomicUsize,
    pub(crate) has_run_out_of_space: bool,
}

pub(crate) struct Kernel {
    pub(crate) now: u64,
    pub(crate) are_clock_reads_free: bool,
    pub(crate) rng: StdRng,
    pub(crate) digest: DefaultHasher,
    /// Kernel calls since all threads were last blocked.
    pub(crate) busy_calls: u64,
    pub(crate) tap: Option<Tap>,
    pub(crate) machines: Vec<Machine>,
    pub(crate) processes: Vec<Process>,
    pub(crate) scheduler: Scheduler,
    pub(crate) network: Network,
    pub(crate) names: Names,
    pub(crate) disks: Disks,
    pub(crate) epolls: Epolls,
    pub(crate) eventfds: BTreeMap<ObjectId, u64>,
    descriptors: BTreeMap<i32, (Pid, ObjectId)>,
    next_descriptor: i32,
}

impl Kernel {
    pub(crate) fn new(seed: u64, root: PathBuf) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut kernel = Self {
            now: 0,
            are_clock_reads_free: false,
            network: Network::new(StdRng::from_rng(&mut rng)),
            rng,
            digest: DefaultHasher::new(),
            busy_calls: 0,
            tap: None,
            machines: Vec::new(),
            processes: Vec::new(),
            scheduler: Scheduler::new(),
            names: Names::default(),
            disks: Disks::new(root),
            epolls: Epolls::default(),
            eventfds: BTreeMap::new(),
            descriptors: BTreeMap::new(),
            next_descriptor: FIRST_DESCRIPTOR,
        };
        // The controller is an ordinary process on a host that no fault can name.
        let host = kernel.add_host(Ipv4Addr::LOCALHOST, 0, 0);
        kernel.add_process(host);
        kernel
    }

    /// Advances time until a thread is runnable, and makes it current. Returns false on a deadlock.
    pub(crate) fn schedule(&mut self) -> bool {
        let idle_since = self.now;
        loop {
            let next_packet = self.network.advance(self.now);
            while let Some(socket) = self.network.edges.pop() {
                self.notify(socket);
            }
            match self.scheduler.select(self.now, &mut self.rng) {
                Ok(()) => break,
                Err(NEVER) if self.now - idle_since > DEADLOCK_TIME => return false,
                Err(deadline) => (self.now, self.busy_calls) = (deadline.min(next_packet), 0),
            }
        }
        (self.now, self.scheduler.current.id).hash(&mut self.digest);
        true
    }

    pub(crate) fn pid(&self) -> Pid {
        self.scheduler.current.pid
    }

    pub(crate) fn process(&self) -> &Process {
        &self.processes[self.pid().0]
    }

    pub(crate) fn machine(&self) -> &Machine {
        &self.machines[self.process().host.0]
    }

    /// Converts a timeout on the caller's clock to a true time.
    pub(crate) fn deadline(&self, timeout: u64) -> u64 {
        self.machine().deadline(self.now, timeout)
    }

    pub(crate) fn add_host(&mut self, ip: Ipv4Addr, uptime: u64, drift_ppm: i64) -> Host {
        self.machines.push(Machine::new(ip, self.now, uptime, drift_ppm));
        Host(self.machines.len() - 1)
    }

    pub(crate) fn add_process(&mut self, host: Host) -> Pid {
        if self.network.links.powered_off.remove(&host) {
            self.machines[host.0].boot(self.now);
        }
        self.processes.push(Process {
            host,
            heap_bytes: Box::leak(Box::default()),
            has_run_out_of_space: false,
        });
        Pid(self.processes.len() - 1)
    }

    pub(crate) fn kill(&mut self, pid: Pid) {
        self.scheduler.kill(pid);
        self.disks.close_all(pid);
        while let Some((&fd, _)) = self.descriptors.iter().find(|(_, (owner, _))| *owner == pid) {
            self.close(fd);
        }
    }

    pub(crate) fn power_off(&mut self, host: Host) -> io::Result<()> {
        self.network.power_off(host);
        for index in 0..self.processes.len() {
            if self.processes[index].host == host {
                self.kill(Pid(index));
            }
        }
        self.disks.power_off(host, &mut self.rng)
    }

    /// Allocates a descriptor for `object`, or for a new object.
    pub(crate) fn open(&mut self, owner: Pid, object: Option<ObjectId>) -> i32 {
        let fd = self.next_descriptor;
        self.next_descriptor += 1;
        self.descriptors.insert(fd, (owner, object.unwrap_or(fd)));
        fd
    }

    pub(crate) fn object(&self, fd: i32) -> SysResult<ObjectId> {
        self.descriptors.get(&fd).map(|&(_, object)| object).ok_or(libc::EBADF)
    }

    /// Returns the end of a connection that this closed, if any.
    pub(crate) fn close(&mut self, fd: i32) -> Option<(Connection, Side)> {
        let (_, object) = self.descriptors.remove(&fd)?;
        if self.descriptors.values().any(|&(_, other)| other == object) {
            return None;
        }
        self.epolls.remove(object);
        self.eventfds.remove(&object);
        self.network.close(object, self.now)
    }

    /// How many bytes of a write to a file fit on its disk. `offset` is called only if the disk has a capacity.
    pub(crate) fn fitting(
        &mut self,
        fd: i32,
        offset: impl FnOnce() -> usize,
        length: usize,
    ) -> SysResult<usize> {
        let fitting = self.disks.fitting(fd, offset, length);
        if fitting == 0 && length > 0 {
            let pid = self.pid();
            self.processes[pid.0].has_run_out_of_space = true;
            return Err(libc::ENOSPC);
        }
        Ok(fitting)
    }

    /// Wakes the thread that waits for `object`, either directly or through epoll.
    pub(crate) fn notify(&mut self, object: ObjectId) {
        let target = self.epolls.notify(object).unwrap_or(object);
        self.scheduler.wake(Wait::Object(target), usize::MAX);
    }

    pub(crate) fn next_event(&mut self, epoll: ObjectId) -> Option<libc::epoll_event> {
        self.epolls.next_event(epoll, |object| match self.eventfds.get(&object) {
            Some(1..) => libc::EPOLLIN,
            _ => self.network.readiness(object),
        })
    }
}
