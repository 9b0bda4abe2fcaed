//! Every setting, with its flag, environment variable, config file key and default.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;

use clap::builder::BoolishValueParser;
use clap::{Args, ValueEnum};
use serde::de::IntoDeserializer as _;
use serde::{Deserialize, Deserializer, Serialize};
use ticketing_inputs::{names_secret_file, quote_path};

pub(super) const NO_IP_ADDRESS: &str =
    "expected an IP address and a port, such as 127.0.0.1:5225 or [::1]:5225; host names are not resolved";

/// An operator's shell may list all admin addresses in `TICKETING_ADMIN`, which a server also reads.
const NO_LIST: &str = "a server listens on one address; lists are only for commands that query servers: \
                       pass this server's address with the flag, which overrides the variable";

// Headings in `--help` and in `docs/reference/settings.md`.
const CLIENTS: &str = "Client connections";
const STORAGE: &str = "Storage and leases";
const CLUSTER: &str = "Cluster";
const ADMIN: &str = "Admin API";
const LOGGING: &str = "Logging";
const HISTORY: &str = "Lock history";
const LIMITS: &str = "Resource limits";
const ELECTIONS: &str = "Leader election";

fn ip_address(text: &str) -> Result<SocketAddr, &'static str> {
    text.parse().map_err(|_| if text.contains(',') { NO_LIST } else { NO_IP_ADDRESS })
}

/// The settings as the user wrote them. `None` means not set.
///
/// Start from [`Settings::default`], set `data_dir` or `in_memory` and any other fields, and call
/// [`Settings::validate`].
#[derive(Clone, Debug, Default, Args, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
#[non_exhaustive]
pub struct Settings {
    /// Listen address for clients, `IP:PORT`. Port 0 selects a free port, which the `listening` log
    /// line reports
    #[arg(long, env = "TICKETING_LISTEN", help_heading = CLIENTS, value_name = "ADDR", value_parser = ip_address)]
    pub listen: Option<SocketAddr>,
    /// Address to advertise to clients, `HOST:PORT`. Defaults to the local address of each connection
    #[arg(long, env = "TICKETING_ADVERTISE", help_heading = CLIENTS, value_name = "ADDR")]
    pub advertise: Option<String>,

    /// File with the secret that clients authenticate with: one line of at least 16 bytes, or two
    /// lines during a rotation
    #[arg(long, env = "TICKETING_CLIENT_SECRET_FILE", help_heading = CLIENTS, value_name = "FILE")]
    pub client_secret_file: Option<PathBuf>,
    /// TOML file with tenants, their credentials, rights by key prefix, and quotas. SIGHUP reloads it
    #[arg(long, env = "TICKETING_TENANTS_FILE", help_heading = CLIENTS, value_name = "FILE")]
    pub tenants_file: Option<PathBuf>,
    /// Accept remote clients without authentication. Anyone who can reach the port can acquire and
    /// release any lock
    #[arg(long, env = "TICKETING_INSECURE_NO_AUTH", help_heading = CLIENTS, num_args = 0..=1, require_equals = true,
        default_missing_value = "true", value_parser = BoolishValueParser::new(), value_name = "BOOL")]
    pub insecure_no_auth: Option<bool>,
    /// Certificate chain (PEM) for client connections. Enables TLS
    #[arg(long, env = "TICKETING_TLS_CERT", help_heading = CLIENTS, value_name = "FILE")]
    pub tls_cert: Option<PathBuf>,
    /// Private key (PEM) of --tls-cert
    #[arg(long, env = "TICKETING_TLS_KEY", help_heading = CLIENTS, value_name = "FILE")]
    pub tls_key: Option<PathBuf>,
    /// CA certificates (PEM) for verifying client certificates. Needs --tenants-file, because a client may
    /// omit its certificate unless its credential sets `certificate_san`. Must differ from --peer-tls-ca
    #[arg(long, env = "TICKETING_TLS_CLIENT_CA", help_heading = CLIENTS, value_name = "FILE")]
    pub tls_client_ca: Option<PathBuf>,

    /// Reload a secret, certificate or tenants file without SIGHUP once it has been replaced by a rename
    /// or a symbolic link. A file that is edited in place still needs SIGHUP
    #[arg(long, env = "TICKETING_AUTO_RELOAD", help_heading = CLIENTS, num_args = 0..=1, require_equals = true,
        default_missing_value = "true", value_parser = BoolishValueParser::new(), value_name = "BOOL")]
    pub auto_reload: Option<bool>,

    /// Data directory. Grants and releases are fsynced before they are acknowledged. A server needs
    /// either this or --in-memory
    #[arg(long, env = "TICKETING_DATA_DIR", help_heading = STORAGE, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Store locks only in memory. They are lost if a standalone server restarts, or a majority of a
    /// cluster. Overrides `data-dir` in the config file
    #[arg(long, env = "TICKETING_IN_MEMORY", help_heading = STORAGE, num_args = 0..=1, require_equals = true,
        default_missing_value = "true", value_parser = BoolishValueParser::new(), value_name = "BOOL")]
    pub in_memory: Option<bool>,
    /// Seconds for which a standalone server grants no locks after startup, so that forgotten leases expire
    /// first. It must cover the longest lease, which a minimum hold raises to as much as 250 s. With
    /// --data-dir, it applies only until that directory has granted its first lock
    #[arg(long, env = "TICKETING_RESTART_GRACE", help_heading = STORAGE, value_name = "SECS")]
    pub restart_grace: Option<u16>,

    /// Seconds that a queue position survives a disconnect or failover, 0 to 30. With 0, it is
    /// dropped with the connection
    #[arg(long, env = "TICKETING_PLACE_GRACE", help_heading = STORAGE, value_name = "SECS")]
    pub place_grace: Option<u8>,

    /// Maximum seconds that one acquire can hold a lock, across all renewals and reattaches. 0
    /// disables renewal. Also caps a minimum hold, but not below 250
    #[arg(long, env = "TICKETING_MAX_HOLD", help_heading = STORAGE, value_name = "SECS")]
    pub max_hold: Option<u32>,

    /// Members of a cluster of 3 or 5 nodes: comma-separated `NAME=PEER_HOST:PORT@CLIENT_HOST:PORT`.
    /// It must be identical on every node for `init`. After that, the Raft log defines the membership
    #[arg(long, env = "TICKETING_CLUSTER", help_heading = CLUSTER, value_name = "NODES")]
    pub cluster: Option<String>,
    /// This node's member name in --cluster
    #[arg(long, env = "TICKETING_SLOT", help_heading = CLUSTER, value_name = "NAME")]
    pub slot: Option<String>,
    /// Listen address for peers, `IP:PORT`. Defaults to this member's peer address in --cluster
    #[arg(long, env = "TICKETING_PEER_LISTEN", help_heading = CLUSTER, value_name = "ADDR", value_parser = ip_address)]
    pub peer_listen: Option<SocketAddr>,
    /// File with the secret that peers authenticate with: at least 16 bytes, and different from the
    /// client secret
    #[arg(long, env = "TICKETING_PEER_SECRET_FILE", help_heading = CLUSTER, value_name = "FILE")]
    pub peer_secret_file: Option<PathBuf>,
    /// Certificate chain (PEM) for peer connections. Enables TLS between nodes
    #[arg(long, env = "TICKETING_PEER_TLS_CERT", help_heading = CLUSTER, value_name = "FILE")]
    pub peer_tls_cert: Option<PathBuf>,
    /// Private key (PEM) of --peer-tls-cert
    #[arg(long, env = "TICKETING_PEER_TLS_KEY", help_heading = CLUSTER, value_name = "FILE")]
    pub peer_tls_key: Option<PathBuf>,
    /// CA certificates (PEM) for verifying peers
    #[arg(long, env = "TICKETING_PEER_TLS_CA", help_heading = CLUSTER, value_name = "FILE")]
    pub peer_tls_ca: Option<PathBuf>,
    /// Maximum round-trip time between nodes, 150 to 500 ms, identical on every node. Higher values
    /// delay failure detection
    #[arg(long, env = "TICKETING_PEER_ROUND_TRIP", help_heading = CLUSTER, value_name = "MILLISECONDS")]
    pub peer_round_trip: Option<u16>,
    /// Directory for a small cluster marker, which prevents an in-memory node from being
    /// reinitialized by mistake after a restart. Without --data-dir, it implies --in-memory
    #[arg(long, env = "TICKETING_STATE_DIR", help_heading = CLUSTER, value_name = "DIR")]
    pub state_dir: Option<PathBuf>,
    /// On a standalone server, and for `init`: start fencing tokens above this value, if the wall
    /// clock yields a lower one
    #[arg(long, env = "TICKETING_TOKEN_FLOOR", help_heading = CLUSTER, value_name = "TOKEN")]
    pub token_floor: Option<u64>,
    /// Convert the standalone server in --data-dir into this member of --cluster, with its locks and
    /// fencing domain. This is irreversible
    #[arg(long, env = "TICKETING_FROM_STANDALONE", help_heading = CLUSTER, num_args = 0..=1, require_equals = true,
        default_missing_value = "true", value_parser = BoolishValueParser::new(), value_name = "BOOL")]
    pub from_standalone: Option<bool>,
    /// Restart the cluster with this fencing domain at the new addresses in --cluster. Set it on every
    /// node. It asserts that their data directories are the only copies, and the latest
    #[arg(long, env = "TICKETING_READDRESS", help_heading = CLUSTER, value_name = "DOMAIN")]
    pub readdress: Option<String>,

    /// For `dev` and tests: shut down gracefully when standard input closes. Such a server is
    /// disposable, so it is in memory unless it has a data directory.
    #[arg(long, hide = true)]
    #[serde(skip)]
    pub end_with_stdin: bool,

    /// For tests: triggers snapshots after seconds of load instead of hours.
    #[arg(long, hide = true, value_name = "BYTES")]
    #[serde(skip)]
    pub log_memory: Option<usize>,

    /// Listen address for the HTTP admin API, `IP:PORT`: status page, /healthz, /readyz, /leaderz,
    /// /status, /metrics and /locks
    #[arg(long, env = "TICKETING_ADMIN", help_heading = ADMIN, value_name = "ADDR", value_parser = ip_address)]
    pub admin: Option<SocketAddr>,
    /// Allow a non-loopback --admin address. Lock details and cluster changes remain limited to
    /// local callers, unless --admin-secret-file is set
    #[arg(long, env = "TICKETING_ADMIN_ALLOW_REMOTE", help_heading = ADMIN, num_args = 0..=1, require_equals = true,
        default_missing_value = "true", value_parser = BoolishValueParser::new(), value_name = "BOOL")]
    pub admin_allow_remote: Option<bool>,
    /// File with the password for HTTP basic authentication on --admin: one line of at least 16
    /// bytes, or two lines during a rotation. /healthz, /readyz and /leaderz are exempt
    #[arg(long, env = "TICKETING_ADMIN_SECRET_FILE", help_heading = ADMIN, value_name = "FILE")]
    pub admin_secret_file: Option<PathBuf>,
    /// Certificate chain (PEM) for --admin, which then serves only HTTPS
    #[arg(long, env = "TICKETING_ADMIN_TLS_CERT", help_heading = ADMIN, value_name = "FILE")]
    pub admin_tls_cert: Option<PathBuf>,
    /// Private key (PEM) of --admin-tls-cert
    #[arg(long, env = "TICKETING_ADMIN_TLS_KEY", help_heading = ADMIN, value_name = "FILE")]
    pub admin_tls_key: Option<PathBuf>,
    /// Format of the log on standard error: text or json
    #[arg(
        long,
        env = "TICKETING_LOG_FORMAT", help_heading = LOGGING,
        value_enum,
        ignore_case = true,
        hide_possible_values = true,
        value_name = "FORMAT"
    )]
    #[serde(default, deserialize_with = "ignoring_case")]
    pub log_format: Option<LogFormat>,
    /// Minimum log level: error, warn, info, debug or trace
    #[arg(long, env = "TICKETING_LOG_LEVEL", help_heading = LOGGING, value_enum, ignore_case = true, hide_possible_values = true, value_name = "LEVEL")]
    #[serde(default, deserialize_with = "ignoring_case")]
    pub log_level: Option<LogLevel>,
    /// Threads that serve connections, at most 1024. One is fastest until TLS or the number of
    /// clients saturates it
    #[arg(long, env = "TICKETING_THREADS", help_heading = LIMITS, value_name = "N")]
    pub threads: Option<u16>,

    /// Maximum open connections. Further ones are rejected with `too_many_connections`
    #[arg(long, env = "TICKETING_MAX_CONNECTIONS", help_heading = LIMITS, value_name = "N")]
    pub max_connections: Option<u32>,
    /// Maximum unauthenticated connections. Further ones wait for up to a second, then are rejected
    /// with `too_many_connections`
    #[arg(long, env = "TICKETING_MAX_UNAUTHENTICATED", help_heading = LIMITS, value_name = "N")]
    pub max_unauthenticated: Option<u32>,
    /// Maximum in-flight requests per connection. Further acquires are rejected as busy; for other
    /// requests, the server pauses reading
    #[arg(long, env = "TICKETING_MAX_IN_FLIGHT", help_heading = LIMITS, value_name = "N")]
    pub max_in_flight: Option<u32>,
    /// Maximum waiters per key. Further acquires are rejected as busy
    #[arg(long, env = "TICKETING_MAX_WAITERS_PER_KEY", help_heading = LIMITS, value_name = "N")]
    pub max_waiters_per_key: Option<u32>,
    /// Maximum waiters across all keys. Further acquires are rejected as busy
    #[arg(long, env = "TICKETING_MAX_WAITERS", help_heading = LIMITS, value_name = "N")]
    pub max_waiters: Option<u32>,
    /// Maximum replicated queue entries. Further acquires still wait, but lose their queue position
    /// on failover
    #[arg(long, env = "TICKETING_MAX_PLACES", help_heading = LIMITS, value_name = "N")]
    pub max_places: Option<u32>,
    /// Maximum held locks; each holder of a shared lock counts. Further acquires are rejected as busy
    #[arg(long, env = "TICKETING_MAX_HELD", help_heading = LIMITS, value_name = "N")]
    pub max_held: Option<u32>,
    /// Maximum tombstones (verified rejections, kept for 10 minutes). Without tenants, one connection
    /// may use a quarter of the free ones. Further verifies are rejected
    #[arg(long, env = "TICKETING_MAX_TOMBSTONES", help_heading = LIMITS, value_name = "N")]
    pub max_tombstones: Option<u32>,
    /// Maximum bytes of unread responses per connection. Above it, the server pauses reading, and
    /// closes the connection with `overloaded` after 5 seconds without progress. A value below the
    /// default also shrinks the socket's receive buffer
    #[arg(long, env = "TICKETING_MAX_UNREAD_OUTPUT", help_heading = LIMITS, value_name = "BYTES")]
    pub max_unread_output: Option<u32>,

    /// Replaces --max-hold for an elected leader, that is, a holder that has declared a value.
    /// Defaults to --max-hold if that is set, and otherwise to no limit
    #[arg(long, env = "TICKETING_MAX_LEADER_HOLD", help_heading = ELECTIONS, value_name = "SECS")]
    pub max_leader_hold: Option<u32>,
    /// Maximum requests that wait for the leader of an election to change. Further ones are rejected
    /// as busy
    #[arg(long, env = "TICKETING_MAX_OBSERVERS", help_heading = ELECTIONS, value_name = "N")]
    pub max_observers: Option<u32>,

    /// Number of finished holds to keep for `ticketing history` and the status page, at most 1000000.
    /// 0 disables the history. It is recorded only with --admin
    #[arg(long, env = "TICKETING_HISTORY", help_heading = HISTORY, value_name = "N")]
    pub history: Option<u32>,
    /// File or named pipe to which every grant and its end are appended, as JSON Lines. If it cannot
    /// keep up, events are dropped and counted
    #[arg(long, env = "TICKETING_EVENT_LOG", help_heading = HISTORY, value_name = "FILE")]
    pub event_log: Option<PathBuf>,
    /// Write only the keys with one of these comma-separated prefixes to --event-log
    #[arg(long, env = "TICKETING_EVENT_LOG_PREFIX", help_heading = HISTORY, value_name = "PREFIXES")]
    pub event_log_prefix: Option<String>,
}

/// The log format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// The minimum log level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogLevel {
    /// Failures of the server or one of its components.
    Error,
    /// Conditions that need an operator's attention.
    Warn,
    /// Startup, shutdown and state changes.
    Info,
    /// Every connection.
    Debug,
    /// Everything.
    Trace,
}

/// Reads the lowercase name of an enum variant in any case.
fn ignoring_case<'de, D: Deserializer<'de>, T: Deserialize<'de>>(input: D) -> Result<Option<T>, D::Error> {
    let name = Option::<String>::deserialize(input)?;
    name.map(|name| T::deserialize(name.to_lowercase().into_deserializer())).transpose()
}

impl Settings {
    /// The default values.
    #[must_use]
    pub fn defaults() -> Self {
        let engine = ticketing_engine::EngineLimits::default();
        Self {
            listen: Some(SocketAddr::from(([127, 0, 0, 1], ticketing_protocol::limits::DEFAULT_PORT))),
            insecure_no_auth: Some(false),
            auto_reload: Some(false),
            in_memory: Some(false),
            restart_grace: Some(0),
            place_grace: Some(3),
            max_hold: Some(86_400),
            peer_round_trip: Some(150),
            token_floor: Some(0),
            from_standalone: Some(false),
            admin_allow_remote: Some(false),
            log_format: Some(LogFormat::Text),
            log_level: Some(LogLevel::Info),
            threads: Some(1),
            max_connections: Some(10_000),
            max_unauthenticated: Some(1_024),
            max_in_flight: Some(engine.in_flight_per_connection),
            max_waiters_per_key: Some(engine.waiters_per_key),
            max_waiters: Some(engine.waiters),
            max_places: Some(engine.places),
            max_held: Some(engine.held),
            max_tombstones: Some(engine.tombstones),
            max_unread_output: Some(1024 * 1024),
            max_observers: Some(engine.observers),
            history: Some(10_000),
            ..Self::default()
        }
    }

    /// Fills the unset settings from `lower`.
    #[must_use]
    pub fn or(self, lower: Self) -> Self {
        // Compiles only if every field is listed.
        macro_rules! merge {
            ($($setting:ident)*) => {
                Self {
                    end_with_stdin: self.end_with_stdin || lower.end_with_stdin,
                    $($setting: self.$setting.or(lower.$setting),)*
                }
            };
        }
        merge! {
            listen advertise client_secret_file insecure_no_auth tls_cert tls_key data_dir in_memory
            restart_grace place_grace max_hold cluster slot peer_listen peer_secret_file peer_tls_cert peer_tls_key
            tls_client_ca admin_tls_cert admin_tls_key auto_reload
            peer_tls_ca peer_round_trip state_dir token_floor from_standalone readdress log_memory admin
            admin_allow_remote admin_secret_file log_format log_level threads max_connections max_unauthenticated
            max_in_flight max_waiters_per_key max_waiters max_places max_held max_tombstones max_unread_output
            max_leader_hold max_observers history event_log event_log_prefix tenants_file
        }
    }
}

/// The settings that are set, by field name, formatted as a user would write them.
pub(crate) fn texts(settings: &Settings) -> BTreeMap<String, String> {
    let table = toml::Table::try_from(settings).unwrap_or_default();
    let text = |value: toml::Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let entry = |(name, value): (String, _)| {
        let text = text(value);
        (name.replace('-', "_"), if names_secret_file(&name) { quote_path(text.as_ref()) } else { text })
    };
    table.into_iter().map(entry).collect()
}
