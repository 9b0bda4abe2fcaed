//! A simulated host that runs one server or client.

use std::net::Ipv4Addr;

use ticketing_kernel::{Host, Pid};

use crate::random::Random;
use crate::time::{Clock, SECOND, Time};
use crate::trace;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Machine {
    pub(crate) host: Host,
    pub(crate) pid: Option<Pid>,
    pub(crate) is_paused: bool,
    /// When its process started.
    pub(crate) started_at: Time,
    /// When the last pause ended.
    pub(crate) awake_since: Time,
    pub(crate) drift_ppm: i32,
}

impl Machine {
    /// A machine that has just booted, or has been up for years.
    pub(crate) fn new(ip: Ipv4Addr, drift_ppm: i32, random: &mut Random) -> Self {
        let max_uptime = if random.chance(0.3) { 20 * SECOND } else { 100_000_000 * SECOND };
        let host = Host::new(ip, random.between(SECOND, max_uptime), drift_ppm.into());
        Self { host, pid: None, is_paused: false, started_at: 0, awake_since: 0, drift_ppm }
    }

    /// Starts a process that exits when `main` completes.
    pub(crate) fn spawn(&self, name: String, main: impl Future<Output = ()> + Send + 'static) -> Pid {
        let pid = self.host.spawn(|| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.expect("a runtime").block_on(main);
        });
        trace::name(pid, name);
        pid
    }

    pub(crate) fn is_up(&self) -> bool {
        self.pid.is_some_and(Pid::is_alive)
    }

    /// Whether a write of its last process has failed because the disk was full.
    pub(crate) fn has_run_out_of_space(&self) -> bool {
        self.pid.is_some_and(Pid::has_run_out_of_space)
    }

    pub(crate) fn runs(&self) -> bool {
        self.is_up() && !self.is_paused
    }

    /// The true duration of a duration on this machine's clock.
    pub(crate) fn true_duration(&self, local: Time) -> Time {
        Clock::new(0, 0, self.drift_ppm).when(local)
    }
}
