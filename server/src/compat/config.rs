//! The predecessors of [`ValidSettings`] and its parts.

use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::path::PathBuf;
use std::time::Duration;

use ticketing_cluster::{Slots, Timing};

use super::options::Options;
use crate::config::environment::Secrets;
use crate::config::error::ConfigError;
use crate::config::membership::{ClusterSettings, PeerFiles};
use crate::config::settings::{LogFormat, LogLevel, Settings};
use crate::config::valid::{SecretSource, TlsFiles, ValidSettings};
#[cfg(feature = "full")]
use crate::{server::Server, start_error::StartError};

/// A frozen subset of [`ValidSettings`], which new programs should use.
#[derive(Clone, Debug)]
pub struct Config {
    /// The listen address for clients.
    pub listen: SocketAddr,
    /// The address to advertise to clients; `None` uses the local address of each connection.
    pub advertise: Option<String>,
    /// The source of the client secret.
    pub client_token: SecretSource,
    /// The certificate for client connections; `None` means plain TCP.
    pub tls: Option<TlsFiles>,
    /// The data directory; `None` keeps all state in memory.
    pub data_dir: Option<PathBuf>,
    /// The cluster settings; `None` for a standalone server.
    pub cluster: Option<Membership>,
    /// The delay between startup and the first grant.
    pub restart_grace: Duration,
    /// Seconds that a queue position survives its connection.
    pub place_grace_secs: u8,
    /// The maximum hold time in seconds, across all renewals; 0 disables renewal.
    pub max_hold_secs: u32,
    /// The listen address of the admin API; `None` disables it.
    pub admin: Option<SocketAddr>,
    /// The file with the admin secret; `None` disables admin authentication.
    pub admin_secret_file: Option<PathBuf>,
    /// The log format.
    pub log_format: LogFormat,
    /// The minimum log level.
    pub log_level: LogLevel,
    /// Threads that serve connections.
    pub threads: NonZeroU16,
    /// Whether the process exits when its standard input closes.
    pub end_with_stdin: bool,
    /// The resource limits.
    pub limits: Limits,
}

/// This node's position in the cluster, and its peer settings.
#[derive(Clone, Debug)]
pub struct Membership {
    /// The cluster members.
    pub slots: Slots,
    /// This node's index in `slots`.
    pub slot: u8,
    /// The listen address for peer connections.
    pub listen: SocketAddr,
    /// The peer secret and certificates.
    pub peer: PeerFiles,
    /// Timeouts derived from the peer round-trip time.
    pub timing: Timing,
    /// The directory in which an in-memory node records the clusters that it has joined.
    pub state_dir: Option<PathBuf>,
    /// Bytes of the Raft log to retain after a snapshot.
    pub log_memory: usize,
    /// Whether this node initializes the cluster once all members are running.
    pub init: bool,
    /// With `init`: fencing tokens start above this value.
    pub token_floor: u64,
    /// With `init`: seconds before the first grant.
    pub restart_grace_secs: u8,
}

/// The resource limits of a server.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum open connections.
    pub connections: u32,
    /// Maximum unauthenticated connections.
    pub unauthenticated: u32,
    /// Maximum bytes of unread responses per connection.
    pub unread_output: usize,
    /// The limits that the engine enforces. `--max-observers` is its field `observers`, and
    /// `--max-leader-hold` is `leader_hold_secs`.
    pub engine: ticketing_engine::Limits,
}

/// Takes the fields that `Config`, `Limits` and `Membership` share with their successors.
macro_rules! conversions {
    ($($name:ident)*; $($limit:ident)*; $($member:ident)*) => {
        impl Config {
            pub(super) fn subset(settings: ValidSettings) -> Self {
                let ValidSettings { $($name,)* cluster, limits, .. } = settings;
                Self {
                    $($name,)*
                    cluster: cluster.map(|cluster| Membership { $($member: cluster.$member,)* }),
                    limits: Limits { $($limit: limits.$limit.into(),)* },
                }
            }
        }

        /// Settings that `Config` lacks get their defaults.
        impl From<Config> for ValidSettings {
            fn from(config: Config) -> Self {
                let mut settings = Self::default();
                $(settings.$name = config.$name;)*
                $(settings.limits.$limit = config.limits.$limit.into();)*
                // `ClusterSettings` has no default, so a later field gets its value here.
                settings.cluster = config.cluster.map(|cluster| ClusterSettings { $($member: cluster.$member,)* });
                settings
            }
        }
    };
}

conversions! {
    listen advertise client_token tls data_dir restart_grace place_grace_secs max_hold_secs
    admin admin_secret_file log_format log_level threads end_with_stdin;
    connections unauthenticated unread_output engine;
    slots slot listen peer timing state_dir log_memory init token_floor restart_grace_secs
}

impl Config {
    /// Applies the defaults and validates the settings.
    ///
    /// # Errors
    /// [`ConfigError`] names the invalid setting and the fix.
    pub fn new(options: Options, secrets: Secrets) -> Result<Self, ConfigError> {
        Settings::from(options).validate(secrets).and_then(Self::checked_subset)
    }

    /// Rejects a standalone server's token floor, which this type would drop.
    pub(super) fn checked_subset(settings: ValidSettings) -> Result<Self, ConfigError> {
        if settings.token_floor > 0 {
            return Err(ConfigError::Needs("--token-floor", "--cluster"));
        }
        Ok(Self::subset(settings))
    }

    /// File descriptors that client connections must leave to the rest of the server.
    #[must_use]
    pub fn reserved_descriptors(&self) -> u64 {
        ValidSettings::from(self.clone()).reserved_descriptors()
    }
}

#[cfg(feature = "full")]
impl Server {
    /// Like [`Server::spawn`], for a [`Config`].
    ///
    /// # Errors
    /// As for [`Server::spawn`].
    pub async fn start(config: Config) -> Result<Self, StartError> {
        Self::spawn(config.into()).await
    }
}
