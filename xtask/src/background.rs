//! Runs a command on the CPU time that other steps leave idle.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result, ensure};

use crate::paths;

/// A command at the lowest priority, whose output goes to a file.
pub(crate) struct Background {
    child: Child,
    log: PathBuf,
}

impl Background {
    /// `name` selects the log file. The command must not lock the `debug` directory, because other builds would wait.
    pub(crate) fn start(name: &str, command: &Command) -> Result<Self> {
        let mut nice = Command::new("nice");
        nice.args(["-n", "19"]).arg(command.get_program()).args(command.get_args());
        nice.current_dir(command.get_current_dir().unwrap_or(&paths::root()));
        for (variable, value) in command.get_envs() {
            match value {
                Some(value) => nice.env(variable, value),
                None => nice.env_remove(variable),
            };
        }
        let log = paths::target(&format!("{name}.log"))?;
        let file = File::create(&log).with_context(|| format!("cannot create {}", log.display()))?;
        nice.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file);
        Ok(Self { child: nice.spawn().context("cannot start nice")?, log })
    }

    /// Waits for the command, and prints its output. Fails unless it exits with 0.
    pub(crate) fn finish(mut self) -> Result<()> {
        println!("waiting for the background process, which writes to {}", self.log.display());
        let status = self.child.wait()?;
        io::stdout().write_all(&fs::read(&self.log)?)?;
        ensure!(status.success(), "{status}");
        Ok(())
    }
}
