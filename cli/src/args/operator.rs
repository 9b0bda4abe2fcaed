//! Operator commands, which use the servers' admin API.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use ticketing_inputs::AdminUrl;

use crate::args::duration;

/// Admin API addresses and credentials.
#[derive(Args, Debug)]
pub(crate) struct AdminAddresses {
    /// Admin address of a server: `HOST:PORT`, or an `https://` URL. For a cluster, the
    /// leader's address or a comma-separated list of all members.
    #[arg(
        long = "admin",
        value_name = "ADDR",
        env = "TICKETING_ADMIN",
        default_value = "127.0.0.1:9225",
        value_delimiter = ','
    )]
    pub(crate) addresses: Vec<AdminUrl>,

    /// File whose first line is the admin secret. A server without one requires its client secret instead.
    #[arg(long, value_name = "FILE", env = "TICKETING_ADMIN_SECRET_FILE")]
    pub(crate) admin_secret_file: Option<PathBuf>,

    #[arg(from_global)]
    pub(crate) secret_file: Option<PathBuf>,

    #[arg(from_global)]
    pub(crate) expect_domain: Option<String>,

    /// CA certificates (PEM) for verifying an `https://` admin address, instead of the system's.
    #[arg(long, value_name = "FILE", env = "TICKETING_ADMIN_TLS_CA")]
    pub(crate) admin_tls_ca: Option<PathBuf>,
}

/// List held locks with their holder, age and number of waiters.
#[derive(Args, Debug)]
#[command(after_help = "\
The server must be started with --admin. If there are more results, the JSON
output contains `next`: pass it to --after.

Examples:
  Show the most contended locks:
    ticketing ls --sort queue --limit 10
  Show the locks of one event:
    ticketing ls --prefix event:7:")]
pub(crate) struct Ls {
    /// List only keys with this prefix.
    #[arg(long, value_name = "TEXT", default_value = "")]
    pub(crate) prefix: String,

    /// Sort order.
    #[arg(long, value_enum, default_value_t = Sort::Age)]
    pub(crate) sort: Sort,

    /// Maximum number of locks: 1 to 1000.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub(crate) limit: u16,

    /// Continue from the cursor that a previous listing returned.
    #[arg(long, value_name = "NEXT")]
    pub(crate) after: Option<String>,

    #[command(flatten)]
    pub(crate) admin: AdminAddresses,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Sort {
    /// Longest held first.
    Age,
    /// Most waiters first.
    Queue,
    /// Earliest lease expiry first.
    End,
}

/// Show a lock's holder, the keys that the holder waits for, and the lock's waiters.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  ticketing show payroll")]
pub(crate) struct Show {
    /// Lock key.
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) key: String,

    #[command(flatten)]
    pub(crate) admin: AdminAddresses,
}

/// List a key's recent holds: the holder, the wait, the hold time and how each ended.
#[derive(Args, Debug)]
#[command(after_help = "\
One admin address covers the whole cluster. Unreachable members, and periods from
which holds may be missing, are reported.

TIME is local (see TZ) unless it has a zone: 03:12, 'yesterday 23:50',
'2026-12-29 03:12', '03:12 UTC', 2026-12-29T03:12:00Z, now, or an age such as 2h.

Examples:
  Show the holder at 03:12 last night:
    ticketing history payroll --at 03:12
  List the holds of the last two hours:
    ticketing history payroll --since 2h")]
pub(crate) struct History {
    /// Lock key.
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) key: String,

    /// List the holders at this time, including those that still hold the key.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, conflicts_with_all = ["since", "until"])]
    pub(crate) at: Option<String>,

    /// List only holds that lasted until this time or later, including current ones.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    pub(crate) since: Option<String>,

    /// List only holds that started at this time or earlier, including current ones.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    pub(crate) until: Option<String>,

    /// Maximum number of holds: 1 to 1000.
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub(crate) limit: u16,

    /// List only holds with a smaller fencing token.
    #[arg(long, value_name = "TOKEN")]
    pub(crate) before: Option<u64>,

    #[command(flatten)]
    pub(crate) admin: AdminAddresses,
}

/// List forced releases with their time, reason and holder.
///
/// Each server reports its last 20 of each tenant since it started. The server log has all of them.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  ticketing forced-releases")]
pub(crate) struct ForcedReleases {
    #[command(flatten)]
    pub(crate) admin: AdminAddresses,
}

/// Show each server's readiness and the health of the cluster members.
///
/// Also lists the servers' warnings: slow or unreachable members, certificates that expire within
/// 30 days, and limits that are nearly reached.
///
/// Exits with 0 if at least one server is ready.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  ticketing status --admin 10.0.0.1:9225,10.0.0.2:9225,10.0.0.3:9225")]
pub(crate) struct Status {
    #[command(flatten)]
    pub(crate) admin: AdminAddresses,
}

/// Continuously show grant rates and the most contended locks.
#[derive(Args, Debug)]
#[command(after_help = "\
JSON output has one object per line.

Example:
  ticketing top --interval 5 --limit 20")]
pub(crate) struct Top {
    /// Refresh interval.
    #[arg(long, value_name = "DURATION", default_value = "2", value_parser = duration::parse, allow_negative_numbers = true)]
    pub(crate) interval: Duration,

    /// Maximum number of locks: 1 to 1000.
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub(crate) limit: u16,

    /// Exit after this many refreshes, with an error if the last one fails [default: run until interrupted].
    #[arg(long, value_name = "N")]
    pub(crate) count: Option<u32>,

    #[command(flatten)]
    pub(crate) admin: AdminAddresses,
}
