//! The command line.

mod operator;

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{
    ArgGroup, ArgMatches, Args, CommandFactory as _, Error, FromArgMatches as _, Parser, Subcommand,
    ValueEnum,
};

pub(crate) use crate::args::operator::{AdminAddresses, ForcedReleases, Ls, Show, Sort, Status, Top};
use crate::duration;
use crate::exit::{self, Exit};
use crate::failure::Failure;
use crate::unread::{Unread, unread};

/// Distributed FIFO locks with fencing tokens.
///
/// Run a command while holding a lock, hold one across processes, look at the servers, measure them.
#[derive(Debug, Parser)]
#[command(name = "ticketing", version, propagate_version = true, max_term_width = 100)]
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
    pub(crate) fn read(found: &ArgMatches) -> Result<Self, Error> {
        let mut cli = Self::from_arg_matches(found)?;
        cli.connection.servers_by_default = found.value_source("servers") == Some(ValueSource::DefaultValue);
        let mut command = Self::command();
        command.build();
        if cli.command.asks_admin_address() && names_servers_alone(found) {
            return Err(command.error(ErrorKind::MissingRequiredArgument, NO_ADMIN_ADDRESS));
        }
        cli.connection.unread = unread(&command, found, std::env::vars_os());
        Ok(cli)
    }
}

/// The default admin address may be that of another server than the one that was named.
fn names_servers_alone(found: &ArgMatches) -> bool {
    let admin = found.subcommand().and_then(|(_, found)| found.value_source("addresses"));
    found.value_source("servers") == Some(ValueSource::CommandLine)
        && admin == Some(ValueSource::DefaultValue)
}

const NO_ADMIN_ADDRESS: &str = "this command asks the admin address of a server, which --server does not name: \
                                give it with --admin, or leave --server out for 127.0.0.1:9225";

const MAIN_EXAMPLES: &str = "\
Examples:
  Let only one host at a time run the nightly job; the others wait up to 30 s:
    ticketing lock nightly -- /usr/local/bin/nightly.sh
  Do not wait at all, and tell \"somebody else does it\" (102) from a failure:
    ticketing lock nightly --wait 0 -- ./nightly.sh; echo $?
  See which servers can be used:
    ticketing --server lock1:5225,lock2:5225 ping

`ticketing help lock` explains the most useful one.";

/// Where the servers are and how they are spoken to.
#[derive(Args, Debug)]
#[command(next_help_heading = "Connection")]
pub(crate) struct Connection {
    /// Address of a server, host:port; repeat it or separate by commas.
    #[arg(
        long = "server",
        value_name = "ADDR",
        env = "TICKETING_SERVERS",
        default_value = "127.0.0.1:5225",
        global = true
    )]
    pub(crate) servers: Vec<String>,
    /// Whether nobody named them.
    #[arg(skip)]
    pub(crate) servers_by_default: bool,
    /// Variables that were meant to be flags.
    #[arg(skip)]
    pub(crate) unread: Vec<Unread>,

    /// File whose first line is the client secret that the servers ask for.
    ///
    /// Without it the environment variable TICKETING_CLIENT_SECRET may hold the
    /// secret itself. There is no flag for that: every user of a machine can read
    /// its command lines.
    #[arg(
        long,
        visible_alias = "token-file",
        value_name = "FILE",
        env = "TICKETING_CLIENT_SECRET_FILE",
        global = true
    )]
    pub(crate) secret_file: Option<PathBuf>,

    /// Speak TLS; the server's certificate is checked against the system's authorities.
    #[arg(long, global = true)]
    pub(crate) tls: bool,

    /// Speak TLS and trust the authorities in this PEM file instead.
    #[arg(long, value_name = "FILE", env = "TICKETING_TLS_CA", global = true)]
    pub(crate) tls_ca: Option<PathBuf>,

    /// Speak TLS and expect this name in the certificate instead of the host in the address.
    #[arg(long, value_name = "NAME", global = true)]
    pub(crate) tls_name: Option<String>,

    /// Refuse servers of another fencing domain (32 hexadecimal digits).
    ///
    /// Tokens can only be compared within one domain. Whoever keeps the highest
    /// token that it saw should keep the domain beside it.
    #[arg(long, value_name = "DOMAIN", env = "TICKETING_EXPECT_DOMAIN", global = true)]
    pub(crate) expect_domain: Option<String>,

    /// What operators see beside the locks that this command holds [default: ticketing@HOST].
    ///
    /// The first 48 bytes count; with an empty one they see the address alone.
    #[arg(long, value_name = "NAME", env = "TICKETING_CLIENT_NAME", global = true)]
    pub(crate) client_name: Option<String>,
}

/// How results are told.
#[derive(Args, Debug)]
#[command(next_help_heading = "Output")]
pub(crate) struct Output {
    /// Write JSON (the default where the output is not a terminal).
    #[arg(long, global = true, conflicts_with = "human")]
    pub(crate) json: bool,

    /// Write text for people (the default on a terminal).
    #[arg(long, global = true)]
    pub(crate) human: bool,

    /// Log what the client does to stderr; -vv logs more.
    #[arg(short, long, action = clap::ArgAction::Count, global = true)]
    pub(crate) verbose: u8,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    Lock(Lock),
    Acquire(Acquire),
    Release(Release),
    Ls(Ls),
    Show(Show),
    ForcedReleases(ForcedReleases),
    Status(Status),
    Top(Top),
    Ping(Ping),
    Bench(Bench),
    Completions(Completions),
    Man(Man),
}

impl Command {
    const fn asks_admin_address(&self) -> bool {
        match self {
            Self::Release(release) => release.force,
            Self::Ls(_) | Self::Show(_) | Self::ForcedReleases(_) | Self::Status(_) | Self::Top(_) => true,
            Self::Lock(_)
            | Self::Acquire(_)
            | Self::Ping(_)
            | Self::Bench(_)
            | Self::Completions(_)
            | Self::Man(_) => false,
        }
    }
}

/// How long to wait for a lock, and how long to hold it.
#[derive(Args, Debug)]
pub(crate) struct Request {
    /// How long to wait for the turn: 0 (one immediate try) to 255 s.
    #[arg(long, value_name = "DURATION", default_value = "30", value_parser = duration::parse, allow_negative_numbers = true)]
    pub(crate) wait: Duration,

    /// After how long the server takes the lock back: 1 to 250 s.
    ///
    /// The safety net for a holder that dies. Make it generous: longer than the
    /// worst time that the work can take.
    #[arg(long, value_name = "DURATION", default_value = "60", value_parser = duration::parse, allow_negative_numbers = true)]
    pub(crate) lease: Duration,

    /// Give a lock back at once if less than this is left of its lease when it arrives.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, allow_negative_numbers = true)]
    pub(crate) min_remaining: Option<Duration>,

    /// Say nothing if the turn does not come within the wait: the exit code (102) tells it.
    ///
    /// For jobs that cron starts on every machine: it mails whatever they say.
    #[arg(short, long)]
    pub(crate) quiet: bool,
}

impl Request {
    /// Whether this failure is news for whoever reads the output.
    pub(crate) fn reports(&self, failure: &Failure) -> bool {
        !self.quiet || failure.code != Exit::Timeout.code()
    }
}

/// Runs a command while holding a lock.
///
/// Waits for the turn, runs the command, releases the lock when it has ended,
/// and returns its exit code. The command is never started without a definite
/// grant, and is ended before its lease is: SIGTERM to its whole process group
/// --grace before the end, SIGKILL shortly before it. With --keep the lease is
/// renewed while the command runs.
#[derive(Args, Debug)]
#[command(after_help = LOCK_HELP, after_long_help = format!("{LOCK_HELP}\n\n{}", exit::table()))]
pub(crate) struct Lock {
    /// Name of the lock: 1 to 128 bytes without space or line end. Several names: all of them, or none.
    #[arg(required = true, value_name = "KEY")]
    pub(crate) keys: Vec<String>,

    #[command(flatten)]
    pub(crate) request: Request,

    /// How long before the end of the lease the command gets SIGTERM [default: a tenth of the lease, at most 5 s].
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, allow_negative_numbers = true)]
    pub(crate) grace: Option<Duration>,

    /// Renew the lease while the command runs, for at most this long.
    ///
    /// For work that takes longer than a lease can, or nobody knows how long. The
    /// lease is then how soon somebody else gets the lock if this machine dies.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, allow_negative_numbers = true)]
    pub(crate) keep: Option<Duration>,

    /// The command and its arguments.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub(crate) command: Vec<OsString>,
}

const LOCK_HELP: &str = "\
The command finds in its environment:
  TICKETING_KEY      the name of the lock
  TICKETING_TOKEN    the fencing token of this grant: greater than all before it
  TICKETING_DOMAIN   the fencing domain within which tokens can be compared

With several locks (up to 32), each has a token of its own, and the names and
tokens are numbered as on the command line: TICKETING_KEY_1, TICKETING_TOKEN_1,
TICKETING_KEY_2, and so on. TICKETING_KEY and TICKETING_TOKEN are not set then.
Such calls never wait for each other in a circle, in whatever order they name
their locks.

Hand the token to whatever the lock protects and let that refuse a smaller one
than it has seen: no lock service can stop a machine that froze in the middle of
a write from finishing it a minute later.

The command runs in a process group of its own. When the command ends, what is
left of the group is ended too, and only then is the lock released; a daemon
that must outlive it has to leave the group (setsid). Should ticketing itself be
killed or stopped, the group is killed all the same.

Signals are passed on, a terminal is handed over, and the standard streams
belong to the command: ticketing writes to stderr only.

Examples:
  A deployment that only one person runs at a time:
    ticketing lock deploy --wait 2m --lease 4m -- ./deploy.sh production
  A migration that may take hours, and whose lock is free soon if its machine dies:
    ticketing lock migration --keep 6h --lease 30 -- ./migrate.sh
  A transfer that needs two accounts for itself:
    ticketing lock account:7 account:12 -- ./transfer.sh
  Fencing in SQL: refuse a holder that is no longer the newest:
    ticketing lock report -- sh -c 'psql -v token=$TICKETING_TOKEN -f report.sql'
  Every machine's cron starts it; one does it, the others end at once with 102:
    ticketing lock nightly --quiet --wait 0 --lease 4m -- ./nightly.sh";

/// Acquires a lock and leaves it held.
///
/// The lock belongs to nobody's process: it stays until `ticketing release`, or
/// until its lease ends. Where the work is one command, `ticketing lock` is the
/// better choice.
#[derive(Args, Debug)]
#[command(after_help = ACQUIRE_HELP)]
pub(crate) struct Acquire {
    /// Name of the lock: 1 to 128 bytes without space or line end.
    pub(crate) key: String,

    #[command(flatten)]
    pub(crate) request: Request,

    /// Print nothing but the token.
    #[arg(long)]
    pub(crate) token_only: bool,
}

const ACQUIRE_HELP: &str = "\
In JSON, token and owner are strings: they do not fit the numbers of many readers.

Examples:
  Hold a lock over several steps of a script:
    token=$(ticketing acquire migration --lease 2m --token-only) || exit
    ./step1 && ./step2
    ticketing release migration --token \"$token\"
  See all that is known about the grant:
    ticketing --json acquire migration | jq .";

/// Releases a lock by its exact token, from anywhere; or by force, whoever holds it.
///
/// A token that is not the current one is refused (108) and harms nobody.
#[derive(Args, Debug)]
#[command(after_help = "\
With --force the holder is not asked, and works on without the lock until it
notices: at its next renewal, or at its release. Only the fencing token keeps it
from doing harm. The server writes it to its log, with the holder, the reason and
who asked: to its standard error, which systemd keeps (journalctl -u 'ticketing*').
`ticketing forced-releases` lists the last ones.

Give the token, too, which `ticketing show` tells: then it frees that holder, and
never the next one.

Examples:
  ticketing release migration --token 1929438249810722816
  ticketing release payroll --force --token 118 --reason \"host db3 is gone\"")]
#[command(group = ArgGroup::new("which").required(true).multiple(true))]
pub(crate) struct Release {
    /// Name of the lock.
    pub(crate) key: String,

    /// The fencing token under which it was granted.
    #[arg(long, value_name = "N", group = "which")]
    pub(crate) token: Option<u64>,

    /// Release it whoever holds it: through the admin address of a server.
    #[arg(long, requires = "reason", group = "which")]
    pub(crate) force: bool,

    /// Why, for the log of the server.
    #[arg(long, value_name = "TEXT", requires = "force")]
    pub(crate) reason: Option<String>,

    #[command(flatten)]
    pub(crate) admin: AdminAddresses,
}

/// Connects to every server and tells what it is.
///
/// Ends well if at least one of them can serve.
#[derive(Args, Debug)]
#[command(after_help = "\
The round trip is that of a request that is decided like any other: the release
of a token that was never granted. It touches no lock.

Example:
  ticketing ping --server lock1:5225,lock2:5225,lock3:5225")]
pub(crate) struct Ping {
    /// How long to wait for a server that serves; once there is one, others have at most 1.5 s.
    #[arg(long, value_name = "DURATION", default_value = "5", value_parser = duration::parse, allow_negative_numbers = true)]
    pub(crate) timeout: Duration,
}

/// Measures acquire and release, and checks that locks exclude.
///
/// Every task adds to a counter inside its lock by reading it, now and then
/// letting others run, and writing it back: if two tasks are ever inside one
/// lock, additions are lost and the run ends with 80.
#[derive(Args, Debug)]
#[command(after_help = "\
Cycle: acquire, add to the counter, release. The numbers are those of this
machine, this network and these servers together.

Examples:
  ticketing bench contended
  ticketing bench sequential --cycles 10000 --json")]
pub(crate) struct Bench {
    /// Who wants which lock.
    #[arg(value_enum, default_value_t = Workload::Contended)]
    pub(crate) workload: Workload,

    /// How many tasks acquire at once.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) tasks: Option<u32>,

    /// Over how many keys.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) keys: Option<u32>,

    /// How many cycles in all.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) cycles: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Workload {
    /// 64 tasks share 32 keys: every grant is a hand-off.
    Contended,
    /// 64 tasks with a key each: nobody waits for anybody.
    OwnKey,
    /// One task, one key: the latency of a single caller.
    Sequential,
}

/// Writes a completion script for a shell to stdout.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  ticketing completions bash > ~/.local/share/bash-completion/completions/ticketing")]
pub(crate) struct Completions {
    /// Which shell.
    #[arg(value_enum)]
    pub(crate) shell: clap_complete::Shell,
}

/// Writes manual pages.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  ticketing man lock | man -l -
  ticketing man --dir /usr/local/share/man/man1")]
pub(crate) struct Man {
    /// The page of this command, to stdout; without it that of ticketing itself.
    #[arg(value_name = "COMMAND")]
    pub(crate) page: Option<String>,

    /// Write all pages into this folder.
    #[arg(long, value_name = "DIR", conflicts_with = "page")]
    pub(crate) dir: Option<PathBuf>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn to_name_the_default_server_is_to_name_one() {
        for line in ["ticketing ping --server 127.0.0.1:5225", "ticketing --server 127.0.0.1:5225 ping"] {
            let found = Cli::command().get_matches_from(line.split(' '));
            assert!(!Cli::read(&found).unwrap().connection.servers_by_default, "{line}");
        }
    }
}
