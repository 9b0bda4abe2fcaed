//! What can be wrong with the settings.

use std::net::SocketAddr;
use std::path::PathBuf;

use ticketing_cluster::{MAX_ADDRESS_BYTES, RESTART_GRACE_SECS};

use super::client_secrets::BadSecret;
use super::environment::{CLIENT_SECRET_VARIABLE, PEER_SECRET_VARIABLE, client_secret_variable};

/// More could not even be started on many machines.
pub(super) const MAX_THREADS: u16 = 1024;

/// A client that is gone and next in line costs its key that long.
pub(super) const MAX_PLACE_GRACE_SECS: u8 = 30;

/// A setting that is wrong.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file of settings.
    #[error("{}: {problem}", path.display())]
    File {
        /// Its name.
        path: PathBuf,
        /// What is wrong with it.
        problem: String,
    },
    /// No secret, and other machines could come in.
    #[error(
        "{0} can be reached from other machines, and no client secret is set: give --client-secret-file or \
         {CLIENT_SECRET_VARIABLE}, or listen on a loopback address (or, to let anybody take and release every \
         lock, --insecure-no-auth)"
    )]
    OpenToAll(SocketAddr),
    /// Two settings that exclude each other.
    #[error("{0} and {1} exclude each other: give one of them")]
    Both(&'static str, &'static str),
    /// One of two settings that belong together.
    #[error("{0} needs {1}")]
    Needs(&'static str, &'static str),
    /// The client secret in the environment.
    #[error("{name}: {0}", name = client_secret_variable())]
    Token(BadSecret),
    /// The admin pages would be open to other machines.
    #[error(
        "--admin {0} can be reached from other machines, in plain text: use a loopback address, \
         or allow it with --admin-allow-remote"
    )]
    OpenAdmin(SocketAddr),
    /// The advertised address.
    #[error(
        "--advertise {0:?} is no address that clients could be told: it must be HOST:PORT of at most \
         {MAX_ADDRESS_BYTES} bytes, with a name, an IPv4 address, or an IPv6 address in brackets"
    )]
    Advertise(String),
    /// The list of all nodes.
    #[error("--cluster: {0}")]
    Slots(#[from] ticketing_cluster::BadSlots),
    /// A name that is not in the list.
    #[error("--slot {0:?} is none of the nodes of --cluster")]
    Slot(String),
    /// A setting that means nothing in a cluster.
    #[error("{0} has no meaning in a cluster: {1}")]
    NotInCluster(&'static str, &'static str),
    /// Longer than any lease.
    #[error("--restart-grace {0}: no lease is longer than {RESTART_GRACE_SECS} seconds")]
    Grace(u16),
    /// Longer than a key may wait for a client that is gone.
    #[error("--place-grace {0}: it must be 0 to {MAX_PLACE_GRACE_SECS} seconds")]
    PlaceGrace(u8),
    /// A distance between the nodes that no cluster can work with.
    #[error("--peer-round-trip {0}")]
    RoundTrip(#[from] ticketing_cluster::BadRoundTrip),
    /// A client address that only the system can resolve.
    #[error("--cluster: {0} is no IP address that could be listened on: say with --listen where to listen")]
    ClientListen(String),
    /// A peer address that only the system can resolve.
    #[error(
        "--cluster: {0} is no IP address that could be listened on: say with --peer-listen where to listen"
    )]
    PeerListen(String),
    /// The peer secret.
    #[error("{PEER_SECRET_VARIABLE}: {0}")]
    PeerSecret(ticketing_peer::SecretTooShort),
    /// A limit that leaves nothing.
    #[error("--{0} must be at least 1")]
    Zero(&'static str),
    /// More threads than any machine has a use for.
    #[error("--threads {0}: at most {MAX_THREADS} make sense, one for each processor")]
    Threads(u16),
}
