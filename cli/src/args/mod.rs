//! Command-line arguments and help text.

mod duration;
mod election;
pub(crate) mod grace;
mod hints;
mod hold;
pub(crate) mod ignored_env;
mod loss_signal;
mod operator;
pub(crate) mod time;
mod validate;

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{
    ArgMatches, Args, CommandFactory as _, Error, FromArgMatches as _, Parser, Subcommand, ValueEnum,
};
use git_version::git_version;

pub(crate) use crate::args::election::{Elect, Leader};
pub(crate) use crate::args::hints::with_hints;
use crate::args::ignored_env::{IgnoredVariable, find_ignored};
pub(crate) use crate::args::loss_signal::LossSignal;
pub(crate) use crate::args::operator::{
    AdminAddresses, ForcedReleases, History, Ls, Show, Sort, Status, Top,
};
use crate::output::exit;

pub(crate) const MAX_LEASE: Duration = Duration::from_secs(250);

/// The version, and the commit if Git tracks this crate. An extracted archive can be inside an unrelated repository.
const VERSION: &str = if git_version!(args = ["--always", "HEAD:./Cargo.toml"], fallback = "").is_empty() {
    env!("CARGO_PKG_VERSION")
} else {
    git_version!(
        args = ["--always", "--abbrev=8", "--exclude=*"],
        prefix = concat!(env!("CARGO_PKG_VERSION"), " ("),
        suffix = ")",
        fallback = ""
    )
};

/// Distributed FIFO locks with fencing tokens.
///
/// Run a command under a lock or as an elected leader, hold a lock across processes, and inspect or
/// benchmark the servers.
#[derive(Debug, Parser)]
#[command(name = "ticketing", version = VERSION, propagate_version = true, max_term_width = 100)]
#[command(after_help = MAIN_EXAMPLES, after_long_help = format!("{MAIN_EXAMPLES}\n\n{}", exit::table()))]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) connection: Connection,
    #[command(flatten)]
    pub(crate) output: Output,
    #[command(subcommand)]
    pub(crate) command: Command,
}

impl Cli {
    pub(crate) fn read(matches: &ArgMatches) -> Result<Self, Error> {
        let mut cli = Self::from_arg_matches(matches)?;
        let mut command = Self::command();
        command.build();
        if cli.command.uses_admin_address() && has_server_without_admin(matches) {
            return Err(command.error(ErrorKind::MissingRequiredArgument, NO_ADMIN_ADDRESS));
        }
        cli.connection.ignored_variables = find_ignored(&command, matches, std::env::vars_os());
        Ok(cli)
    }
}

/// Whether `--server` was given without `--admin`. The default admin address could then belong to a
/// different server than the one the user named.
fn has_server_without_admin(matches: &ArgMatches) -> bool {
    let admin = matches.subcommand().and_then(|(_, matches)| matches.value_source("addresses"));
    matches.value_source("servers") == Some(ValueSource::CommandLine)
        && admin == Some(ValueSource::DefaultValue)
}

const NO_ADMIN_ADDRESS: &str = "this command uses the admin address, which --server does not set: \
    specify it with --admin, or omit --server to use 127.0.0.1:9225";

const MAIN_EXAMPLES: &str = "\
Examples:
  Run one deployment at a time; the others wait:
    ticketing --server lock1:5225,lock2:5225 hold deploy -- ./deploy.sh
  Run a cron job once, although every host starts it; the others exit with 102:
    ticketing hold nightly --wait 0 --hold-at-least 1m -- ./nightly.sh
  Check which servers are reachable:
    ticketing --server lock1:5225,lock2:5225 ping

Start with `ticketing help hold`.";

/// Server addresses and connection settings. The client's parser reads their variables, so clap must not.
#[derive(Args, Debug)]
#[command(next_help_heading = ignored_env::CONNECTION_HEADING)]
pub(crate) struct Connection {
    /// Server address (host:port), required. Repeat the flag or separate addresses with commas
    /// [env: TICKETING_SERVERS].
    ///
    /// Each connection flag overrides its variable. An empty, invalid or misspelled variable is an error.
    #[arg(long = "server", value_name = "ADDR", global = true)]
    pub(crate) servers: Vec<String>,
    /// Environment variables that are named like a flag but have no effect.
    #[arg(skip)]
    pub(crate) ignored_variables: Vec<IgnoredVariable>,

    /// File whose first line is the client secret. Read again on every reconnect
    /// [env: TICKETING_CLIENT_SECRET_FILE].
    ///
    /// Alternatively, set TICKETING_CLIENT_SECRET to the secret itself. There is no
    /// flag for the secret, because command lines are visible to all local users.
    #[arg(long, value_name = "FILE", global = true)]
    pub(crate) secret_file: Option<PathBuf>,

    /// Use TLS and verify the server certificate against the system's CAs [env: TICKETING_TLS=1].
    #[arg(long, global = true)]
    pub(crate) tls: bool,

    /// Use TLS and trust the CAs in this PEM file instead of the system's [env: TICKETING_TLS_CA].
    #[arg(long, value_name = "FILE", global = true)]
    pub(crate) tls_ca: Option<PathBuf>,

    /// Use TLS and verify the certificate against this name instead of the host in the address
    /// [env: TICKETING_TLS_NAME].
    #[arg(long, value_name = "NAME", global = true)]
    pub(crate) tls_name: Option<String>,

    /// Use TLS and present the client certificate in this PEM file. Requires --tls-key
    /// [env: TICKETING_TLS_CLIENT_CERT].
    // TICKETING_TLS_CERT is the server's own certificate, and both programs often share an environment.
    #[arg(long, value_name = "FILE", global = true)]
    pub(crate) tls_cert: Option<PathBuf>,

    /// Private key (PEM) of --tls-cert [env: TICKETING_TLS_CLIENT_KEY].
    #[arg(long, value_name = "FILE", global = true)]
    pub(crate) tls_key: Option<PathBuf>,

    /// Reject servers outside this fencing domain (32 hexadecimal digits) [env: TICKETING_EXPECT_DOMAIN].
    ///
    /// Fencing tokens are comparable only within one domain. A resource that stores
    /// the highest token it has seen should store the domain with it.
    #[arg(long, value_name = "DOMAIN", global = true)]
    pub(crate) expect_domain: Option<String>,

    /// Client name that operators see for this command's locks [env: TICKETING_CLIENT_NAME].
    ///
    /// Defaults to `COMMAND@HOST[PID]`, with the PID of this process.
    /// Truncated to 48 bytes. With an empty name, operators see only the address.
    #[arg(long, value_name = "NAME", global = true)]
    pub(crate) client_name: Option<String>,
}

/// Output format and logging.
#[derive(Args, Debug)]
#[command(next_help_heading = "Output")]
pub(crate) struct Output {
    /// Print JSON (default when stdout is not a terminal).
    #[arg(long, global = true, conflicts_with = "human")]
    pub(crate) json: bool,

    /// Print human-readable text (default on a terminal).
    #[arg(long, global = true)]
    pub(crate) human: bool,

    /// Log client activity to stderr; -vv for more detail.
    #[arg(short, long, action = clap::ArgAction::Count, global = true)]
    pub(crate) verbose: u8,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a command under an auto-renewed lock, and fail if the lock is lost.
    ///
    /// Waits for the lock, runs the command, releases the lock, and returns the
    /// command's exit code. The lease is renewed until the command exits, so a command
    /// that hangs keeps the lock until --keep or the server's --max-hold. If the lock
    /// is lost, the command is terminated. The exit code is 106 after a loss, even
    /// if the command has already exited with 0. If no server confirms the release, a
    /// forced release cannot be ruled out, and there is only a warning.
    #[command(mut_args = hold::with_preset)]
    #[command(after_help = hold_help(), after_long_help = format!("{}\n\n{}", hold_help(), exit::table()))]
    Hold(Hold),
    Acquire(Acquire),
    Renew(Renew),
    Release(Release),
    Elect(Elect),
    Leader(Leader),
    KeyFor(KeyFor),
    Ls(Ls),
    Show(Show),
    History(History),
    ForcedReleases(ForcedReleases),
    Status(Status),
    Top(Top),
    /// Print the password of the status page and the admin API.
    ///
    /// A server with a client secret and no --admin-secret-file requires it, with any user
    /// name. It is a hash of the client secret, so this command contacts no server.
    #[command(after_help = "\
Example:
  ticketing admin-password --secret-file /etc/ticketing/client-secret")]
    AdminPassword,
    Ping(Ping),
    Bench(Bench),
    Completions(Completions),
    Man(Man),
}

impl Command {
    const fn uses_admin_address(&self) -> bool {
        match self {
            Self::Release(release) => release.force,
            Self::Ls(_)
            | Self::Show(_)
            | Self::History(_)
            | Self::ForcedReleases(_)
            | Self::Status(_)
            | Self::Top(_) => true,
            Self::Hold(_)
            | Self::Acquire(_)
            | Self::Renew(_)
            | Self::Elect(_)
            | Self::Leader(_)
            | Self::KeyFor(_)
            | Self::AdminPassword
            | Self::Ping(_)
            | Self::Bench(_)
            | Self::Completions(_)
            | Self::Man(_) => false,
        }
    }
}

/// Wait timeout, lease and limit of an acquire.
#[derive(Args, Debug)]
pub(crate) struct Request {
    /// Maximum time to wait for the lock: 0 (try once) to 24 hours.
    #[arg(long, value_name = "DURATION", default_value = "30", value_parser = duration::parse, allow_negative_numbers = true)]
    pub(crate) wait: Duration,

    /// Cancel the wait after this long, even if the server does not respond.
    ///
    /// --wait is rounded up to whole seconds and enforced by the server. The earlier limit applies.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, allow_negative_numbers = true)]
    pub(crate) deadline: Option<Duration>,

    /// Lease (TTL) after which the server releases the lock: 1 to 250 s.
    ///
    /// The lease releases the lock if its holder crashes. Set it longer than the
    /// worst-case duration of the work.
    #[arg(long, value_name = "DURATION", default_value = "60", value_parser = duration::parse, allow_negative_numbers = true)]
    pub(crate) lease: Duration,

    /// Release the lock immediately if less than this remains of its lease when the grant arrives.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, allow_negative_numbers = true)]
    pub(crate) min_remaining: Option<Duration>,

    /// Take a shared (read) lock, which excludes only exclusive holders.
    ///
    /// The queue stays FIFO: a reader that arrives after a waiting writer runs after it.
    #[arg(short, long, conflicts_with = "limit")]
    shared: bool,

    /// Allow up to N holders at a time (a semaphore): 1 to 65535.
    ///
    /// If holders disagree about N, the smallest applies.
    #[arg(long, value_name = "N", default_value = "1", value_parser = clap::value_parser!(u16).range(1..), allow_negative_numbers = true)]
    limit: u16,

    /// Print nothing if the wait times out; only exit with 102.
    ///
    /// For cron jobs that run on every host: cron mails any output.
    #[arg(short, long)]
    pub(crate) quiet: bool,
}

impl Request {
    /// The maximum number of holders.
    pub(crate) const fn limit(&self) -> u16 {
        if self.shared { u16::MAX } else { self.limit }
    }
}

/// The arguments of `hold`.
#[derive(Args, Debug)]
pub(crate) struct Hold {
    /// Lock key: 1 to 128 bytes, no spaces or line breaks.
    ///
    /// `ticketing key-for` maps any name to a valid key.
    key: String,

    /// A further key to lock. Repeat the flag for more. The locks are acquired all or nothing.
    ///
    /// A repeated key is locked once.
    #[arg(long = "key", value_name = "KEY")]
    further_keys: Vec<String>,

    #[command(flatten)]
    pub(crate) request: Request,

    /// Send SIGTERM this long before the lease expires [default: a tenth of the lease, at most 5 s].
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, allow_negative_numbers = true)]
    pub(crate) grace: Option<Duration>,

    /// Signal that announces a loss, so that the command can distinguish it from a forwarded SIGTERM.
    #[arg(long, value_name = "SIGNAL", value_enum, ignore_case = true, default_value_t)]
    pub(crate) loss_signal: LossSignal,

    /// Terminate the command after this long [default: at the server's --max-hold].
    ///
    /// With 0, the lease is the time limit. It is not renewed, so the server needs no
    /// renewal support, and the command is terminated --grace before the lease expires.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, allow_negative_numbers = true)]
    pub(crate) keep: Option<Duration>,

    /// Keep the lock held for at least this long, even if the command ends earlier.
    ///
    /// Stops a host with a late clock from repeating a short cron job; use it with
    /// --wait 0. ticketing exits when the command ends, whatever its exit code, and
    /// the server releases the lock after this time. The server caps it at its
    /// --max-hold (default: 24 h), but not below 250 s.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, allow_negative_numbers = true)]
    pub(crate) hold_at_least: Option<Duration>,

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
    #[arg(long)]
    pub(crate) leave_background: bool,

    /// Command to run, with its arguments.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub(crate) command: Vec<OsString>,
}

impl Hold {
    /// The positional key, and then those of `--key`.
    pub(crate) fn keys(&self) -> Vec<String> {
        std::iter::once(&self.key).chain(&self.further_keys).cloned().collect()
    }
}

fn hold_help() -> String {
    format!("{COMMAND_HELP}\n\n{}", hold::EXAMPLES)
}

const COMMAND_HELP: &str = "\
Environment of the command:
  TICKETING_KEY          lock key
  TICKETING_TOKEN        fencing token of this grant, greater than all earlier ones
  TICKETING_DOMAIN       fencing domain within which tokens are comparable
  TICKETING_GENERATION   the number to fence with under --shared or --limit, which
                         concurrent holders have in common; otherwise the token
  TICKETING_SHARE_SLOT   a number below --limit that no concurrent holder has

Each lock (up to 256) has its own token. Keys and tokens are also numbered, with
the positional key first: TICKETING_KEY_1, TICKETING_TOKEN_1, TICKETING_KEY_2, and so
on. With multiple locks, only TICKETING_DOMAIN and the numbered variables are set.
Such invocations cannot deadlock, regardless of the order of their keys.

Pass the token to the protected resource, which should reject any token lower
than the highest it has seen. No lock service can stop a host that paused in the
middle of a write from completing it a minute later.

When the command exits, its background processes get 10 s under the lock. Any that
remain are terminated before the release, and an exit code of 0 becomes 114. This
spares processes that have left the session (setsid), and all of them with
--leave-background. The command's processes are also killed if ticketing itself is
killed or stopped. After a forwarded SIGTERM, the lock stays held until all of them
have exited.

Signals are forwarded: HUP, USR1 and USR2 only to the command itself. The command
gets the terminal and the standard streams. ticketing writes only to stderr.
The man page (ticketing man hold | man -l -) has the rules for signals and terminals.";

/// Acquire a lock and leave it held, with a fixed lease.
///
/// The lock is not tied to a process: it is held until `ticketing release` or until
/// its lease expires. `ticketing renew` extends the lease. Prefer `ticketing hold`
/// if the work is a single command.
#[derive(Args, Debug)]
#[command(after_help = ACQUIRE_HELP)]
pub(crate) struct Acquire {
    /// Lock key: 1 to 128 bytes, no spaces or line breaks.
    pub(crate) key: String,

    #[command(flatten)]
    pub(crate) request: Request,

    /// Print only the fencing token.
    #[arg(long)]
    pub(crate) token_only: bool,
}

const ACQUIRE_HELP: &str = "\
In JSON, token and owner are strings: many parsers cannot represent 64-bit integers.
`ticketing renew`, `ticketing release` and the `adopt` call of every SDK accept the JSON.

Examples:
  Hold a lock across several steps of a script:
    token=$(ticketing acquire migration --lease 2m --token-only) || exit
    ./step1 && ./step2
    ticketing release migration --token \"$token\"
  Show all fields of the grant:
    ticketing --json acquire migration | jq .";

/// Extend the lease of a held lock, from any host.
///
/// The token does not change, and a lease is never shortened. Prints the grant as
/// `ticketing acquire` does. Exits with 108 if the lock is no longer held with this
/// token, and with 103 if the server's --max-hold does not allow the full lease.
///
/// Renew a shared lock by its grant. With a key and --token, the printed grant lacks
/// the generation and slot, and must not be used for fencing.
#[derive(Args, Debug)]
#[command(
    override_usage = "ticketing renew [OPTIONS] <KEY> --token <N>\n       ticketing renew [OPTIONS] [GRANT]"
)]
#[command(after_help = "\
Examples:
  ticketing renew migration --token 1929438249810722816 --lease 2m
  ticketing acquire migration > grant.json
  ticketing renew --lease 2m < grant.json")]
pub(crate) struct Renew {
    /// With --token, the lock key. Otherwise a grant, or an array of grants, as JSON from
    /// `ticketing acquire` or an SDK. If omitted or `-`, the JSON is read from stdin.
    #[arg(value_name = "KEY|GRANT")]
    pub(crate) lock: Option<String>,

    /// Fencing token of the grant.
    #[arg(long, value_name = "N", requires = "lock")]
    pub(crate) token: Option<u64>,

    /// New lease, counted from now: 1 to 250 s.
    ///
    /// If more than this remains, the lease is extended to at most twice the remaining time.
    #[arg(long, value_name = "DURATION", default_value = "60", value_parser = duration::parse, allow_negative_numbers = true)]
    pub(crate) lease: Duration,
}

/// Print the lock key for any name.
///
/// A valid key is printed unchanged. Any other name (with spaces, or over 128 bytes)
/// is shortened and gets a hash. The result equals that of `key_for` in every SDK.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  ticketing hold \"$(ticketing key-for -- \"file:$path\")\" -- gzip \"$path\"")]
pub(crate) struct KeyFor {
    /// Name of the resource.
    pub(crate) name: OsString,
}

/// Release a lock by token or grant from any host, or by force.
///
/// A token other than the current one is rejected (108) and has no effect.
#[derive(Args, Debug)]
#[command(after_help = "\
With --force a connected holder is notified, but the next waiter does not wait
for it to stop. Only the fencing token protects the resource from it. If a lock
has several holders, --token must select one.
The server logs the holder, the reason and the requester to its stderr (under
systemd: journalctl -u 'ticketing*'). `ticketing forced-releases` lists the most
recent forced releases.

Combine --force with the --token that `ticketing show` prints, so that the command
cannot release a later holder.

Examples:
  ticketing release migration --token 1929438249810722816
  ticketing release < grant.json
  ticketing release payroll --force --token 118 --reason \"host db3 is gone\"")]
pub(crate) struct Release {
    /// With --token or --force, the lock key. Otherwise a grant, or an array of grants, as JSON from
    /// `ticketing acquire` or an SDK. If omitted or `-`, the JSON is read from stdin.
    #[arg(value_name = "KEY|GRANT")]
    pub(crate) lock: Option<String>,

    /// Fencing token of the grant.
    #[arg(long, value_name = "N", requires = "lock")]
    pub(crate) token: Option<u64>,

    /// Release the lock regardless of its holder, through the admin API. A --reason is required,
    /// and --token if the lock has several holders.
    #[arg(long, requires = "reason", requires = "lock")]
    pub(crate) force: bool,

    /// Reason for the forced release, recorded in the server log. Required with --force.
    #[arg(long, value_name = "TEXT", requires = "force")]
    pub(crate) reason: Option<String>,

    #[command(flatten)]
    pub(crate) admin: AdminAddresses,
}

/// Connect to each server and report its role and round-trip time.
///
/// Exits with 0 if at least one server can serve requests.
#[derive(Args, Debug)]
#[command(after_help = "\
The round-trip time is measured by releasing a token that was never granted. This
takes the normal request path and affects no lock.

Example:
  ticketing ping --server lock1:5225,lock2:5225,lock3:5225")]
pub(crate) struct Ping {
    /// Maximum time to wait for a usable server. Once one is found, the others get at most 1.5 s.
    #[arg(long, value_name = "DURATION", default_value = "5", value_parser = duration::parse, allow_negative_numbers = true)]
    pub(crate) timeout: Duration,
}

/// Benchmark acquire and release, and check mutual exclusion.
///
/// Each task increments a counter under its lock with a non-atomic read and write,
/// sometimes yielding in between. If two tasks ever hold the same lock, updates are
/// lost and the run exits with 80.
#[derive(Args, Debug)]
#[command(after_help = "\
One cycle is acquire, increment, release. Results depend on this host and the
network as well as on the servers. The first failed cycle aborts the run.

The JSON fields are workload, tasks, keys, cycles, secs, cycles_per_sec, p50_us,
p99_us, max_us (latencies from acquire through release), errors, error and violations.

Examples:
  ticketing bench contended
  ticketing bench sequential --cycles 10000 --json")]
pub(crate) struct Bench {
    /// Workload to run.
    #[arg(value_enum, default_value_t = Workload::Contended)]
    pub(crate) workload: Workload,

    /// Number of concurrent tasks.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) tasks: Option<u32>,

    /// Number of keys.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) keys: Option<u32>,

    /// Total number of cycles.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) cycles: Option<u64>,

    /// Prefix of the keys. A tenant needs one that it may acquire.
    #[arg(long, value_name = "TEXT", default_value = "bench:")]
    pub(crate) prefix: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Workload {
    /// 64 tasks share 32 keys: every grant is a hand-off.
    Contended,
    /// 64 tasks with one key each: no contention.
    OwnKey,
    /// One task, one key: single-client latency.
    Sequential,
}

/// Print a shell completion script.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  ticketing completions bash > ~/.local/share/bash-completion/completions/ticketing")]
pub(crate) struct Completions {
    /// Target shell.
    #[arg(value_enum)]
    pub(crate) shell: clap_complete::Shell,
}

/// Generate man pages.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  ticketing man hold | man -l -
  ticketing man --dir /usr/local/share/man/man1")]
pub(crate) struct Man {
    /// Subcommand whose page to print [default: the page of ticketing itself].
    #[arg(value_name = "COMMAND")]
    pub(crate) page: Option<String>,

    /// Write all pages to this directory.
    #[arg(long, value_name = "DIR", conflicts_with = "page")]
    pub(crate) dir: Option<PathBuf>,
}
