//! The command-line definition.

use std::path::PathBuf;

use clap::builder::Resettable;
use clap::error::{ContextKind, ErrorKind};
use clap::{ArgMatches, CommandFactory as _, Error, FromArgMatches as _, Parser};
use ticketing_inputs::{arguments, unquoted_variables};

use super::command::Command;
use super::error::ConfigError;
use super::settings::{Settings, texts};

/// The command line.
#[derive(Debug, Parser)]
#[command(
    name = "ticketing-server",
    version,
    about = "The Ticketing lock server: FIFO locks with leases and fencing tokens",
    long_about = "The Ticketing lock server: FIFO locks with leases and fencing tokens.\n\n\
        It needs --data-dir or --in-memory. By default, it runs standalone on 127.0.0.1:5225, without authentication.\n\
        With --cluster, it is one of 3 or 5 Raft nodes, and any minority of them may fail.\n\
        Every setting is a flag, an environment variable, or a key in the --config file.\n\
        Flags override environment variables, which override the file.",
    after_long_help = EXAMPLES
)]
pub(crate) struct CommandLine {
    /// Read settings from this TOML file; its keys are the flag names without the leading dashes
    #[arg(long, env = "TICKETING_CONFIG", value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) settings: Settings,
    #[command(subcommand)]
    pub(crate) command: Option<Command>,
}

impl CommandLine {
    /// Parses the arguments and the environment. Exits the process on `--help`, `--version` or a usage error.
    /// Call it before any thread starts.
    pub(crate) fn read(version: &'static str) -> Self {
        for (name, value) in unquoted_variables(&command()) {
            // SAFETY: no other thread can be reading the environment yet.
            #[allow(unsafe_code, reason = "clap reads variables only from the environment")]
            unsafe {
                std::env::set_var(name, value);
            };
        }
        matches(version)
            .and_then(|matches| Self::from_arg_matches(&matches))
            .unwrap_or_else(|error| explain_removed_flag(error).exit())
    }
}

/// Clap cannot suggest the replacement of `--init`, because that is a subcommand.
fn explain_removed_flag(error: Error) -> Error {
    if error.get(ContextKind::InvalidArg).is_some_and(|flag| flag.to_string() == "--init") {
        return command().error(ErrorKind::UnknownArgument, ConfigError::RemovedInit("--init"));
    }
    error
}

/// Subcommands ignore the server's environment variables, so they do not fail on a variable that
/// they do not use, or that they interpret differently.
fn matches(version: &'static str) -> Result<ArgMatches, Error> {
    let command = || command().version(version);
    let without_variables =
        command().mut_args(|arg| if arg.get_id() == "config" { arg } else { arg.env(Resettable::Reset) });
    let found = arguments(without_variables, std::env::args_os());
    if found.as_ref().is_ok_and(|found| found.subcommand().is_some()) {
        return found;
    }
    arguments(command(), std::env::args_os()).map_err(|error| match found {
        // Help must list the variables too.
        Err(first) if first.use_stderr() => first,
        _ => error,
    })
}

const EXAMPLES: &str = "\
Examples:
  Run a local server:
    ticketing-server --data-dir ~/ticketing-data

  Accept remote clients, with authentication and TLS:
    head -c 32 /dev/urandom | base64 > client-secret
    ticketing-server --listen 0.0.0.0:5225 --client-secret-file client-secret \\
        --tls-cert chain.pem --tls-key key.pem --data-dir /var/lib/ticketing

  Run a local cluster:
    ticketing-server dev

  Start each node of a cluster (only --slot differs), then initialize the cluster once:
    NODES=a=10.0.0.1:5235@10.0.0.1:5225,b=10.0.0.2:5235@10.0.0.2:5225,c=10.0.0.3:5235@10.0.0.3:5225
    ticketing-server --cluster $NODES --slot a --data-dir /var/lib/ticketing \\
        --peer-secret-file peer-secret --client-secret-file client-secret
    ticketing-server init --cluster $NODES --peer-secret-file peer-secret --restart-grace 0

  Serve the status page, /healthz, /readyz, /status and /metrics on http://127.0.0.1:9225:
    ticketing-server --data-dir ~/ticketing-data --admin 127.0.0.1:9225

  Rotate the client secret without a restart: add the new secret as a second line of the file,
  send SIGHUP, update all clients, remove the old line, and send SIGHUP again:
    kill -HUP $(pidof ticketing-server)

Signals:
  SIGTERM, SIGINT  transfer leadership, reject new acquires, serve releases for up to 2 s, exit with 0
  SIGHUP           reload secrets, certificates and the tenants file";

/// The command-line definition with defaults added to the help text.
#[must_use]
pub(crate) fn command() -> clap::Command {
    let defaults = texts(&Settings::defaults());
    CommandLine::command().mut_args(|arg| match (defaults.get(arg.get_id().as_str()), arg.get_help()) {
        (Some(default), Some(help)) => {
            let help = format!("{help} [default: {default}]");
            arg.help(help)
        }
        _ => arg,
    })
}
