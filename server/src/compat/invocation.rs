//! The command line, for programs that run the subcommands themselves.
//!
//! An option that these types cannot represent is rejected rather than ignored.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use ticketing_cluster::Slots;

use super::config::Config;
use super::options::Options;
use crate::config::command::{AdminArgs, Command, InitParams, Page};
use crate::config::command_line::{CommandLine, command};
use crate::config::environment::Secrets;
use crate::config::error::ConfigError;
use crate::config::membership::PeerFiles;
use crate::config::page::settings_page;
use crate::config::paths::Resolved;
use crate::config::resources::Resources;
use crate::config::settings::{Settings, texts};
use crate::config::sizing::fit;

/// The action that the command line selects.
#[derive(Debug)]
pub enum Invocation {
    /// Run a server.
    Serve(Box<Config>),
    /// Run a subcommand and exit.
    Operate(Operation),
    /// Print this page and exit.
    Print(String),
}

/// A parsed subcommand.
#[derive(Debug)]
pub enum Operation {
    /// Initialize a cluster. [`Sources::forces_init`] reports `--force`.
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

/// Details of the command line that an [`Invocation`] does not record, such as where each setting came from.
#[derive(Debug, Default)]
pub struct Sources {
    explicit: Settings,
    paths: Vec<Resolved>,
    forces_init: bool,
}

impl Sources {
    /// Whether an [`Operation::Init`] was requested with `--force`.
    #[must_use]
    pub const fn forces_init(&self) -> bool {
        self.forces_init
    }

    /// Logs the absolute path of every file and directory, with a warning for each ambiguous one.
    pub fn log_paths(&self) {
        self.paths.iter().for_each(Resolved::log);
    }

    /// Lowers the default limits in `config` to what `resources` can sustain, and logs them. Warns about
    /// explicit limits that exceed the resources.
    pub fn fit_limits(&self, config: &mut Config, resources: Resources) {
        let mut settings = config.clone().into();
        fit(&mut settings, &self.explicit, resources);
        *config = Config::subset(settings);
    }
}

/// Reads the command line, the environment and the config file. Exits the process on `--help`,
/// `--version` or a usage error.
///
/// `init --force` is returned as a plain [`Operation::Init`]; [`invocation_with_sources`] reports the flag.
///
/// # Errors
/// [`ConfigError`] names the invalid setting and the fix.
pub fn invocation() -> Result<Invocation, ConfigError> {
    let (invocation, sources) = invocation_with_sources()?;
    sources.log_paths();
    Ok(invocation)
}

/// Like [`invocation`], but logs nothing, for a caller that configures logging from the result.
///
/// # Errors
/// As for [`invocation`].
pub fn invocation_with_sources() -> Result<(Invocation, Sources), ConfigError> {
    let line = CommandLine::read(env!("CARGO_PKG_VERSION"));
    let mut sources = Sources::default();
    let read = |admin: AdminArgs| admin.read(line.config.as_deref()).map(addresses);
    let operation = match line.command {
        None => {
            (sources.explicit, sources.paths) = line.settings.or_file(line.config.as_deref())?;
            let mut later = texts(&sources.explicit);
            for name in texts(&Options::subset(sources.explicit.clone())).keys() {
                later.remove(name);
            }
            // These two are in `Limits::engine`.
            if let Some(name) =
                later.keys().find(|name| *name != "max_leader_hold" && *name != "max_observers")
            {
                unsupported(&format!("--{}", name.replace('_', "-")));
            }
            let config = Config::checked_subset(sources.explicit.clone().validate(Secrets::read())?)?;
            return Ok((Invocation::Serve(Box::new(config)), sources));
        }
        Some(Command::Docs { page: Page::Settings }) => {
            return Ok((Invocation::Print(settings_page()), sources));
        }
        Some(Command::CheckTenants { .. }) => unsupported("check-tenants"),
        Some(Command::Init(args)) => {
            let InitParams { slots, peer, new_identity, force, token_floor, restart_grace_secs, wait } =
                args.read(line.config.as_deref())?;
            sources.forces_init = force;
            Operation::Init(Box::new(InitSettings {
                slots,
                peer,
                new_identity,
                token_floor,
                restart_grace_secs,
                wait,
            }))
        }
        Some(Command::Status { admin, json }) => Operation::Status { admin: read(admin)?, json },
        Some(Command::Replace { slot, admin }) => Operation::Replace { slot, admin: read(admin)? },
        Some(Command::Transfer { to, admin, json }) => Operation::Transfer { to, admin: read(admin)?, json },
        Some(Command::FinishUpgrade { admin }) => Operation::FinishUpgrade { admin: read(admin)? },
        Some(Command::Dev { nodes, dir, json: false }) => Operation::Dev { nodes, dir },
        Some(Command::Resize { .. }) => unsupported("resize"),
        Some(Command::Dev { json: true, .. }) => unsupported("dev --json"),
    };
    Ok((Invocation::Operate(operation), sources))
}

fn addresses(AdminArgs { admin, admin_secret_file, admin_tls_ca, .. }: AdminArgs) -> AdminAddress {
    let all = admin.iter().map(|url| url.to_string().parse()).collect::<Result<Vec<_>, _>>();
    match all.as_deref() {
        _ if admin_tls_ca.is_some() => unsupported("--admin-tls-ca"),
        Ok([address, others @ ..]) => {
            AdminAddress { address: *address, others: others.to_vec(), secret_file: admin_secret_file }
        }
        _ => unsupported("a host name or URL in --admin"),
    }
}

/// Exits with a usage error.
fn unsupported(option: &str) -> ! {
    let message = format!("this program does not support {option}: use the ticketing-server binary");
    command().error(clap::error::ErrorKind::UnknownArgument, message).exit()
}
