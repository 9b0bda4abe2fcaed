//! The subcommands of `ticketing-server`.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use clap::{ArgAction, Args, Subcommand, ValueEnum};
use ticketing_cluster::{BadSlots, RESTART_GRACE_SECS, Slots, is_name};
use ticketing_inputs::AdminUrl;

use super::environment::Secrets;
use super::error::ConfigError;
use super::membership::PeerFiles;
use super::paths::resolve;
use super::settings::Settings;

/// A subcommand. Without one, the process serves clients.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Initialize a cluster, once, after all members have started
    #[command(after_help = "\
Generates the fencing domain, which identifies the cluster. Starting a server never does this automatically. \
With --in-memory, a restarted node loses its state and rejoins automatically as long as a quorum survives. If a \
quorum loses its state, the cluster is permanently lost, and --new-identity creates a new one in its place.

Clients of the old cluster may still hold locks that the new one does not know about. The new cluster therefore \
grants nothing for 250 seconds, the maximum lease. Pass --restart-grace 0 if there was no previous cluster.

If only the addresses have changed, restart the nodes with --readdress instead, which loses nothing.

If a majority of the disks is permanently lost, start empty servers at new addresses and add --force. It is rejected \
while a quorum of the old cluster responds. Make sure that the lost machines stay off: they could form the old cluster again.")]
    Init(InitArgs),
    /// Show the status of a server and its cluster
    Status {
        #[command(flatten)]
        admin: AdminArgs,
        /// Print JSON instead of a table
        #[arg(long)]
        json: bool,
    },
    /// Allow a new server to replace a member that is still running
    #[command(after_help = "\
Within ten minutes, start the new server with the same --cluster, except for the member's new addresses. It catches \
up and takes over the member's vote, and the old server exits. Clients are notified of the new address.

A node that restarts at the same addresses rejoins automatically and does not need this command.")]
    Replace {
        /// Name of the member to replace
        #[arg(value_name = "NAME", value_parser = member_name)]
        slot: String,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Grow a cluster from 3 to 5 nodes, or shrink it from 5 to 3
    #[command(after_help = "\
To grow, first start the new nodes, empty, with --cluster TARGET. To shrink, list the members that remain; the others \
exit. Locks, queue positions and the fencing domain are preserved.

The cluster continues the change if this command is interrupted. Repeat the command to follow it again.")]
    Resize {
        /// Member list after the change: comma-separated `NAME=PEER_HOST:PORT@CLIENT_HOST:PORT`
        // No environment variable: a node's TICKETING_CLUSTER may be an outdated list.
        #[arg(long, value_name = "TARGET", required_unless_present = "abort")]
        cluster: Option<Slots>,
        /// Abort the resize or replacement in progress, unless its new voters are already being committed
        #[arg(long, conflicts_with = "cluster")]
        abort: bool,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Transfer leadership to another node
    #[command(after_help = "\
Locks and queue positions are kept, and clients hold new acquires until the successor is elected. A leader transfers \
leadership automatically on SIGTERM. Use this command if its machine is slow, or will be stopped without a signal.")]
    Transfer {
        /// Name of the new leader [default: the best candidate]
        #[arg(value_name = "NAME", value_parser = member_name)]
        to: Option<String>,
        #[command(flatten)]
        admin: AdminArgs,
        /// Print JSON instead of text
        #[arg(long)]
        json: bool,
    },
    /// Validate a tenants file and print each tenant's quotas
    #[command(after_help = "\
Also reads the secret files that it names. Without --config, it assumes a standalone server without a client secret. \
Like a server, it reads the TICKETING_MAX_* variables and lowers the other limits to fit this machine, so run it where \
the server runs.")]
    CheckTenants {
        /// The tenants file
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Check against the limits and secrets in this config file of a server
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
    },
    /// Run a local cluster for development
    #[command(
        after_help = "Listens on free loopback ports and prints them. Every run starts with empty data directories."
    )]
    Dev {
        /// Number of nodes
        #[arg(long, value_name = "N", default_value = "3",
            value_parser = PossibleValuesParser::new(["3", "5"]).try_map(|count| count.parse::<u8>()))]
        nodes: u8,
        /// Directory for the peer secret, logs and data [default: a temporary directory, removed on exit]
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
        /// Print the nodes as a line of JSON, at startup and after each restart
        #[arg(long)]
        json: bool,
    },
    /// Print a generated documentation page
    #[command(hide = true)]
    Docs {
        /// The page to print.
        #[arg(value_enum)]
        page: Page,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Page {
    /// docs/reference/settings.md
    Settings,
}

#[derive(Debug, Args)]
pub(crate) struct InitArgs {
    /// Read a node's settings from this TOML file; flags take precedence
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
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
    force: bool,
    /// Start fencing tokens above this value, if the wall clock yields a lower one [default: 0]
    #[arg(long, env = "TICKETING_TOKEN_FLOOR", value_name = "TOKEN")]
    token_floor: Option<u64>,
    /// Seconds before the first grant, so that leases of a previous cluster can expire. It must cover
    /// the longest lease, which a minimum hold raises to as much as 250 s. Use 0 if no client can hold a lock
    // No variable and no config key: a 0 left over from the first `init` would skip the wait of a recovery.
    #[arg(long, value_name = "SECS", default_value_t = RESTART_GRACE_SECS,
        value_parser = clap::value_parser!(u8).range(..=i64::from(RESTART_GRACE_SECS)))]
    restart_grace: u8,
    /// Seconds to wait for all members to respond
    #[arg(long, value_name = "SECS", default_value_t = 30)]
    wait: u16,
}

/// The admin addresses that a subcommand connects to.
#[derive(Debug, Args)]
pub(crate) struct AdminArgs {
    /// Read the admin address, secrets and certificate from this TOML file of a server; flags take precedence
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Admin address of a server, or of any cluster node: `HOST:PORT`, or an `https://` URL.
    /// With a comma-separated list, the first reachable one is used
    #[arg(long, env = "TICKETING_ADMIN", value_name = "ADDR", value_delimiter = ',', action = ArgAction::Set)]
    pub(crate) admin: Vec<AdminUrl>,
    /// File that contains the admin secret
    #[arg(long, env = "TICKETING_ADMIN_SECRET_FILE", value_name = "FILE")]
    pub(crate) admin_secret_file: Option<PathBuf>,
    /// File that contains the client secret, which a server without an admin secret requires
    /// [env: `TICKETING_CLIENT_SECRET_FILE`]
    #[arg(long, value_name = "FILE")]
    pub(crate) client_secret_file: Option<PathBuf>,
    /// The client secret file of the config file, which the environment overrides.
    #[arg(skip)]
    pub(crate) configured_client_secret: Option<PathBuf>,
    /// CA certificates (PEM) for verifying an `https://` address [default: the system's]
    #[arg(long, env = "TICKETING_ADMIN_TLS_CA", value_name = "FILE")]
    pub(crate) admin_tls_ca: Option<PathBuf>,
    /// The certificate that the server must present. A config file names no CA for it.
    #[arg(skip)]
    pub(crate) pinned_cert: Option<PathBuf>,
}

impl AdminArgs {
    /// Adds the config file: its own `--config`, or else the one before the subcommand. The latter counts only
    /// without `--admin`: it may come from the environment, and its secret must not go to an unrelated server.
    pub(crate) fn read(mut self, outer_config: Option<&Path>) -> Result<Self, ConfigError> {
        let path = self.config.as_deref().or(outer_config.filter(|_| self.admin.is_empty()));
        let Settings { admin, admin_secret_file, client_secret_file, admin_tls_cert, .. } =
            path.map(Settings::read).transpose()?.unwrap_or_default();
        // The other paths need not be valid from here.
        let mut file =
            Settings { admin_secret_file, client_secret_file, admin_tls_cert, ..Settings::default() };
        resolve(&mut file, path, &Settings::default())?;
        if self.admin.is_empty() {
            let missing = ConfigError::Needs("this command", "--admin, or a --config file that sets `admin`");
            self.admin.push(dialable(admin.ok_or(missing)?).into());
        }
        self.admin_secret_file = self.admin_secret_file.or(file.admin_secret_file);
        self.configured_client_secret = file.client_secret_file;
        if let Some(certificate) = file.admin_tls_cert {
            for url in self.admin.iter_mut().filter(|url| url.scheme.is_none()) {
                url.scheme = Some("https");
                self.pinned_cert = self.admin_tls_ca.is_none().then(|| certificate.clone());
            }
        }
        Ok(self)
    }
}

/// The address at which this machine reaches a listener that is bound to `address`.
pub(crate) fn dialable(address: SocketAddr) -> SocketAddr {
    match address {
        _ if !address.ip().is_unspecified() => address,
        SocketAddr::V4(_) => (Ipv4Addr::LOCALHOST, address.port()).into(),
        SocketAddr::V6(_) => (Ipv6Addr::LOCALHOST, address.port()).into(),
    }
}

fn member_name(text: &str) -> Result<String, BadSlots> {
    if is_name(text) { Ok(text.to_owned()) } else { Err(BadSlots::Name(text.to_owned())) }
}

/// The parameters of `init`.
#[derive(Debug)]
pub(crate) struct InitParams {
    /// The cluster members.
    pub(crate) slots: Slots,
    /// The peer credentials.
    pub(crate) peer: PeerFiles,
    /// Whether the cluster replaces one that has permanently lost its quorum.
    pub(crate) new_identity: bool,
    /// With `new_identity`: whether to proceed although a majority of the old members is unreachable.
    pub(crate) force: bool,
    /// Fencing tokens start above this value.
    pub(crate) token_floor: u64,
    /// Seconds before the first grant.
    pub(crate) restart_grace_secs: u8,
    /// How long to wait for the nodes.
    pub(crate) wait: Duration,
}

impl InitArgs {
    /// Adds the environment and the config file: its own `--config`, or else the one before the subcommand.
    pub(crate) fn read(self, outer_config: Option<&Path>) -> Result<InitParams, ConfigError> {
        let path = self.config.as_deref().or(outer_config);
        let file = path.map(Settings::read).transpose()?.unwrap_or_default();
        // This command opens no directory, so their paths need not be valid from here.
        let mut file = Settings { data_dir: None, state_dir: None, ..file };
        resolve(&mut file, path, &Settings::default())?;
        self.validate(file, Secrets::read()?)
    }

    /// Flags take precedence over the settings in `file`.
    pub(super) fn validate(self, file: Settings, secrets: Secrets) -> Result<InitParams, ConfigError> {
        let given = Settings {
            cluster: self.cluster,
            peer_secret_file: self.peer_secret_file,
            peer_tls_cert: self.peer_tls_cert,
            peer_tls_key: self.peer_tls_key,
            peer_tls_ca: self.peer_tls_ca,
            token_floor: self.token_floor,
            ..Settings::default()
        };
        let mut settings = given.or(file);
        let slots = settings.cluster.take().ok_or(ConfigError::Needs("init", "--cluster, or --config"))?;
        Ok(InitParams {
            slots: slots.parse()?,
            peer: PeerFiles::select(&settings, secrets.peer_secret)?,
            new_identity: self.new_identity,
            force: self.force,
            token_floor: settings.token_floor.unwrap_or_default(),
            restart_grace_secs: self.restart_grace,
            wait: Duration::from_secs(self.wait.into()),
        })
    }
}
