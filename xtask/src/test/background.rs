//! Runs a command on the CPU time that other work leaves idle.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result, ensure};

/// A process with the lowest priority. Its output goes to a file.
pub(super) struct Background {
    process: Child,
    log: PathBuf,
}

impl Background {
    /// Starts the program of `command` with its arguments. It must not lock the `debug` directory, because other
    /// builds would wait.
    pub(super) fn start(log: PathBuf, command: &Command) -> Result<Self> {
        let file = File::create(&log).with_context(|| format!("cannot create {}", log.display()))?;
        let mut nice = Command::new("nice");
        nice.args(["-n", "19"]).arg(command.get_program()).args(command.get_args());
        Ok(Self { process: nice.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file).spawn()?, log })
    }

    /// Waits for the process, and prints its output. Fails unless it exits with 0.
    pub(super) fn finish(mut self) -> Result<()> {
        println!("waiting for the background process, which writes to {}", self.log.display());
        let status = self.process.wait()?;
        io::stdout().write_all(&fs::read(&self.log)?)?;
        ensure!(status.success(), "see {}: {status}", self.log.display());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_reported_with_its_output() {
        let log = tempfile::NamedTempFile::new().unwrap();
        let script = ["-c", "echo first; echo second >&2; exit 3"];
        let error = Background::start(log.path().into(), Command::new("sh").args(script))
            .unwrap()
            .finish()
            .unwrap_err();
        assert!(error.to_string().ends_with("exit status: 3"), "{error}");
        assert_eq!(fs::read_to_string(&log).unwrap(), "first\nsecond\n");
    }
}
