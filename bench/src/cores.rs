//! CPU pinning.
//!
//! Without pinning, the scheduler puts a server and its client on one core in some runs and on two
//! in others, which changes throughput by up to a factor of two. Servers therefore get half of the
//! cores and clients the other half, for Ticketing and the baseline alike.

use std::fs;

use anyhow::{Context as _, Result};
use rustix::process::Pid;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

/// The available cores, split between servers and clients.
pub(crate) struct Cores {
    all: Vec<usize>,
    servers: CpuSet,
    clients: CpuSet,
}

impl Cores {
    /// Splits the cores. A single core is shared.
    pub(crate) fn divide() -> Result<Self> {
        let allowed = sched_getaffinity(None)?;
        let all: Vec<usize> = (0..CpuSet::MAX_CPU).filter(|&core| allowed.is_set(core)).collect();
        let half = all.len() / 2;
        let (servers, clients) = if half > 0 { all.split_at(half) } else { (&*all, &*all) };
        let (servers, clients) = (set(servers), set(clients));
        Ok(Self { all, servers, clients })
    }

    pub(crate) fn all(&self) -> &[usize] {
        &self.all
    }

    /// Pins the calling thread and its future children to the clients' cores.
    pub(crate) fn become_client(&self) -> Result<()> {
        Ok(sched_setaffinity(None, &self.clients)?)
    }

    /// Unpins the calling thread and its future children until the guard is dropped.
    pub(crate) fn unpin(&self) -> Result<Unpinned<'_>> {
        sched_setaffinity(None, &set(&self.all))?;
        Ok(Unpinned(self))
    }

    /// Pins a process to the servers' cores.
    pub(crate) fn give_to_server(&self, process: Pid) -> Result<()> {
        Self::give(process, &self.servers)
    }

    /// Lets a process run on every core.
    pub(crate) fn share(&self, process: Pid) -> Result<()> {
        Self::give(process, &set(&self.all))
    }

    fn give(process: Pid, cores: &CpuSet) -> Result<()> {
        for thread in fs::read_dir(format!("/proc/{}/task", process.as_raw_pid()))? {
            let id = thread?.file_name().to_string_lossy().parse().ok().and_then(Pid::from_raw);
            sched_setaffinity(id, cores).context("cannot set the server's CPU affinity")?;
        }
        Ok(())
    }

    /// Pins a process to one core.
    pub(crate) fn pin(process: Pid, core: usize) -> Result<()> {
        Ok(sched_setaffinity(Some(process), &set(&[core]))?)
    }
}

/// See [`Cores::unpin`].
pub(crate) struct Unpinned<'a>(&'a Cores);

impl Drop for Unpinned<'_> {
    fn drop(&mut self) {
        // This affinity was accepted before.
        let _ = self.0.become_client();
    }
}

fn set(cores: &[usize]) -> CpuSet {
    let mut set = CpuSet::new();
    cores.iter().for_each(|&core| set.set(core));
    set
}
