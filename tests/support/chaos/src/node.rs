//! A restartable server process.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::Duration;

use ticketing_test_support::{Server, ServerBuilder, Signal, metric};

use crate::Location;

/// The timeout of an admin request.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(2);

/// A server process that can be killed, paused, and started again with the same settings.
#[derive(Debug)]
pub struct Node {
    location: Location,
    builder: ServerBuilder,
    server: Option<Server>,
    /// The counts of earlier processes.
    lost_and_expired: (u64, u64),
}

impl Node {
    /// Configures a node without starting it.
    #[must_use]
    pub fn new(location: Location, listen: SocketAddr, builder: ServerBuilder) -> Self {
        let builder = builder.listen(listen).admin();
        let builder = match location.netns() {
            Some(netns) => builder.netns(netns),
            None => builder,
        };
        Self { location, builder, server: None, lost_and_expired: (0, 0) }
    }

    /// Starts a process and waits until it is listening. The in-memory state of an earlier process is
    /// lost.
    pub fn start(&mut self) {
        assert!(self.server.is_none(), "the node is already running");
        self.server = Some(self.builder.start());
    }

    /// Starts a process that is allowed to fail.
    ///
    /// # Errors
    /// The exit status and the log, if the process exits before it listens.
    pub fn try_start(&mut self) -> Result<(), (ExitStatus, String)> {
        assert!(self.server.is_none(), "the node is already running");
        self.server = Some(self.builder.try_start()?);
        Ok(())
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&mut self) {
        self.lost_and_expired = self.lost_and_expired();
        if let Some(server) = self.server.take() {
            server.kill();
        }
    }

    /// Kills the process and starts a new one.
    pub fn restart(&mut self) {
        self.kill();
        self.start();
    }

    /// Sends SIGTERM and waits for a graceful exit.
    pub fn stop(&mut self) {
        self.lost_and_expired = self.lost_and_expired();
        if let Some(mut server) = self.server.take() {
            server.signal(Signal::TERM);
            let status = server.wait_exit();
            assert!(status.success(), "the server exited with {status}:\n{}", server.log());
        }
    }

    /// Stops the process gracefully and starts the server of another release. `None` selects this
    /// workspace's server.
    pub fn restart_with(&mut self, program: Option<PathBuf>) {
        self.stop();
        self.set_program(program);
        self.start();
    }

    /// Selects the release that the next start runs. `None` selects this workspace's server.
    pub fn set_program(&mut self, program: Option<PathBuf>) {
        self.builder = self.builder.clone().program(program);
    }

    /// Pauses the process with SIGSTOP.
    pub fn pause(&self) {
        self.server().signal(Signal::STOP);
    }

    /// Resumes a paused process.
    pub fn resume(&self) {
        self.server().signal(Signal::CONT);
    }

    /// Whether the process is running.
    #[must_use]
    pub fn is_running(&mut self) -> bool {
        self.server.as_mut().is_some_and(Server::is_running)
    }

    /// The exit status, or `None` if the process is running or was killed by the test.
    #[must_use]
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.server.as_mut().and_then(Server::exit_status)
    }

    /// The running process.
    #[must_use]
    pub const fn server(&self) -> &Server {
        self.server.as_ref().expect("a running server")
    }

    /// The totals of `ticketing_lost_grants_total` and `ticketing_expirations_total` over this node's
    /// processes, omitting any that did not respond.
    #[must_use]
    pub fn lost_and_expired(&self) -> (u64, u64) {
        let page = self.admin("/metrics").map_or_else(String::new, |(_, page)| page);
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)] // The metrics are counters.
        let count = |name| metric(&page, name).unwrap_or_default() as u64;
        let (lost, expired) = self.lost_and_expired;
        (lost + count("ticketing_lost_grants_total"), expired + count("ticketing_expirations_total"))
    }

    /// Sends an admin request from the node's own host, so that partitions do not affect it. Returns the
    /// HTTP status and body, or `None` if the node is down or does not respond.
    #[must_use]
    pub fn admin(&self, path: &str) -> Option<(u16, String)> {
        let server = self.server.as_ref()?;
        self.location.within(|| server.try_admin_get(path, ADMIN_TIMEOUT)).ok()
    }
}
