//! The commands of operators, who ask the admin addresses of servers.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};

use crate::duration;

/// Where a server tells operators about its locks.
#[derive(Args, Debug)]
pub(crate) struct AdminAddresses {
    /// Admin address of a server on this machine, IP:PORT; of a cluster, that of the leader, or all
    /// of them with commas between.
    #[arg(
        long = "admin",
        value_name = "ADDR",
        env = "TICKETING_ADMIN",
        default_value = "127.0.0.1:9225",
        value_delimiter = ','
    )]
    pub(crate) addresses: Vec<SocketAddr>,

    /// File whose first line is the secret that the admin address asks for.
    // With the name of the field it would take the place of the clients' --secret-file.
    #[arg(
        id = "admin_secret_file",
        long = "admin-secret-file",
        value_name = "FILE",
        env = "TICKETING_ADMIN_SECRET_FILE"
    )]
    pub(crate) secret_file: Option<PathBuf>,
}

/// Lists the locks that are held: who holds them, since when, and how many wait.
#[derive(Args, Debug)]
#[command(after_help = "\
The server must have an admin address (--admin there). In JSON, `next` is there
if there are more: give it to --after.

Examples:
  What is waited for most?
    ticketing ls --sort queue --limit 10
  What is held for one event?
    ticketing ls --prefix event:7:")]
pub(crate) struct Ls {
    /// Only names that begin like this.
    #[arg(long, value_name = "TEXT", default_value = "")]
    pub(crate) prefix: String,

    /// Which come first.
    #[arg(long, value_enum, default_value_t = Sort::Age)]
    pub(crate) sort: Sort,

    /// How many, at most: 1 to 1000.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub(crate) limit: u16,

    /// Go on where another list has ended.
    #[arg(long, value_name = "NEXT")]
    pub(crate) after: Option<String>,

    #[command(flatten)]
    pub(crate) admin: AdminAddresses,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Sort {
    /// Those that have been held for longest.
    Age,
    /// Those for which most wait.
    Queue,
    /// Those whose lease ends first.
    End,
}

/// Shows who holds a lock, and who waits for it.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  ticketing show payroll")]
pub(crate) struct Show {
    /// Name of the lock.
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) key: String,

    #[command(flatten)]
    pub(crate) admin: AdminAddresses,
}

/// Lists the locks that were released by force: when, why, and who held them.
///
/// Each server tells of the last 20 that it released since its start. Its log has all of them.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  ticketing forced-releases")]
pub(crate) struct ForcedReleases {
    #[command(flatten)]
    pub(crate) admin: AdminAddresses,
}

/// Tells of each server whether it grants locks, and how the members of a cluster keep up.
///
/// Below stand warnings of all of them: members that are slow or silent, certificates that end within 30
/// days, and limits that are nearly reached.
///
/// Ends well if at least one of them grants locks.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  ticketing status --admin 10.0.0.1:9225,10.0.0.2:9225,10.0.0.3:9225")]
pub(crate) struct Status {
    #[command(flatten)]
    pub(crate) admin: AdminAddresses,
}

/// Shows again and again how much is granted, and what most wait for.
#[derive(Args, Debug)]
#[command(after_help = "\
In JSON it prints an object a line.

Example:
  ticketing top --interval 5 --limit 20")]
pub(crate) struct Top {
    /// Between two looks.
    #[arg(long, value_name = "DURATION", default_value = "2", value_parser = duration::parse, allow_negative_numbers = true)]
    pub(crate) interval: Duration,

    /// How many locks, at most: 1 to 1000.
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub(crate) limit: u16,

    /// End after so many looks, and not only when interrupted; with an error if the last one fails.
    #[arg(long, value_name = "N")]
    pub(crate) count: Option<u32>,

    #[command(flatten)]
    pub(crate) admin: AdminAddresses,
}
