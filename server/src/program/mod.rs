//! The `ticketing-server` process.
//!
//! This module is not part of the stable API and may change in any release.

mod log;
mod log_text;
mod operate;
mod process;

use std::io::{self, Write as _};
use std::path::Path;
use std::process::ExitCode;

use ticketing_cluster::DataDirError;
use ticketing_inputs::{Reader, path_defect, unknown_variables};
use tokio::runtime::Builder;
use tracing::{debug, info, warn};

use crate::config::command::{Command, Page};
use crate::config::command_line::CommandLine;
use crate::config::file::abbreviate;
use crate::config::misspellings::check_variables;
use crate::config::paths::Resolved;
use crate::config::settings::texts;
use crate::config::sizing::fit;
use crate::config::{ConfigError, Resources, Secrets, Settings, ValidSettings, settings_page};
use crate::server::{Server, StopReason};
use crate::start_error::StartError;
use process::{Signal, Signals};

/// The exit code for an invalid setting, which matches clap's code for a usage error.
const INVALID_SETTING: u8 = 2;

/// Runs the server or the subcommand that the command line selects.
/// `version` is the text that `--version` prints after the program's name.
pub fn main(version: &'static str) -> ExitCode {
    // First, because it may restart the program, and a config file can be a pipe.
    let allocator = process::tune_allocator();
    process::keep_files_private();
    let CommandLine { config: file, settings, command } = CommandLine::read(version);
    let outcome = match command {
        Some(command) => run_command(command, file.as_deref()),
        None => run_server(settings, file.as_deref(), allocator),
    };
    outcome.unwrap_or_else(|error| fail(&error.to_string(), INVALID_SETTING))
}

fn run_command(command: Command, file: Option<&Path>) -> Result<ExitCode, ConfigError> {
    Ok(match command {
        Command::Init(args) => operate(operate::init(args.read(file)?)),
        Command::Status { admin, json } => operate(operate::status(&admin.read(file)?, json)),
        Command::Replace { slot, admin } => operate(operate::replace(&admin.read(file)?, &slot)),
        Command::Resize { cluster: Some(target), admin, .. } => {
            operate(operate::resize::run(&admin.read(file)?, &target))
        }
        Command::Resize { cluster: None, admin, .. } => operate(operate::resize::abort(&admin.read(file)?)),
        Command::Transfer { to, admin, json } => operate(operate::transfer(&admin.read(file)?, to, json)),
        Command::CheckTenants { file: tenants, config } => {
            operate(operate::tenants::check(tenants, config.as_deref().or(file)))
        }
        // `dev` has its own signal handlers, which stop its nodes.
        Command::Dev { nodes, dir, json } => complete(operate::dev::run(nodes, dir, json)),
        Command::Docs { page: Page::Settings } => print(&settings_page()),
    })
}

fn run_server(
    flags: Settings,
    file: Option<&Path>,
    allocator: io::Result<()>,
) -> Result<ExitCode, ConfigError> {
    if std::env::var_os("TICKETING_INIT").is_some() {
        return Err(ConfigError::RemovedInit("the environment variable TICKETING_INIT"));
    }
    let (explicit, paths) = flags.or_file(file)?;
    let secrets = Secrets::read()?;
    let unknown = check_variables(&explicit, &secrets, std::env::vars_os())?;
    let mut config = explicit.clone().validate(secrets)?;
    if config.end_with_stdin {
        process::end_with_stdin();
    }
    let log = match log::init(config.log_format, config.log_level) {
        Ok(log) => log,
        Err(error) => return Ok(fail(&format!("cannot start the logging thread: {error}"), 1)),
    };
    for unknown in unknown {
        warn!("{unknown}");
    }
    if let Err(error) = allocator {
        warn!(%error, "cannot configure the allocator for the memory limit: the server may exceed it");
    }
    debug!(settings = ?texts(&explicit), "explicit settings");
    paths.iter().for_each(Resolved::log);
    for prefix in &config.event_log_prefixes {
        if let Some(defect) = path_defect(prefix) {
            warn!(prefix, "--event-log-prefix {defect}, so it may match no key");
        }
    }
    process::raise_open_files(u64::from(config.limits.connections) + config.reserved_descriptors());
    fit(&mut config, &explicit, Resources::detect());
    let outcome = run(config);
    if let Err(problem) = &outcome {
        log.line(&format!("error: {}", abbreviate(problem)));
    }
    log.flush();
    Ok(if outcome.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn run(config: ValidSettings) -> Result<(), String> {
    // This runtime only waits for signals: the server has its own threads.
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("cannot start the async runtime: {error}"))?;
    let outcome = runtime.block_on(serve(config));
    // A write to a hung disk must not block the exit.
    runtime.shutdown_background();
    outcome
}

async fn serve(config: ValidSettings) -> Result<(), String> {
    // Installed before the server announces that it is listening, which is the last step of its start.
    let mut signals = Signals::catch().map_err(|error| format!("cannot install signal handlers: {error}"))?;
    let mut starting = std::pin::pin!(Server::spawn(config));
    let mut reload = false;
    let mut server = loop {
        tokio::select! {
            server = &mut starting => match server {
                Ok(server) => break server,
                // systemd would restart it forever, and cannot tell this failure from a transient one.
                Err(error) if is_removed(&error) && process::is_systemd_service() => {
                    warn!("{error}");
                    return Ok(());
                }
                Err(error) => return Err(error.to_string()),
            },
            signal = signals.next() => match signal {
                Signal::Reload => reload = true,
                Signal::Stop => return Ok(()),
            },
        }
    };
    if reload {
        server.reload();
    }
    loop {
        let signal = tokio::select! {
            signal = signals.next() => signal,
            reason = server.failed() => return match reason {
                StopReason::Failed => Err("the server failed; see the log".to_owned()),
                // Exit with 0, so that a supervisor does not restart a replaced or removed node.
                StopReason::Replaced => Ok(()),
            },
        };
        match signal {
            Signal::Reload => server.reload(),
            Signal::Stop => break,
        }
    }
    info!("stopping: rejecting new acquires and draining releases (a second signal skips the drain)");
    server.shutdown(async move { signals.stop().await }).await;
    Ok(())
}

const fn is_removed(error: &StartError) -> bool {
    matches!(
        error,
        StartError::Cluster(ticketing_cluster::StartError::DataDir(DataDirError::Superseded { .. }))
    )
}

/// Runs an operator's command until it completes or a stop signal arrives.
///
/// A signal's default action does not apply to PID 1. Without a handler, `init` would keep running in a container that
/// is being deleted, and could initialize nodes that lose their data in that time.
fn operate(operation: impl Future<Output = Result<String, String>>) -> ExitCode {
    if std::process::id() != 1 {
        return complete(operation);
    }
    complete(async {
        let mut signals =
            Signals::catch().map_err(|error| format!("cannot install signal handlers: {error}"))?;
        tokio::select! {
            biased;
            () = signals.stop() => Err("interrupted by a signal; a request in flight may still take effect".to_owned()),
            outcome = operation => outcome,
        }
    })
}

/// Runs an operation to completion, and prints its outcome.
fn complete(operation: impl Future<Output = Result<String, String>>) -> ExitCode {
    for unknown in unknown_variables(Reader::Server, std::env::vars_os()) {
        // A failure to write to standard error cannot be reported.
        let _ = writeln!(io::stderr(), "warning: {unknown}");
    }
    let runtime = match Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return fail(&error.to_string(), 1),
    };
    let outcome = runtime.block_on(operation);
    // A hung file system must not block the exit.
    runtime.shutdown_background();
    match outcome {
        Ok(text) => print(&text),
        Err(problem) => fail(&problem, 1),
    }
}

fn print(page: &str) -> ExitCode {
    match io::stdout().write_all(page.as_bytes()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

fn fail(problem: &str, code: u8) -> ExitCode {
    // A failure to write to standard error cannot be reported.
    let _ = writeln!(io::stderr(), "error: {}", abbreviate(problem));
    ExitCode::from(code)
}
