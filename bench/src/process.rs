//! Helper processes and the Ticketing CLI.

use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::{env, thread};

use anyhow::{Context as _, Result, ensure};
use rustix::process::Pid;
use serde::de::DeserializeOwned;

use crate::cores::Cores;

/// A process that is killed on drop. It also exits on EOF on its standard input, so it cannot
/// outlive its parent.
pub(crate) struct Helper(Child);

impl Helper {
    pub(crate) fn pid(&self) -> Pid {
        Pid::from_child(&self.0)
    }
}

impl Drop for Helper {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts the echo server and returns its address.
pub(crate) fn baseline_server() -> Result<(Helper, SocketAddr)> {
    let mut command = Command::new(env::current_exe()?);
    command.arg("baseline-server").stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut helper = Helper(command.spawn().context("cannot start the echo server")?);
    let stdout = helper.0.stdout.take().context("cannot capture the echo server's stdout")?;
    let mut line = String::new();
    BufReader::new(stdout).read_line(&mut line)?;
    let address = line
        .trim()
        .parse()
        .with_context(|| format!("the echo server printed an invalid address: {line:?}"))?;
    Ok((helper, address))
}

/// Keeps every core from halting, with one idle-priority spinner each.
///
/// # Errors
/// Fails without `chrt` (from util-linux).
pub(crate) fn keep_awake(cores: &Cores) -> Result<Vec<Helper>> {
    let program = env::current_exe()?;
    let spin = |&core: &usize| {
        let mut command = Command::new("chrt");
        command.args(["--idle", "0"]).arg(&program).arg("spin").stdin(Stdio::piped());
        let helper =
            Helper(command.spawn().context("cannot start chrt: install util-linux or use --let-sleep")?);
        Cores::pin(helper.pid(), core)?;
        Ok(helper)
    };
    cores.all().iter().map(spin).collect()
}

/// Exits this process on EOF on its standard input.
pub(crate) fn end_with_parent() {
    thread::spawn(|| {
        // The parent never writes to it.
        let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        std::process::exit(0);
    });
}

/// Runs a program to completion and parses its output as JSON.
pub(crate) fn json<T: DeserializeOwned>(program: &Path, args: &[&str]) -> Result<T> {
    let shown = || format!("{} {}", program.display(), args.join(" "));
    let output = Command::new(program).args(args).stdin(Stdio::null()).output().with_context(shown)?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{} failed: {}\n{errors}", shown(), output.status);
    serde_json::from_slice(&output.stdout).with_context(|| {
        format!("{} printed invalid JSON results: {}", shown(), String::from_utf8_lossy(&output.stdout))
    })
}
