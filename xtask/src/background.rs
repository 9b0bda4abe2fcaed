//! Runs commands on the CPU time that other steps leave idle.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::thread::{self, JoinHandle};

use anyhow::{Context as _, Result, anyhow};

use crate::cargo;

/// Commands that run in sequence at the lowest priority, until one fails. Their output goes to a file.
pub(crate) struct Background {
    thread: JoinHandle<Result<()>>,
    log: PathBuf,
}

impl Background {
    /// The commands must not lock the `debug` directory, because other builds would wait.
    pub(crate) fn start(log: PathBuf, commands: Vec<Command>) -> Result<Self> {
        let file = File::create(&log).with_context(|| format!("cannot create {}", log.display()))?;
        let run = move |command: &Command| {
            cargo::run(nice(command).stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file.try_clone()?))
        };
        Ok(Self { thread: thread::Builder::new().spawn(move || commands.iter().try_for_each(run))?, log })
    }

    /// Waits for the commands, and prints their output. Fails unless each exits with 0.
    pub(crate) fn finish(self) -> Result<()> {
        println!("waiting for the background process, which writes to {}", self.log.display());
        let result = self.thread.join().map_err(|_| anyhow!("the background thread panicked"))?;
        io::stdout().write_all(&fs::read(&self.log)?)?;
        result
    }
}

fn nice(command: &Command) -> Command {
    let mut nice = Command::new("nice");
    nice.args(["-n", "19"]).arg(command.get_program()).args(command.get_args());
    if let Some(directory) = command.get_current_dir() {
        nice.current_dir(directory);
    }
    for (variable, value) in command.get_envs() {
        match value {
            Some(value) => nice.env(variable, value),
            None => nice.env_remove(variable),
        };
    }
    nice
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_reported_and_ends_the_sequence() {
        let log = tempfile::NamedTempFile::new().unwrap();
        let commands = ["echo $WORD", "echo second >&2; exit 3", "echo third"].map(|script| {
            let mut shell = Command::new("sh");
            shell.args(["-c", script]).env("WORD", "first");
            shell
        });
        let error = Background::start(log.path().into(), commands.into()).unwrap().finish().unwrap_err();
        assert!(error.to_string().ends_with("exit status: 3"), "{error}");
        assert_eq!(fs::read_to_string(&log).unwrap(), "first\nsecond\n");
    }
}
