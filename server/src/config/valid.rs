//! Validates the settings.

use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::path::PathBuf;
use std::time::Duration;

use ticketing_cluster::{LOG_MEMORY, MAX_TOKEN_FLOOR, StartMode, is_address};

use super::client_secrets::ClientSecrets;
use super::environment::{CLIENT_SECRET_VARIABLE, Secrets};
use super::error::{ConfigError, MAX_PLACE_GRACE_SECS, MAX_THREADS};
use super::membership::{ClusterSettings, start_mode};
use super::settings::{LogFormat, LogLevel, Settings};

/// Concurrent connections to the admin address.
pub(crate) const ADMIN_CONNECTIONS: usize = 64;

/// A shorter log would cause constant snapshots.
const MIN_LOG_MEMORY: usize = 1 << 20;

/// The result of [`Settings::validate`], from which a server starts.
#[derive(Clone, Debug)]
pub struct ValidSettings {
    /// The listen address for clients.
    pub(crate) listen: SocketAddr,
    /// The address to advertise to clients; `None` uses the local address of each connection.
    pub(crate) advertise: Option<String>,
    /// The source of the client secret.
    pub(crate) client_secret: SecretSource,
    /// The policy file; `None` gives every client access to every key.
    pub(crate) tenants_file: Option<PathBuf>,
    /// The certificate for client connections; `None` means plain TCP.
    pub(crate) tls: Option<TlsFiles>,
    /// The CA of client certificates; `None` means that none is requested.
    pub(crate) tls_client_ca: Option<PathBuf>,
    /// The certificate of the admin listener; `None` means plain HTTP.
    pub(crate) admin_tls: Option<TlsFiles>,
    /// Whether replaced credential files are reloaded without a signal.
    pub(crate) auto_reload: bool,
    /// The data directory; `None` keeps all state in memory.
    pub(crate) data_dir: Option<PathBuf>,
    /// The cluster settings; `None` for a standalone server.
    pub(crate) cluster: Option<ClusterSettings>,
    /// How a cluster node treats its data directory.
    pub(crate) start_mode: StartMode,
    /// A standalone server's tokens start above this value.
    pub(crate) token_floor: u64,
    /// The delay between startup and the first grant, unless the data directory has recorded an earlier one.
    pub(crate) restart_grace: Duration,
    /// Seconds that a queue position survives its connection.
    pub(crate) place_grace_secs: u8,
    /// The maximum hold time in seconds, across all renewals; 0 disables renewal.
    pub(crate) max_hold_secs: u32,
    /// The listen address of the admin API; `None` disables it.
    pub(crate) admin: Option<SocketAddr>,
    /// The file with the admin secret; `None` derives a password from the client secret, if there is one.
    pub(crate) admin_secret_file: Option<PathBuf>,
    /// The number of finished holds to keep; 0 disables the history.
    pub(crate) history: u32,
    /// The path of the event log; `None` disables it.
    pub(crate) event_log: Option<PathBuf>,
    /// The key prefixes of the event log. Empty selects all keys.
    pub(crate) event_log_prefixes: Vec<String>,
    /// The log format.
    pub(crate) log_format: LogFormat,
    /// The minimum log level.
    pub(crate) log_level: LogLevel,
    /// Threads that serve connections.
    pub(crate) threads: NonZeroU16,
    /// Whether the process exits when its standard input closes.
    pub(crate) end_with_stdin: bool,
    /// The resource limits.
    pub(crate) limits: ServerLimits,
}

/// The source of the client secret.
#[derive(Clone, Debug)]
pub(crate) enum SecretSource {
    /// Authentication is disabled.
    None,
    /// A file, which can be reloaded.
    File(PathBuf),
    /// The environment.
    Environment(ClientSecrets),
}

/// The files of a server certificate.
#[derive(Clone, Debug)]
pub(crate) struct TlsFiles {
    /// The chain, PEM.
    pub(crate) cert: PathBuf,
    /// The private key, PEM.
    pub(crate) key: PathBuf,
}

impl TlsFiles {
    /// Requires both settings or neither.
    fn pair(
        (cert_flag, cert): (&'static str, Option<PathBuf>),
        (key_flag, key): (&'static str, Option<PathBuf>),
    ) -> Result<Option<Self>, ConfigError> {
        match (cert, key) {
            (Some(cert), Some(key)) => Ok(Some(Self { cert, key })),
            (Some(_), None) => Err(ConfigError::Needs(cert_flag, key_flag)),
            (None, Some(_)) => Err(ConfigError::Needs(key_flag, cert_flag)),
            (None, None) => Ok(None),
        }
    }
}

/// The resource limits of a server.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ServerLimits {
    /// Maximum open connections.
    pub(crate) connections: u32,
    /// Maximum unauthenticated connections.
    pub(crate) unauthenticated: u32,
    /// Maximum bytes of unread responses per connection.
    pub(crate) unread_output: usize,
    /// The limits that the engine enforces. `--max-observers` is its field `observers`, and
    /// `--max-leader-hold` is `leader_hold_secs`.
    pub(crate) engine: ticketing_engine::EngineLimits,
}

impl ServerLimits {
    /// The connections that tenants can divide. The rest is for handshakes, whose tenant is not known yet.
    pub(crate) fn tenant_connections(&self) -> u32 {
        self.connections - self.unauthenticated.min(self.connections.div_ceil(10))
    }

    /// Bytes of the Raft log to retain after a snapshot: in proportion to the maximum size of the lock
    /// table, up to [`LOG_MEMORY`].
    pub(crate) fn log_memory(&self) -> usize {
        let default = u64::from(ticketing_engine::EngineLimits::default().held);
        let bytes = LOG_MEMORY as u64 * u64::from(self.engine.held) / default;
        usize::try_from(bytes).unwrap_or(LOG_MEMORY).clamp(MIN_LOG_MEMORY, LOG_MEMORY)
    }
}

impl Default for ValidSettings {
    /// A standalone server in memory.
    #[expect(clippy::expect_used, reason = "the defaults are constants, and a test validates them")]
    fn default() -> Self {
        let settings = Settings { in_memory: Some(true), ..Settings::default() };
        settings.validate(Secrets::default()).expect("valid defaults")
    }
}

impl Settings {
    /// Applies the defaults and validates the settings.
    ///
    /// # Errors
    /// [`ConfigError`] names the invalid setting and the fix.
    pub fn validate(mut self, secrets: Secrets) -> Result<ValidSettings, ConfigError> {
        let start_mode = start_mode(&self)?;
        let membership = ClusterSettings::new(&mut self, secrets.peer_secret)?;
        let explicit_max_hold = self.max_hold;
        // Exhaustive, so that a forgotten setting does not compile.
        #[rustfmt::skip]
        let Self {
            listen, advertise, client_secret_file, insecure_no_auth, tls_cert, tls_key, data_dir, restart_grace,
            place_grace, max_hold, admin, admin_allow_remote, admin_secret_file, log_format, log_level, threads, end_with_stdin,
            tls_client_ca, admin_tls_cert, admin_tls_key, auto_reload, in_memory, state_dir,
            max_connections, max_unauthenticated, max_in_flight, max_waiters_per_key, max_waiters, max_places,
            max_held, max_tombstones, max_unread_output, max_leader_hold, max_observers, token_floor, tenants_file,
            history, event_log, event_log_prefix,
            // Handled in `membership.rs`.
            cluster: _, slot: _, peer_listen: _, peer_secret_file: _, peer_tls_cert: _, peer_tls_key: _,
            peer_tls_ca: _, peer_round_trip: _, log_memory: _,
            from_standalone: _, readdress: _,
        } = self.or(Self::defaults());

        let at_least_one =
            |name, value: Option<u32>| value.filter(|&value| value > 0).ok_or(ConfigError::Zero(name));
        let limits = ServerLimits {
            connections: at_least_one("max-connections", max_connections)?,
            unauthenticated: at_least_one("max-unauthenticated", max_unauthenticated)?,
            unread_output: at_least_one("max-unread-output", max_unread_output)? as usize,
            engine: ticketing_engine::EngineLimits {
                in_flight_per_connection: at_least_one("max-in-flight", max_in_flight)?,
                waiters_per_key: at_least_one("max-waiters-per-key", max_waiters_per_key)?,
                waiters: at_least_one("max-waiters", max_waiters)?,
                places: max_places.unwrap_or_default(),
                held: at_least_one("max-held", max_held)?,
                observers: at_least_one("max-observers", max_observers)?,
                tombstones: at_least_one("max-tombstones", max_tombstones)?,
                leader_hold_secs: match max_leader_hold {
                    Some(0) => return Err(ConfigError::Zero("max-leader-hold")),
                    // An operator who has bounded all holds does not expect an exception.
                    secs => secs.or(explicit_max_hold).unwrap_or(u32::MAX),
                },
                ..ticketing_engine::EngineLimits::default()
            },
        };

        let listen = listen.unwrap_or_else(|| SocketAddr::from(([127, 0, 0, 1], 0)));
        if tenants_file.is_some() && insecure_no_auth == Some(true) {
            return Err(ConfigError::Both("--tenants-file", "--insecure-no-auth"));
        }
        // Otherwise any local user could release any tenant's locks.
        if tenants_file.is_some() && admin.is_some() && admin_secret_file.is_none() {
            return Err(ConfigError::Needs("--admin with --tenants-file", "--admin-secret-file"));
        }
        let client_secret = match (client_secret_file, secrets.client_secret) {
            // The policy admits only its own credentials.
            (None, None) if tenants_file.is_some() => SecretSource::None,
            (file, variable) => client_secret_source(file, variable, insecure_no_auth == Some(true), listen)?,
        };
        if let Some(admin) = admin
            && !admin.ip().is_loopback()
            && admin_allow_remote != Some(true)
        {
            return Err(ConfigError::OpenAdmin(admin));
        }
        if event_log.as_ref().is_some_and(|path| path.ends_with("-")) {
            return Err(ConfigError::Needs("--event-log", "a file or a named pipe, not `-`"));
        }
        if tls_cert.is_none() && tls_client_ca.is_some() {
            return Err(ConfigError::Needs("--tls-client-ca", "--tls-cert"));
        }
        if tenants_file.is_none() && tls_client_ca.is_some() {
            return Err(ConfigError::UnenforcedClientCa);
        }
        if admin.is_none() && admin_tls_cert.is_some() {
            return Err(ConfigError::Needs("--admin-tls-cert", "--admin"));
        }
        if admin.is_none() && admin_secret_file.is_some() {
            return Err(ConfigError::Needs("--admin-secret-file", "--admin"));
        }

        let valid = ValidSettings {
            listen,
            // All nodes must identify a member by its address in the member list.
            advertise: match membership.as_ref().and_then(ClusterSettings::client_address) {
                Some(address) => Some(address),
                None => advertise.map(advertised).transpose()?,
            },
            client_secret,
            tenants_file,
            tls: TlsFiles::pair(("--tls-cert", tls_cert), ("--tls-key", tls_key))?,
            tls_client_ca,
            auto_reload: auto_reload == Some(true),
            admin_tls: TlsFiles::pair(
                ("--admin-tls-cert", admin_tls_cert),
                ("--admin-tls-key", admin_tls_key),
            )?,
            data_dir,
            token_floor: match token_floor.filter(|_| membership.is_none()).unwrap_or_default() {
                floor @ ..=MAX_TOKEN_FLOOR => floor,
                _ => return Err(ConfigError::Needs("--token-floor", "a value of at most 2^63 - 2^40")),
            },
            cluster: membership,
            start_mode,
            restart_grace: Duration::from_secs(restart_grace.unwrap_or_default().into()),
            place_grace_secs: match place_grace.unwrap_or_default() {
                secs if secs <= MAX_PLACE_GRACE_SECS => secs,
                secs => return Err(ConfigError::PlaceGrace(secs)),
            },
            max_hold_secs: max_hold.unwrap_or_default(),
            admin,
            admin_secret_file,
            history: match history.unwrap_or_default() {
                holds @ ..=1_000_000 => holds,
                _ => return Err(ConfigError::Needs("--history", "a value of at most 1000000")),
            },
            event_log_prefixes: match event_log_prefix {
                Some(_) if event_log.is_none() => {
                    return Err(ConfigError::Needs("--event-log-prefix", "--event-log"));
                }
                Some(list) if list.split([',', ' ']).any(|prefix| prefix.ends_with('*')) => {
                    return Err(ConfigError::Needs("--event-log-prefix", "prefixes without a wildcard `*`"));
                }
                // Keys contain no spaces.
                list => list
                    .unwrap_or_default()
                    .replace(',', " ")
                    .split_ascii_whitespace()
                    .map(str::to_owned)
                    .collect(),
            },
            event_log,
            log_format: log_format.unwrap_or(LogFormat::Text),
            log_level: log_level.unwrap_or(LogLevel::Info),
            threads: match threads.and_then(NonZeroU16::new) {
                None => return Err(ConfigError::Zero("threads")),
                Some(threads) if threads.get() > MAX_THREADS => {
                    return Err(ConfigError::Threads(threads.get()));
                }
                Some(threads) => threads,
            },
            end_with_stdin,
            limits,
        };
        // No default: memory would lose locks silently, and no directory suits every user.
        match (&valid.data_dir, in_memory == Some(true), state_dir) {
            (Some(_), true, _) => Err(ConfigError::Both("--data-dir", "--in-memory")),
            (None, false, None) if !end_with_stdin => Err(ConfigError::NoStorage),
            _ => Ok(valid),
        }
    }
}

/// Selects the source of the client secret. A server that accepts remote clients needs one.
fn client_secret_source(
    file: Option<PathBuf>,
    variable: Option<Vec<u8>>,
    no_auth: bool,
    listen: SocketAddr,
) -> Result<SecretSource, ConfigError> {
    const FILE: &str = "--client-secret-file";
    match (file, variable) {
        (Some(_), Some(_)) => Err(ConfigError::Both(FILE, CLIENT_SECRET_VARIABLE)),
        (Some(_), None) if no_auth => Err(ConfigError::Both(FILE, "--insecure-no-auth")),
        (Some(path), None) => Ok(SecretSource::File(path)),
        (None, Some(secret)) => match ClientSecrets::parse(&secret) {
            Err(problem) => Err(ConfigError::ClientSecret(problem)),
            Ok(_) if no_auth => Err(ConfigError::Both(CLIENT_SECRET_VARIABLE, "--insecure-no-auth")),
            Ok(secrets) => Ok(SecretSource::Environment(secrets)),
        },
        (None, None) if !no_auth && !listen.ip().is_loopback() => Err(ConfigError::OpenToAll(listen)),
        (None, None) => Ok(SecretSource::None),
    }
}

fn advertised(address: String) -> Result<String, ConfigError> {
    if is_address(&address) { Ok(address) } else { Err(ConfigError::Advertise(address)) }
}
