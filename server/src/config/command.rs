//! The commands beside serving.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use ticketing_cluster::{BadSlots, RESTART_GRACE_SECS, Slots, is_name};

use super::environment::Secrets;
use super::error::ConfigError;
use super::membership::{PeerFiles, restart_grace};
use super::options::{Options, ip_address};

/// A command beside serving.
#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Initialise a cluster, once, when a server runs for every node
    #[command(after_help = "\
It makes the identity of the cluster, which is the fencing domain that clients see. A start never does that by \
itself. A node whose process ends forgets everything and comes back by itself as long as a majority lives; if the \
memory of a majority is lost, the cluster has ended, and --new-identity begins another one in its place.

A client of that one may still hold a lock, of which nobody knows any more. So the new cluster grants nothing for \
250 seconds: no lease is longer. Say --restart-grace 0 where there was no cluster before.

If a majority of the machines is lost for good, start empty servers at new addresses and add --force. It is rejected \
while a quorum of the old cluster responds. Make sure that the lost machines stay off: they could form the old cluster again.")]
    Init(InitArgs),
    /// Show a server and its cluster
    Status(StatusArgs),
    /// Let a new server take a node's place while the old one still runs
    #[command(after_help = "\
Start the new server with the same --cluster, except that the node's own addresses are its new ones, within ten \
minutes. It catches up, takes the node's vote, and the old server ends. Clients are told the new address.

A node that is restarted in its place needs none of this: it comes back by itself.")]
    Replace(ReplaceArgs),
    /// Have another node lead, before you stop the one that does
    #[command(after_help = "\
Locks and queue positions are kept, and clients hold new acquires until the successor is elected. A leader that is stopped (SIGTERM) hands over by itself: this is for machines \
that vanish without a word, or are slow.")]
    Transfer(TransferArgs),
    /// Let the nodes of an upgraded cluster use all that this release can
    #[command(after_help = "\
Leases are renewed, and queues outlive their leader, from then on. A node that goes back to the release before does not \
start any more. A cluster that began with this release needs none of this.")]
    FinishUpgrade(FinishUpgradeArgs),
    /// Run a whole cluster on this machine, to try things out
    #[command(after_help = "Takes free ports of the loopback address, and prints them.")]
    Dev(DevArgs),
    /// Print a page of the documentation that is made from the code
    #[command(hide = true)]
    Docs {
        /// Which one.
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
    /// Read the settings of a node from this TOML file, as the server does; flags go before it
    #[arg(long, value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
    /// The nodes, as every server was given them
    #[arg(long, env = "TICKETING_CLUSTER", value_name = "NODES")]
    cluster: Option<String>,
    /// The file with the secret of the peers
    #[arg(long, env = "TICKETING_PEER_SECRET_FILE", value_name = "FILE")]
    peer_secret_file: Option<PathBuf>,
    /// Talk to the nodes over TLS with the certificate chain in this PEM file
    #[arg(long, env = "TICKETING_PEER_TLS_CERT", value_name = "FILE")]
    peer_tls_cert: Option<PathBuf>,
    /// The private key of --peer-tls-cert, PEM
    #[arg(long, env = "TICKETING_PEER_TLS_KEY", value_name = "FILE")]
    peer_tls_key: Option<PathBuf>,
    /// The nodes must show a certificate of the CA in this PEM file
    #[arg(long, env = "TICKETING_PEER_TLS_CA", value_name = "FILE")]
    peer_tls_ca: Option<PathBuf>,
    /// Begin a new cluster in place of one that has ended
    #[arg(long)]
    new_identity: bool,
    /// With --new-identity: abandon a cluster whose lost majority is unreachable. Surviving nodes set their
    /// data aside, and all locks are lost
    #[arg(long, requires = "new_identity")]
    force: bool,
    /// Fencing tokens begin above this one, if the wall clock does not put them there [default: 0]
    #[arg(long, env = "TICKETING_TOKEN_FLOOR", value_name = "TOKEN")]
    token_floor: Option<u64>,
    /// Seconds in which the new cluster grants nothing, as a client of a former one may still hold
    /// a lock: the longest lease that was in use there, or 0 if no client can hold one [default: 250]
    #[arg(long, env = "TICKETING_RESTART_GRACE", value_name = "SECS",
        value_parser = clap::value_parser!(u8).range(..=i64::from(RESTART_GRACE_SECS)))]
    restart_grace: Option<u8>,
    /// Seconds to wait until a server answers for every node
    #[arg(long, value_name = "SECS", default_value_t = 30)]
    wait: u16,
}

/// Where a server answers operators.
#[derive(Clone, Debug)]
pub struct AdminAddress {
    /// The admin address of a server.
    pub address: SocketAddr,
    /// Those of other nodes of its cluster, for when nobody answers there.
    pub others: Vec<SocketAddr>,
    /// The file with the secret that they ask for.
    pub secret_file: Option<PathBuf>,
}

/// The same, as a command line has it.
#[derive(Debug, Args)]
struct AdminArgs {
    /// The admin address of a server; of a cluster, any will do. Of several, separated by commas, the first that
    /// answers is asked
    #[arg(long, env = "TICKETING_ADMIN", value_name = "ADDR", value_parser = addresses)]
    admin: Addresses,
    /// The file with the secret that it asks for
    #[arg(long, env = "TICKETING_ADMIN_SECRET_FILE", value_name = "FILE")]
    admin_secret_file: Option<PathBuf>,
}

/// At least one.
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
    /// JSON instead of a table
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(super) struct ReplaceArgs {
    /// Name of the node
    #[arg(value_name = "NAME", value_parser = name_of_a_node)]
    slot: String,
    #[command(flatten)]
    admin: AdminArgs,
}

#[derive(Debug, Args)]
pub(super) struct TransferArgs {
    /// Name of the node that is to lead; by default the one that fits best
    #[arg(value_name = "NAME", value_parser = name_of_a_node)]
    to: Option<String>,
    #[command(flatten)]
    admin: AdminArgs,
    /// JSON instead of text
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
    /// How many nodes
    #[arg(long, value_name = "N", default_value = "3", value_parser = ["3", "5"])]
    nodes: String,
    /// Keep secret and logs in this directory, instead of one that goes when the cluster ends
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

fn name_of_a_node(text: &str) -> Result<String, BadSlots> {
    if is_name(text) { Ok(text.to_owned()) } else { Err(BadSlots::Name(text.to_owned())) }
}

/// What is to be done, if it is not to serve.
#[derive(Debug)]
pub enum Operation {
    /// Initialise a cluster.
    Init(Box<InitSettings>),
    /// Initialize a cluster in place of one whose majority is lost for good.
    ForceInit(Box<InitSettings>),
    /// Show a server.
    Status {
        /// Where it is asked.
        admin: AdminAddress,
        /// For programs.
        json: bool,
    },
    /// Let a new process take over the slot of one that lives.
    Replace {
        /// The name of the slot.
        slot: String,
        /// Where it is asked.
        admin: AdminAddress,
    },
    /// Move the leadership.
    Transfer {
        /// The name of the node that is to lead; `None`: whichever fits best.
        to: Option<String>,
        /// Where it is asked.
        admin: AdminAddress,
        /// For programs.
        json: bool,
    },
    /// Let a cluster write what the release before this one cannot read.
    FinishUpgrade {
        /// Where it is asked.
        admin: AdminAddress,
    },
    /// Run a cluster of processes.
    Dev {
        /// How many.
        nodes: u8,
        /// Where secret and logs are kept.
        dir: Option<PathBuf>,
    },
}

/// How a cluster is to be initialised.
#[derive(Debug)]
pub struct InitSettings {
    /// Its nodes.
    pub slots: Slots,
    /// How to talk to them.
    pub peer: PeerFiles,
    /// Whether it follows one that has ended.
    pub new_identity: bool,
    /// Tokens begin above this one.
    pub token_floor: u64,
    /// For so many seconds it grants nothing.
    pub restart_grace_secs: u8,
    /// How long to wait for the nodes.
    pub wait: Duration,
}

impl Operation {
    /// Initialises a cluster, with the settings of this file where no others are given.
    pub(super) fn init(args: InitArgs, file: Options, secrets: Secrets) -> Result<Self, ConfigError> {
        let given = Options {
            // What a node that initialises may be told, this command may be told, too.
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
        let operation = if args.force { Self::ForceInit } else { Self::Init };
        Ok(operation(Box::new(InitSettings {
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
