//! A disk that becomes slow or hangs while its server runs.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::ServerBuilder;

/// Controls the fsyncs of the servers that are started with its [environment](Self::env).
#[derive(Debug)]
pub struct FaultyDisk(TempDir);

impl FaultyDisk {
    /// A healthy disk. Compiles the library to preload with `cc`.
    #[must_use]
    pub fn build() -> Self {
        let disk = Self(tempfile::tempdir().expect("a temporary directory"));
        fs::write(disk.path("faulty.c"), include_str!("disk_faults.c")).expect("a writable directory");
        let mut cc = Command::new("cc");
        cc.args(["-shared", "-fPIC", "-o", "faulty.so", "faulty.c", "-ldl"]).current_dir(&disk.0);
        assert!(cc.status().expect("a C compiler named cc (apt-get install gcc)").success());
        disk
    }

    /// The environment variables that put a server on this disk.
    #[must_use]
    pub fn env(&self) -> [(&'static str, PathBuf); 2] {
        [("LD_PRELOAD", self.path("faulty.so")), ("FAULT_CONTROL", self.path("control"))]
    }

    /// Gives a server a data directory on this disk, to which the other faults of `disk_faults.c` apply too.
    pub fn attach(&self, server: ServerBuilder) -> ServerBuilder {
        let server = server.data_dir(&self.path("data")).env("FAULT_DIR", self.path("data"));
        self.env().into_iter().fold(server, |server, (name, value)| server.env(name, value))
    }

    /// Blocks every fsync until [`Self::repair`].
    pub fn hang(&self) {
        self.hang_files("/");
    }

    /// Blocks the fsyncs of files whose path contains `pattern`.
    pub fn hang_files(&self, pattern: &str) {
        self.control(&format!("-1 {pattern}"));
    }

    /// Adds `delay` to every fsync.
    pub fn slow_down(&self, delay: Duration) {
        self.control(&format!("{} /", delay.as_millis()));
    }

    /// Lets blocked and future fsyncs proceed.
    pub fn repair(&self) {
        self.control("");
    }

    fn control(&self, line: &str) {
        fs::write(self.path("control"), line).expect("a writable directory");
    }

    /// A path on this disk. It is canonical, because the library compares it with the paths of descriptors.
    #[must_use]
    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().canonicalize().expect("an existing directory").join(name)
    }
}
