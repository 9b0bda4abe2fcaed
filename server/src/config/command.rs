//! The subcommands of `ticketing-server`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use ticketing_cluster::{BadSlots, RESTART_GRACE_SECS, Slots, is_name};

use super::environment::Secrets;
use super::error::ConfigError;
use super::membership::{PeerFiles, restart_grace};
use super::options::{Options, ip_address};

/// A subcommand. Without one, the process serves clients.
#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Initialize a cluster, once, after all members have started
    #[command(after_help = "\
Generates the cluster ID, which clients see as the fencing domain. Starting a server never does this automatically. \
Without --data-dir, a restarted node loses its state and rejoins automatically as long as a quorum survives. If a \
quorum loses its state, the cluster is permanently lost, and --new-identity creates a new one in its place.

Clients of the old cluster may still hold locks that the new one does not know about. The new cluster therefore \
grants nothing for 250 seconds, the maximum lease. Pass --restart-grace 0 if there was no previous cluster.

If a majority of the machines is permanently lost, start empty servers at new addresses and add --force. It is rejected \
while a quorum of the old cluster responds. Make sure that the lost machines stay off: they could form the old cluster again.")]
    Init(InitArgs),
    /// Show the status of a server and its cluster
    Status(StatusArgs),
    /// Allow a new server to replace a member that is still running
    #[command(after_help = "\
Within ten minutes, start the new server with the same --cluster, except for the member's new addresses. It catches \
up and takes over the member's vote, and the old server exits. Clients are notified of the new address.

A node that restarts at the same addresses rejoins automatically and does not need this command.")]
    Replace(ReplaceArgs),
    /// Transfer leadership to another node
    #[command(after_help = "\
Locks and queue positions are kept, and clients hold new acquires until the successor is elected. A leader transfers \
leadership automatically on SIGTERM. Use this command if its machine is slow, or will be stopped without a signal.")]
    Transfer(TransferArgs),
    /// Enable this release's features after a rolling upgrade
    #[command(after_help = "\
Enables lease renewal and replicated queues. This is irreversible: a node that is downgraded to the previous release \
no longer starts. A cluster that was initialized with this release does not need this command.")]
    FinishUpgrade(FinishUpgradeArgs),
    /// Run a local cluster for development
    #[command(after_help = "Listens on free loopback ports and prints them.")]
    Dev(DevArgs),
    /// Print a generated documentation page
    #[command(hide = true)]
    Docs {
        /// The page to print.
        #[arg(value_enum)]
        page: Page,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum Page {
    /// docs/settings.md
    Settings,
}

#[derive(Debug, Args)]
pub(super) struct InitArgs {
    /// Read a node's settings from this TOML file; flags take precedence
    #[arg(long, value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
    /// Member list, as passed to every server
    #[arg(long, env = "TICKETING_CLUSTER", value_name = "NODES")]
    cluster: Option<String>,
    /// File that contains the peer secret
    #[arg(long, env = "TICKETING_PEER_SECRET_FILE", value_name = "FILE")]
    peer_secret_file: Option<PathBuf>,
    /// Certificate chain (PEM) for TLS connections to the nodes
    #[arg(long, env = "TICKETING_PEER_TLS_CERT", value_name = "FILE")]
    peer_tls_cert: Option<PathBuf>,
    /// Private key (PEM) of --peer-tls-cert
    #[arg(long, env = "TICKETING_PEER_TLS_KEY", value_name = "FILE")]
    peer_tls_key: Option<PathBuf>,
    /// CA certificates (PEM) for verifying the nodes
    #[arg(long, env = "TICKETING_PEER_TLS_CA", value_name = "FILE")]
    peer_tls_ca: Option<PathBuf>,
    /// Create a new cluster in place of one that has permanently lost its quorum
    #[arg(long)]
    new_identity: bool,
    /// With --new-identity: abandon a cluster whose lost majority is unreachable. Surviving nodes
    /// quarantine their data, and all locks are lost
    #[arg(long, requires = "new_identity")]
    pub(super) force: bool,
    /// Start fencing tokens above this value, if the wall clock yields a lower one [default: 0]
    #[arg(long, env = "TICKETING_TOKEN_FLOOR", value_name = "TOKEN")]
    token_floor: Option<u64>,
    /// Seconds before the first grant, so that leases of a previous cluster can expire. Use the
    /// longest lease that was in use, or 0 if no client can hold a lock [default: 250]
    #[arg(long, env = "TICKETING_RESTART_GRACE", value_name = "SECS",
        value_parser = clap::value_parser!(u8).range(..=i64::from(RESTART_GRACE_SECS)))]
    restart_grace: Option<u8>,
    /// Seconds to wait for all members to respond
    #[arg(long, value_name = "SECS", default_value_t = 30)]
    wait: u16,
}

/// The admin endpoints that a subcommand connects to.
#[derive(Clone, Debug)]
pub struct AdminAddress {
    /// The admin address of a server.
    pub address: SocketAddr,
    /// Fallback admin addresses of other nodes in the same cluster.
    pub others: Vec<SocketAddr>,
    /// The file that contains the admin secret.
    pub secret_file: Option<PathBuf>,
}

/// The command-line form of [`AdminAddress`].
#[derive(Debug, Args)]
struct AdminArgs {
    /// Admin address of a server, or of any cluster node. With a comma-separated list, the first
    /// reachable one is used
    #[arg(long, env = "TICKETING_ADMIN", value_name = "ADDR", value_parser = addresses)]
    admin: Addresses,
    /// File that contains the admin secret
    #[arg(long, env = "TICKETING_ADMIN_SECRET_FILE", value_name = "FILE")]
    admin_secret_file: Option<PathBuf>,
}

/// A non-empty list of addresses.
#[derive(Clone, Debug)]
struct Addresses(SocketAddr, Vec<SocketAddr>);

fn addresses(text: &str) -> Result<Addresses, &'static str> {
    let mut all = text.split(',');
    let first = ip_address(all.next().unwrap_or_default())?;
    Ok(Addresses(first, all.map(ip_address).collect::<Result<_, _>>()?))
}

impl From<AdminArgs> for AdminAddress {
    fn from(AdminArgs { admin: Addresses(address, others), admin_secret_file }: AdminArgs) -> Self {
        Self { address, others, secret_file: admin_secret_file }
    }
}

#[derive(Debug, Args)]
pub(super) struct StatusArgs {
    #[command(flatten)]
    admin: AdminArgs,
    /// Print JSON instead of a table
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(super) struct ReplaceArgs {
    /// Name of the member to replace
    #[arg(value_name = "NAME", value_parser = member_name)]
    slot: String,
    #[command(flatten)]
    admin: AdminArgs,
}

#[derive(Debug, Args)]
pub(super) struct TransferArgs {
    /// Name of the new leader [default: the best candidate]
    #[arg(value_name = "NAME", value_parser = member_name)]
    to: Option<String>,
    #[command(flatten)]
    admin: AdminArgs,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(super) struct FinishUpgradeArgs {
    #[command(flatten)]
    admin: AdminArgs,
}

#[derive(Debug, Args)]
pub(super) struct DevArgs {
    /// Number of nodes
    #[arg(long, value_name = "N", default_value = "3", value_parser = ["3", "5"])]
    nodes: String,
    /// Directory for the peer secret and logs [default: a temporary directory, removed on exit]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

fn member_name(text: &str) -> Result<String, BadSlots> {
    if is_name(text) { Ok(text.to_owned()) } else { Err(BadSlots::Name(text.to_owned())) }
}

/// A parsed subcommand.
#[derive(Debug)]
pub enum Operation {
    /// Initialize a cluster. [`Sources::forces_init`](super::Sources::forces_init) reports `--force`.
    Init(Box<InitSettings>),
    /// Show a server's status.
    Status {
        /// The admin endpoint.
        admin: AdminAddress,
        /// Whether to print JSON.
        json: bool,
    },
    /// Allow a new process to replace a running member.
    Replace {
        /// The member name.
        slot: String,
        /// The admin endpoint.
        admin: AdminAddress,
    },
    /// Transfer leadership.
    Transfer {
        /// The name of the new leader; `None` selects the best candidate.
        to: Option<String>,
        /// The admin endpoint.
        admin: AdminAddress,
        /// Whether to print JSON.
        json: bool,
    },
    /// Allow the cluster to write records that the previous release cannot read.
    FinishUpgrade {
        /// The admin endpoint.
        admin: AdminAddress,
    },
    /// Run a local cluster of child processes.
    Dev {
        /// The number of nodes.
        nodes: u8,
        /// The directory for the peer secret and logs.
        dir: Option<PathBuf>,
    },
}

/// The parameters of `init`.
#[derive(Debug)]
pub struct InitSettings {
    /// The cluster members.
    pub slots: Slots,
    /// The peer credentials.
    pub peer: PeerFiles,
    /// Whether the cluster replaces one that has permanently lost its quorum.
    pub new_identity: bool,
    /// Fencing tokens start above this value.
    pub token_floor: u64,
    /// Seconds before the first grant.
    pub restart_grace_secs: u8,
    /// How long to wait for the nodes.
    pub wait: Duration,
}

impl Operation {
    /// Builds the `init` operation. Flags take precedence over the settings in `file`.
    pub(super) fn init(args: InitArgs, file: Options, secrets: Secrets) -> Result<Self, ConfigError> {
        let given = Options {
            // This command accepts the same settings as a node that is started with `--init`.
            init: Some(true),
            cluster: args.cluster,
            peer_secret_file: args.peer_secret_file,
            peer_tls_cert: args.peer_tls_cert,
            peer_tls_key: args.peer_tls_key,
            peer_tls_ca: args.peer_tls_ca,
            token_floor: args.token_floor,
            restart_grace: args.restart_grace.map(u16::from),
            ..Options::default()
        };
        let mut options = given.or(file);
        let slots = options.cluster.take().ok_or(ConfigError::Needs("init", "--cluster, or --config"))?;
        Ok(Self::Init(Box::new(InitSettings {
            slots: slots.parse()?,
            peer: PeerFiles::new(&options, secrets.peer_secret)?,
            new_identity: args.new_identity,
            token_floor: options.token_floor.unwrap_or_default(),
            restart_grace_secs: restart_grace(&mut options)?,
            wait: Duration::from_secs(args.wait.into()),
        })))
    }

    pub(super) fn status(args: StatusArgs) -> Self {
        Self::Status { admin: args.admin.into(), json: args.json }
    }

    pub(super) fn replace(args: ReplaceArgs) -> Self {
        Self::Replace { slot: args.slot, admin: args.admin.into() }
    }

    pub(super) fn transfer(args: TransferArgs) -> Self {
        Self::Transfer { to: args.to, admin: args.admin.into(), json: args.json }
    }

    pub(super) fn finish_upgrade(args: FinishUpgradeArgs) -> Self {
        Self::FinishUpgrade { admin: args.admin.into() }
    }

    pub(super) fn dev(args: DevArgs) -> Self {
        Self::Dev { nodes: if args.nodes == "5" { 5 } else { 3 }, dir: args.dir }
    }
}
