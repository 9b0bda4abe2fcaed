//! Arguments of the election subcommands.

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;

use crate::args::duration;
use crate::args::loss_signal::LossSignal;
use crate::output::exit;

/// Run a command as the leader of an election.
///
/// Waits until this candidate is elected, publishes --value, and runs the command
/// while the lease is auto-renewed. Candidates are elected in FIFO order. When the
/// command exits, the candidate resigns and returns its exit code. If the
/// leadership is lost, the command is terminated and the exit code is 106.
#[derive(Args, Debug)]
#[command(after_help = ELECT_HELP, after_long_help = format!("{ELECT_HELP}\n\n{}", exit::table()))]
pub(crate) struct Elect {
    /// Name of the election, which is a lock key.
    pub(crate) name: String,

    /// Value that observers see, such as this host's address: one line, at most 160 bytes with the name.
    #[arg(long, value_name = "TEXT")]
    pub(crate) value: String,

    /// Maximum time to wait for the leadership: 0 (try once) to 24 hours [default: until elected].
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, allow_negative_numbers = true)]
    pub(crate) wait: Option<Duration>,

    /// Cancel the wait after this long, even if the server does not respond.
    ///
    /// --wait is rounded up to whole seconds and enforced by the server. The earlier limit applies.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, allow_negative_numbers = true)]
    pub(crate) deadline: Option<Duration>,

    /// Campaign again and restart the command after it exits or the leadership is lost.
    ///
    /// Continues until SIGTERM, SIGINT or SIGQUIT, or an error such as a rejected secret.
    #[arg(long, conflicts_with_all = ["wait", "deadline"])]
    pub(crate) restart: bool,

    /// Lease (TTL) within which a crashed leader is replaced: 1 to 250 s.
    #[arg(long, value_name = "DURATION", default_value = "10", value_parser = duration::parse, allow_negative_numbers = true)]
    pub(crate) lease: Duration,

    /// Send SIGTERM at least this long before an unrenewed lease expires: at most half of --lease.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, allow_negative_numbers = true)]
    pub(crate) grace: Option<Duration>,

    /// Signal that announces a loss, so that the command can distinguish it from a forwarded SIGTERM.
    #[arg(long, value_name = "SIGNAL", value_enum, ignore_case = true, default_value_t)]
    pub(crate) loss_signal: LossSignal,

    /// Print nothing if the wait times out; only exit with 102.
    #[arg(short, long)]
    pub(crate) quiet: bool,

    /// Run the command in the caller's process group, so that both can use the terminal at once.
    ///
    /// For a command that prompts only in the foreground, or shares the terminal with its caller.
    /// The command's `kill 0` then also signals the caller. No effect on Windows.
    #[arg(long)]
    pub(crate) foreground: bool,

    /// Leave background processes running, without the lock, when the command exits.
    ///
    /// For a service that the command starts, or an SSH connection that other jobs share. A loss or
    /// a stop request still terminates every process. No effect on Windows.
    #[arg(long, conflicts_with = "restart")]
    pub(crate) leave_background: bool,

    /// Command to run, with its arguments.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub(crate) command: Vec<OsString>,
}

const ELECT_HELP: &str = "\
The command gets the environment, signals and terminal that `ticketing help hold`
describes. Fence its writes with TICKETING_TOKEN. To campaign again after a loss,
use --restart.

Example:
  ticketing elect scheduler --value 10.0.0.5:8080 -- ./scheduler";

/// Show the leader of an election, and the holders and waiters of its key.
///
/// Works for any lock key. Exits with 108 if there is no leader. The result can be
/// outdated as soon as it is printed, so it does not replace a lock.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  ticketing leader scheduler
  ticketing leader scheduler --watch --json | jq --unbuffered -r .value")]
pub(crate) struct Leader {
    /// Name of the election, or any lock key.
    pub(crate) name: String,

    /// Print the leader, and then one line for each change, until interrupted.
    #[arg(long)]
    pub(crate) watch: bool,
}
