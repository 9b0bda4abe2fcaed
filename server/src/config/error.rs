//! Configuration errors.

use std::net::SocketAddr;
use std::path::PathBuf;

use ticketing_cluster::MAX_ADDRESS_BYTES;

use super::client_secrets::BadSecret;
use super::environment::{CLIENT_SECRET_VARIABLE, PEER_SECRET_VARIABLE};

/// Many machines cannot even start more threads.
pub(super) const MAX_THREADS: u16 = 1024;

/// A disconnected waiter at the head of a queue can block its key for this long.
pub(super) const MAX_PLACE_GRACE_SECS: u8 = 30;

/// A directory that any user can create.
const EXAMPLE_DATA_DIR: &str = if cfg!(windows) { r"C:\ticketing" } else { "~/ticketing-data" };

/// An invalid setting.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The config file is unreadable or invalid.
    #[error("{}: {problem}", path.display())]
    File {
        /// The file's path.
        path: PathBuf,
        /// The cause.
        problem: String,
    },
    /// The server would accept remote clients without authentication.
    #[error(
        "{0} is reachable from other machines, but no client secret is set: set --client-secret-file or \
         {CLIENT_SECRET_VARIABLE}, or listen on a loopback address (--insecure-no-auth lets anyone acquire and \
         release any lock)"
    )]
    OpenToAll(SocketAddr),
    /// Two settings are mutually exclusive.
    #[error("{0} and {1} are mutually exclusive: set only one")]
    Both(&'static str, &'static str),
    /// The first setting requires the second.
    #[error("{0} needs {1}")]
    Needs(&'static str, &'static str),
    /// A client CA is set, but nothing can require a client certificate.
    #[error(
        "--tls-client-ca needs --tenants-file: a client may omit its certificate unless its credential sets \
         certificate_san. Add such a credential, or remove --tls-client-ca"
    )]
    UnenforcedClientCa,
    /// The client secret in the environment is invalid.
    #[error("{CLIENT_SECRET_VARIABLE}: {0}")]
    ClientSecret(BadSecret),
    /// An environment variable that no longer exists is set.
    #[error(transparent)]
    RemovedVariable(#[from] ticketing_inputs::RemovedVariable),
    /// A variable resembles a setting for storage, the restart grace, secrets, tenants or TLS, and no source sets
    /// that setting.
    #[error("{0} Rename or unset it: the server would run without that setting")]
    Misspelled(ticketing_inputs::Unknown),
    /// The admin API would be reachable from other machines.
    #[error(
        "--admin {0} is reachable from other machines: use a loopback address, \
         or set --admin-allow-remote"
    )]
    OpenAdmin(SocketAddr),
    /// The advertised address is invalid.
    #[error(
        "--advertise {0:?} is not a valid address: expected HOST:PORT of at most {MAX_ADDRESS_BYTES} bytes, \
         with a host name, an IPv4 address, or an IPv6 address in brackets"
    )]
    Advertise(String),
    /// The member list is invalid.
    #[error("--cluster: {0}")]
    Slots(#[from] ticketing_cluster::BadSlots),
    /// The member name is not in the member list.
    #[error("--slot {0:?} is not a member name in --cluster")]
    Slot(String),
    /// The setting does not apply to a cluster node.
    #[error("{0} does not apply to a cluster node: {1}")]
    NotInCluster(&'static str, &'static str),
    /// Neither a data directory nor in-memory mode is selected.
    #[error(
        "no storage is selected: add one of these flags to the command\n  \
         ticketing-server --data-dir {EXAMPLE_DATA_DIR}    # locks survive a restart\n  \
         ticketing-server --in-memory    # a restart loses this server's locks"
    )]
    NoStorage,
    /// The `init` setting, which no longer exists, is set in this form.
    #[error("{0} is no longer supported: remove it, and create a cluster with `ticketing-server init`")]
    RemovedInit(&'static str),
    /// The grace period for queue positions is too long.
    #[error("--place-grace {0}: must be 0 to {MAX_PLACE_GRACE_SECS} seconds")]
    PlaceGrace(u8),
    /// The peer round-trip time is out of range.
    #[error("--peer-round-trip {0}")]
    RoundTrip(#[from] ticketing_cluster::BadRoundTrip),
    /// The member's client address is a host name, which cannot be bound.
    #[error("--cluster: cannot bind to {0}, which is not an IP address: set --listen")]
    ClientListen(String),
    /// The member's peer address is a host name, which cannot be bound.
    #[error("--cluster: cannot bind to {0}, which is not an IP address: set --peer-listen")]
    PeerListen(String),
    /// The peer secret in the environment is invalid.
    #[error("{PEER_SECRET_VARIABLE}: {0}")]
    PeerSecret(ticketing_inputs::BadSecrets),
    /// A limit is zero.
    #[error("--{0} must be at least 1")]
    Zero(&'static str),
    /// The thread count is too high.
    #[error("--threads {0}: must be at most {MAX_THREADS}; more than one per CPU does not help")]
    Threads(u16),
}
