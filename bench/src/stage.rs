//! The environment of a run: its sizes, its servers and its progress bar.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use indicatif::{ProgressBar, ProgressStyle};
use rustix::process::Pid;
use ticketing_test_support::{Server, binary};

use crate::cores::Cores;
use crate::figures::Figures;
use crate::plan::Plan;
use crate::process::{self, Helper};

/// The environment of a run.
pub(crate) struct Stage {
    pub(crate) plan: Plan,
    /// The path of the Ticketing CLI.
    pub(crate) ticketing: PathBuf,
    cores: Cores,
    /// Shown on a terminal only.
    bar: ProgressBar,
}

impl Stage {
    /// Pins this process to the clients' half of the cores.
    pub(crate) fn set(plan: Plan, steps: u32) -> Result<Self> {
        // Build the binaries, if needed, while all cores are available.
        let _ = binary("ticketing-server", "ticketing-server");
        let ticketing = binary("ticketing-cli", "ticketing");
        let cores = Cores::divide()?;
        cores.become_client()?;
        let bar = ProgressBar::new(u64::from(steps));
        bar.set_style(ProgressStyle::with_template("[{elapsed}] {bar:30} {pos}/{len} {msg}")?);
        bar.enable_steady_tick(Duration::from_millis(200));
        Ok(Self { plan, ticketing, cores, bar })
    }

    /// Keeps the cores from halting until the result is dropped.
    pub(crate) fn keep_awake(&self) -> Result<Vec<Helper>> {
        process::keep_awake(&self.cores)
    }

    /// Advances the progress bar.
    pub(crate) fn step(&self, what: &'static str) {
        self.bar.set_message(what);
        self.bar.inc(1);
    }

    /// Starts a server with default settings on the servers' half of the cores.
    pub(crate) fn server(&self) -> Result<Server> {
        self.pin(Server::start(&[]))
    }

    /// Moves a server to the servers' half of the cores.
    pub(crate) fn pin(&self, server: Server) -> Result<Server> {
        self.cores.give_to_server(server.pid())?;
        Ok(server)
    }

    /// Lets a server run on every core.
    pub(crate) fn share_cores(&self, server: Pid) -> Result<()> {
        self.cores.share(server)
    }

    /// Unpins this process and its future children until the guard is dropped.
    pub(crate) fn unpinned(&self) -> Result<impl Drop + use<'_>> {
        self.cores.unpin()
    }

    /// Runs `ticketing bench` against these servers.
    pub(crate) fn bench(&self, servers: &str, workload: &[&str], cycles: u64) -> Result<Figures> {
        bench(&self.ticketing, servers, workload, cycles)
    }

    /// Starts an echo server on the servers' cores and returns its address.
    pub(crate) fn baseline_server(&self) -> Result<(Helper, SocketAddr)> {
        let (helper, address) = process::baseline_server()?;
        self.cores.give_to_server(helper.pid())?;
        Ok((helper, address))
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

/// Runs `ticketing bench` with this binary.
pub(crate) fn bench(cli: &Path, servers: &str, workload: &[&str], cycles: u64) -> Result<Figures> {
    let cycles = cycles.to_string();
    let args = [&["--server", servers, "--json", "bench"], workload, &["--cycles", &cycles]].concat();
    let figures: Figures = process::json(cli, &args)?;
    ensure!(figures.cycles_per_sec > 0.0, "`ticketing bench` completed no cycles");
    Ok(figures)
}
