//! Every setting, as it is written: flag, environment variable, line of a file.

use std::fs::File;
use std::io::Read as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::BoolishValueParser;
use clap::{Args, ValueEnum};
use serde::{Deserialize, Serialize};

use super::error::ConfigError;

/// How long a file of settings may take to be read.
const PATIENCE: Duration = Duration::from_secs(5);

/// Longer than any file of settings.
const MAX_FILE_BYTES: u64 = 1024 * 1024;

const NO_IP_ADDRESS: &str =
    "an IP address and a port are needed, such as 127.0.0.1:5225 or [::1]:5225; names are not resolved";

/// An operator's shell has the admin addresses of all nodes in the variable that a server reads, too.
const NO_LIST: &str = "a server listens on one address, and a list is for the commands that ask servers: \
                       name this server's own with the flag, which wins over a variable";

pub(super) fn ip_address(text: &str) -> Result<SocketAddr, &'static str> {
    text.parse().map_err(|_| if text.contains(',') { NO_LIST } else { NO_IP_ADDRESS })
}

/// What is wrong with a file of settings, in words that name no type of this program.
fn in_words(error: &toml::de::Error, file: &str) -> String {
    let mut text = error.to_string();
    if let Some(problem) = error.span().and_then(|span| in_line(file, span.start)) {
        return text.replacen(error.message(), &problem, 1);
    }
    for (typical, words) in [
        ("expected u32", "expected a whole number from 0 to 4294967295"),
        ("expected u16", "expected a whole number from 0 to 65535"),
        ("expected u64", "expected a whole number"),
        ("invalid socket address syntax", NO_IP_ADDRESS),
    ] {
        text = text.replace(typical, words);
    }
    let unknown = text.split_once("unknown field `").and_then(|(_, rest)| rest.split_once('`'));
    let Some((unknown, _)) = unknown else { return text };
    let meant = unknown.trim_start_matches('-').to_lowercase().replace('_', "-");
    if meant != unknown && text.contains(&format!("`{meant}`")) {
        text = text.replacen(", expected", &format!(" (did you mean `{meant}`?), expected"), 1);
    }
    text
}

/// What is wrong with the line at this place, where it is not as TOML wants it, and one can see why.
fn in_line(file: &str, at: usize) -> Option<String> {
    let start = file.get(..at)?.rfind('\n').map_or(0, |end| end + 1);
    let line = file.get(start..)?.lines().next()?;
    if toml::from_str::<toml::Table>(line).is_ok() {
        return None;
    }
    // Blanks are no mistake, wherever they are.
    if let Some(invisible) = ticketing_inputs::invisible(line.replace([' ', '\t'], "_").as_bytes()) {
        let (place, name) = (invisible.place, invisible.name());
        return Some(format!("character {place} of this line cannot be seen: {name}"));
    }
    let (name, value) = line.split_once('=')?;
    let (name, value) = (name.trim(), value.trim());
    let is_typographic = |c: char| "“”„‟‘’‚‛«»″′".contains(c);
    if value.starts_with(is_typographic) || value.ends_with(is_typographic) {
        let value = value.trim_matches(is_typographic);
        return Some(format!(
            "these quotes are typographic, and plain ones are needed: {name} = \"{value}\""
        ));
    }
    let quoted = format!("{name} = \"{value}\"");
    let is_bare = !value.is_empty() && !value.contains(['"', '\'', '#']) && !value.starts_with(['[', '{']);
    if !is_bare || toml::from_str::<toml::Table>(&quoted).is_err() {
        return None;
    }
    // Where a number belongs, quotes would be the next mistake.
    let error = toml::from_str::<Options>(&quoted).err();
    let is_text = error.is_none_or(|error| !error.message().contains("invalid type"));
    is_text.then(|| format!("text needs quotes: {quoted}"))
}

/// The settings that may be given; `None`: not given.
#[derive(Clone, Debug, Default, Args, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
pub struct Options {
    /// Serve clients on this address, `IP:PORT`; port 0 takes a free one, and the log line `listening` tells it
    #[arg(long, env = "TICKETING_LISTEN", value_name = "ADDR", value_parser = ip_address)]
    pub listen: Option<SocketAddr>,
    /// The address at which clients reach this server, `HOST:PORT`, as it names itself to them; by default
    /// the address at which they came in
    #[arg(long, env = "TICKETING_ADVERTISE", value_name = "ADDR")]
    pub advertise: Option<String>,

    /// Clients must know the secret in this file: a line of at least 16 bytes; a second line is a second
    /// secret, while one replaces the other
    #[arg(
        long = "client-secret-file",
        visible_alias = "client-token-file",
        env = "TICKETING_CLIENT_SECRET_FILE",
        value_name = "FILE"
    )]
    #[serde(rename = "client-secret-file", alias = "client-token-file")]
    pub client_token_file: Option<PathBuf>,
    /// Serve other machines without a secret: whoever reaches the port can take and release every lock
    #[arg(long, env = "TICKETING_INSECURE_NO_AUTH", num_args = 0..=1, require_equals = true,
        default_missing_value = "true", value_parser = BoolishValueParser::new(), value_name = "BOOL")]
    pub insecure_no_auth: Option<bool>,
    /// Speak TLS, with this certificate chain (PEM)
    #[arg(long, env = "TICKETING_TLS_CERT", value_name = "FILE")]
    pub tls_cert: Option<PathBuf>,
    /// The private key of the certificate (PEM)
    #[arg(long, env = "TICKETING_TLS_KEY", value_name = "FILE")]
    pub tls_key: Option<PathBuf>,

    /// Keep every grant and release in this folder, on disk before it is told, so that a restart forgets
    /// nothing; without it locks are in memory only
    #[arg(long, env = "TICKETING_DATA_DIR", value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Seconds after the start in which clients are told to wait: a restart forgets who holds what, and with
    /// the longest lease in use here, no lease of the last run is still running when the first lock is
    /// given. Beside --init it counts from the beginning of the cluster, and is 250 unless it is given
    #[arg(long, env = "TICKETING_RESTART_GRACE", value_name = "SECS")]
    pub restart_grace: Option<u16>,

    /// Seconds for which a place in a queue outlives its connection, and its leader, 0 to 30; 0: it ends with
    /// the connection
    #[arg(long, env = "TICKETING_PLACE_GRACE", value_name = "SECS")]
    pub place_grace: Option<u8>,

    /// Seconds for which a lock can be held by one acquire, over all renewals and reattaches; 0: no
    /// lease is renewed
    #[arg(long, env = "TICKETING_MAX_HOLD", value_name = "SECS")]
    pub max_hold: Option<u32>,

    /// Take part in a cluster of 3 or 5 nodes, the same list for each of them:
    /// `NAME=PEER_HOST:PORT@CLIENT_HOST:PORT`, separated by commas
    #[arg(long, env = "TICKETING_CLUSTER", value_name = "NODES")]
    pub cluster: Option<String>,
    /// Which of the nodes of --cluster this one is
    #[arg(long, env = "TICKETING_SLOT", value_name = "NAME")]
    pub slot: Option<String>,
    /// Answer peers on this address, `IP:PORT`, if it is not the one that stands in --cluster
    #[arg(long, env = "TICKETING_PEER_LISTEN", value_name = "ADDR", value_parser = ip_address)]
    pub peer_listen: Option<SocketAddr>,
    /// Peers prove to each other that they know the secret in this file, of at least 16 bytes: another one
    /// than the client secret
    #[arg(long, env = "TICKETING_PEER_SECRET_FILE", value_name = "FILE")]
    pub peer_secret_file: Option<PathBuf>,
    /// Talk to peers over TLS with the certificate chain in this PEM file
    #[arg(long, env = "TICKETING_PEER_TLS_CERT", value_name = "FILE")]
    pub peer_tls_cert: Option<PathBuf>,
    /// The private key of --peer-tls-cert, PEM
    #[arg(long, env = "TICKETING_PEER_TLS_KEY", value_name = "FILE")]
    pub peer_tls_key: Option<PathBuf>,
    /// Peers must show a certificate of the CA in this PEM file
    #[arg(long, env = "TICKETING_PEER_TLS_CA", value_name = "FILE")]
    pub peer_tls_ca: Option<PathBuf>,
    /// How far apart the nodes are at most: milliseconds there and back, from 150 to 500. The same for
    /// each of them. The more, the later a dead leader is missed
    #[arg(long, env = "TICKETING_PEER_ROUND_TRIP", value_name = "MILLISECONDS")]
    pub peer_round_trip: Option<u16>,
    /// A folder for a small note of the cluster that this node was in: it keeps a node that lost its memory from
    /// being initialised again by mistake
    #[arg(long, env = "TICKETING_STATE_DIR", value_name = "DIR")]
    pub state_dir: Option<PathBuf>,
    /// Initialise the cluster, once, when a server runs for every node; give it to one of them, and never to a
    /// node that comes back alone
    #[arg(long, env = "TICKETING_INIT", num_args = 0..=1, require_equals = true,
        default_missing_value = "true", value_parser = BoolishValueParser::new(), value_name = "BOOL")]
    pub init: Option<bool>,
    /// Fencing tokens of a cluster that is initialised begin above this one, if the wall clock does not put them
    /// there
    #[arg(long, env = "TICKETING_TOKEN_FLOOR", value_name = "TOKEN")]
    pub token_floor: Option<u64>,

    /// For `dev` and for tests: end in order when the standard input ends.
    #[arg(long, hide = true)]
    #[serde(skip)]
    pub end_with_stdin: bool,

    /// For tests: snapshots that would take a load of hours, in seconds.
    #[arg(long, hide = true, value_name = "BYTES")]
    #[serde(skip)]
    pub log_memory: Option<usize>,

    /// Serve the status page, /healthz, /readyz, /status, /metrics and /locks over HTTP on this address, `IP:PORT`
    #[arg(long, env = "TICKETING_ADMIN", value_name = "ADDR", value_parser = ip_address)]
    pub admin: Option<SocketAddr>,
    /// Let --admin be an address that other machines reach; its pages need no client secret. Only this machine is
    /// told of locks
    #[arg(long, env = "TICKETING_ADMIN_ALLOW_REMOTE", num_args = 0..=1, require_equals = true,
        default_missing_value = "true", value_parser = BoolishValueParser::new(), value_name = "BOOL")]
    pub admin_allow_remote: Option<bool>,
    /// Whoever asks at --admin must know the secret in this file, as the password of HTTP's basic
    /// authentication: a line of at least 16 bytes, or two while one replaces the other. /healthz and /readyz
    /// need none
    #[arg(long, env = "TICKETING_ADMIN_SECRET_FILE", value_name = "FILE")]
    pub admin_secret_file: Option<PathBuf>,
    /// How log lines on standard error are written: text or json
    #[arg(
        long,
        env = "TICKETING_LOG_FORMAT",
        value_enum,
        hide_possible_values = true,
        value_name = "FORMAT"
    )]
    pub log_format: Option<LogFormat>,
    /// The least important lines that are logged: error, warn, info, debug or trace
    #[arg(long, env = "TICKETING_LOG_LEVEL", value_enum, hide_possible_values = true, value_name = "LEVEL")]
    pub log_level: Option<LogLevel>,
    /// Threads that serve connections, at most 1024; one is best until TLS or the number of clients fills it
    #[arg(long, env = "TICKETING_THREADS", value_name = "N")]
    pub threads: Option<u16>,

    /// Connections at one time; one more is told `too_many_connections`
    #[arg(long, env = "TICKETING_MAX_CONNECTIONS", value_name = "N")]
    pub max_connections: Option<u32>,
    /// Connections at one time that have not authenticated yet; more wait for their turn, and are told
    /// `too_many_connections` when none comes within a second
    #[arg(long, env = "TICKETING_MAX_UNAUTHENTICATED", value_name = "N")]
    pub max_unauthenticated: Option<u32>,
    /// Requests of one connection without an answer; an acquire above is answered busy, for others the server
    /// stops reading that connection until it is below
    #[arg(long, env = "TICKETING_MAX_IN_FLIGHT", value_name = "N")]
    pub max_in_flight: Option<u32>,
    /// Waiting acquires of one key; one more is answered busy
    #[arg(long, env = "TICKETING_MAX_WAITERS_PER_KEY", value_name = "N")]
    pub max_waiters_per_key: Option<u32>,
    /// Waiting acquires of all keys; one more is answered busy
    #[arg(long, env = "TICKETING_MAX_WAITERS", value_name = "N")]
    pub max_waiters: Option<u32>,
    /// Waiting acquires whose places are in the log, so that they outlive the leader; whoever comes beyond
    /// it waits as well, and loses the place with the leader
    #[arg(long, env = "TICKETING_MAX_PLACES", value_name = "N")]
    pub max_places: Option<u32>,
    /// Locks held at one time; an acquire of one more is answered busy
    #[arg(long, env = "TICKETING_MAX_HELD", value_name = "N")]
    pub max_held: Option<u32>,
    /// Verified refusals that are remembered, each for 10 minutes; a connection may ask for a quarter of
    /// what is free, and a verify that needs one more ends it as `overloaded`
    #[arg(long, env = "TICKETING_MAX_TOMBSTONES", value_name = "N")]
    pub max_tombstones: Option<u32>,
    /// Bytes of answers that a connection may leave unread; above, the server stops reading it, and after
    /// 5 seconds without progress ends it as `overloaded`. A value below the default also shrinks the
    /// socket's receive buffer
    #[arg(long, env = "TICKETING_MAX_UNREAD_OUTPUT", value_name = "BYTES")]
    pub max_unread_output: Option<u32>,
}

/// How log lines are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// For people.
    Text,
    /// One JSON object a line.
    Json,
}

/// The least important lines that are logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogLevel {
    /// What stops the server or a part of it.
    Error,
    /// What an operator should look at.
    Warn,
    /// Start, stop and what changes the server.
    Info,
    /// Every connection.
    Debug,
    /// Everything.
    Trace,
}

impl Options {
    /// The values that hold where nothing is given.
    #[must_use]
    pub fn defaults() -> Self {
        let engine = ticketing_engine::Limits::default();
        Self {
            listen: Some(SocketAddr::from(([127, 0, 0, 1], ticketing_protocol::limits::DEFAULT_PORT))),
            insecure_no_auth: Some(false),
            restart_grace: Some(0),
            place_grace: Some(3),
            max_hold: Some(86_400),
            peer_round_trip: Some(150),
            init: Some(false),
            token_floor: Some(0),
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
            ..Self::default()
        }
    }

    /// Reads a file of settings, which may be a pipe. Whoever writes to it has five seconds.
    ///
    /// # Errors
    /// [`ConfigError::File`] with the name of the file and, where it can be read, the line.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let wrong = |problem: String| ConfigError::File { path: path.to_owned(), problem };
        let (tell, told) = std::sync::mpsc::channel();
        let file = path.to_owned();
        // A pipe to which nobody writes keeps its thread, and not the server.
        let reader = std::thread::Builder::new().spawn(move || {
            let mut bytes = Vec::new();
            let read = File::open(file).and_then(|file| file.take(MAX_FILE_BYTES).read_to_end(&mut bytes));
            // Nobody may be waiting any more.
            let _ = tell.send(read.map(|_| bytes));
        });
        reader.map_err(|error| wrong(error.to_string()))?;
        let read = told.recv_timeout(PATIENCE);
        match read {
            Err(_) => Err(wrong(format!(
                "it cannot be read: nothing came of it in {PATIENCE:?} (is it a pipe to which nobody writes?)"
            ))),
            Ok(Err(error)) => Err(wrong(error.to_string())),
            Ok(Ok(bytes)) if bytes.len() as u64 == MAX_FILE_BYTES => Err(wrong("it is too long".to_owned())),
            Ok(Ok(bytes)) => {
                let text = ticketing_inputs::text(&bytes).map_err(|problem| wrong(problem.to_string()))?;
                toml::from_str(&text).map_err(|error| wrong(in_words(&error, &text)))
            }
        }
    }

    /// These settings, and those of `lower` where none is given here.
    #[must_use]
    pub fn or(self, lower: Self) -> Self {
        // It compiles only with every field of the struct.
        macro_rules! merge {
            ($($setting:ident)*) => {
                Self {
                    end_with_stdin: self.end_with_stdin || lower.end_with_stdin,
                    $($setting: self.$setting.or(lower.$setting),)*
                }
            };
        }
        merge! {
            listen advertise client_token_file insecure_no_auth tls_cert tls_key data_dir
            restart_grace place_grace max_hold cluster slot peer_listen peer_secret_file peer_tls_cert peer_tls_key
            peer_tls_ca peer_round_trip state_dir init token_floor log_memory admin
            admin_allow_remote admin_secret_file log_format log_level threads max_connections max_unauthenticated
            max_in_flight max_waiters_per_key max_waiters max_places max_held max_tombstones max_unread_output
        }
    }

    /// The settings that are given, by the name of their field, as a user would write them.
    pub(super) fn texts(&self) -> std::collections::BTreeMap<String, String> {
        let table = toml::Table::try_from(self).unwrap_or_default();
        let text = |value: toml::Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        table.into_iter().map(|(name, value)| (name.replace('-', "_"), text(value))).collect()
    }
}
