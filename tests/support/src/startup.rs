//! The steps of starting a cluster that do not depend on its network.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use tempfile::TempDir;

use crate::{ServerBuilder, binary};

/// The peer secret of every test cluster.
pub const PEER_SECRET: &str = "the-s3cret-of-the-peers-in-tests";

/// The member names `a`, `b`, `c`, ...
pub fn member_names(count: usize) -> impl Iterator<Item = String> {
    ('a'..).take(count).map(String::from)
}

/// Runs a command to completion. Returns whether it succeeded, and its output.
pub fn run(command: &mut Command) -> (bool, String) {
    let output = command.stdin(Stdio::null()).output().expect("run the command");
    let text = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&text).into_owned())
}

/// Runs a subcommand of this workspace's server. Returns what [`run`] returns.
#[must_use]
pub fn run_server(args: &[&str]) -> (bool, String) {
    run(Command::new(binary("ticketing-server", "ticketing-server")).args(args))
}

/// A cluster's temporary directory, which contains the peer secret.
#[derive(Debug)]
pub struct ClusterDir(TempDir);

impl ClusterDir {
    /// Creates the directory and writes [`PEER_SECRET`].
    #[must_use]
    pub fn create() -> Self {
        let dir = Self(tempfile::tempdir().expect("create a temporary directory"));
        std::fs::write(dir.secret(), PEER_SECRET).expect("write the peer secret");
        dir
    }

    /// The path of a file or directory in it.
    #[must_use]
    pub fn join(&self, name: impl AsRef<Path>) -> PathBuf {
        self.0.path().join(name)
    }

    /// The path of the peer secret file.
    #[must_use]
    pub fn secret(&self) -> PathBuf {
        self.join("peer-secret")
    }

    /// Makes `server` the member `name` of the member list `members`.
    pub fn member(&self, server: ServerBuilder, members: &str, name: &str) -> ServerBuilder {
        server.args(["--cluster", members, "--slot", name]).peer_secret_file(self.secret())
    }

    /// Runs a server subcommand with the member list and the peer secret. Returns what [`run`] returns.
    #[must_use]
    pub fn operate(&self, members: &str, args: &[&str]) -> (bool, String) {
        let mut command = Command::new(binary("ticketing-server", "ticketing-server"));
        run(command.args(args).args(["--cluster", members, "--peer-secret-file"]).arg(self.secret()))
    }

    /// Runs `init` with additional arguments. The restart grace period is 0 unless `args` sets it.
    #[must_use]
    pub fn init(&self, members: &str, args: &[&str]) -> (bool, String) {
        let grace: &[&str] = if args.contains(&"--restart-grace") { &[] } else { &["--restart-grace", "0"] };
        self.operate(members, &[&["init"], grace, args].concat())
    }
}
