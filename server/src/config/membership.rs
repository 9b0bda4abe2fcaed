//! The settings of a cluster node.

use std::net::SocketAddr;
use std::path::PathBuf;

use rustls::CertificateError;
use ticketing_cluster::{Slots, StartMode, Timing};
use ticketing_peer::{
    ClusterId, Limits, PeerTls, PeerTlsError, PeerTlsFiles, ReadFile, SECRET_BYTES, Secret, read_file,
};

use super::environment::PEER_SECRET_VARIABLE;
use super::error::ConfigError;
use super::settings::Settings;
use crate::files::{ReadFailure, read_with_timeout};

/// This node's position in the cluster, and its peer settings.
#[derive(Clone, Debug)]
pub(crate) struct ClusterSettings {
    /// The configured members. After initialization, the Raft log defines the membership.
    pub(crate) slots: Slots,
    /// This node's index in `slots`.
    pub(crate) slot: u8,
    /// The listen address for peer connections.
    pub(crate) listen: SocketAddr,
    /// The peer secret and certificates.
    pub(crate) peer: PeerFiles,
    /// Timeouts derived from the peer round-trip time.
    pub(crate) timing: Timing,
    /// The directory in which an in-memory node records the clusters that it has joined.
    pub(crate) state_dir: Option<PathBuf>,
    /// Bytes of the Raft log to retain after a snapshot.
    pub(crate) log_memory: usize,
}

/// The sources of the peer secret and certificates.
#[derive(Clone, Debug)]
pub(crate) struct PeerFiles {
    /// The secret.
    pub(crate) secret: PeerSecret,
    /// The certificates; `None`: plain TCP.
    pub(crate) tls: Option<PeerTlsFiles>,
}

/// The source of the peer secret.
#[derive(Clone, Debug)]
pub(crate) enum PeerSecret {
    /// A file.
    File(PathBuf),
    /// The environment.
    Environment(Secret),
}

/// A failure to load the peer credentials.
#[derive(Debug, thiserror::Error)]
pub enum PeerConfigError {
    /// The secret file is unreadable or invalid.
    #[error("--peer-secret-file {}: {problem}", ticketing_inputs::quote_path(path))]
    Secret {
        /// The file's path.
        path: PathBuf,
        /// The cause.
        problem: String,
    },
    /// A certificate or key is invalid.
    #[error(transparent)]
    Tls(#[from] PeerTlsError),
    /// Reading the files did not complete.
    #[error("peer secret or certificates: {0}")]
    Unread(#[from] ReadFailure),
}

impl ClusterSettings {
    /// Returns `None` for a standalone server. Defaults `settings.listen` to this member's client address.
    pub(super) fn new(settings: &mut Settings, secret: Option<Vec<u8>>) -> Result<Option<Self>, ConfigError> {
        let Some(slots) = &settings.cluster else {
            // A node whose `--cluster` was dropped by accident must not start as a standalone server.
            return match cluster_only_setting(settings, secret.is_some()) {
                Some(setting) => Err(ConfigError::Needs(setting, "--cluster")),
                None => Ok(None),
            };
        };
        let slots = slots.parse::<Slots>()?;
        let name = settings.slot.as_deref().ok_or(ConfigError::Needs("--cluster", "--slot"))?;
        let slot = slots.index_of(name).ok_or_else(|| ConfigError::Slot(name.to_owned()))?;
        let member = slots.get(slot).ok_or_else(|| ConfigError::Slot(name.to_owned()))?;
        if settings.advertise.is_some() {
            let instead = "the node advertises its client address from --cluster";
            return Err(ConfigError::NotInCluster("--advertise", instead));
        }
        if matches!(settings.restart_grace, Some(1..)) {
            let instead = "the other nodes retain the lock state; pass it to `ticketing-server init`";
            return Err(ConfigError::NotInCluster("--restart-grace", instead));
        }
        let listen = match settings.peer_listen {
            Some(listen) => listen,
            None => member.peer.parse().map_err(|_| ConfigError::PeerListen(member.peer.clone()))?,
        };
        if settings.listen.is_none() {
            let wrong = |_| ConfigError::ClientListen(member.client.clone());
            settings.listen = Some(member.client.parse().map_err(wrong)?);
        }
        let timing = settings.peer_round_trip.map(Timing::of_round_trip).transpose()?.unwrap_or_default();
        let peer = PeerFiles::select(settings, secret)?;
        Ok(Some(Self {
            listen,
            peer,
            slot,
            timing,
            state_dir: settings.state_dir.clone(),
            log_memory: settings.log_memory.unwrap_or(ticketing_cluster::LOG_MEMORY),
            slots,
        }))
    }

    /// The address at which clients reach this node.
    pub(super) fn client_address(&self) -> Option<String> {
        Some(self.slots.get(self.slot)?.client.clone())
    }
}

/// Validates `--from-standalone` and `--readdress`.
pub(super) fn start_mode(settings: &Settings) -> Result<StartMode, ConfigError> {
    let (flag, mode) = match (settings.from_standalone == Some(true), &settings.readdress) {
        (false, None) => return Ok(StartMode::Normal),
        (true, None) => ("--from-standalone", StartMode::FromStandalone),
        (false, Some(domain)) => ("--readdress", StartMode::Readdress(cluster_id(domain)?)),
        (true, Some(_)) => return Err(ConfigError::Both("--from-standalone", "--readdress")),
    };
    if settings.cluster.is_none() {
        Err(ConfigError::Needs(flag, "--cluster"))
    } else if settings.data_dir.is_none() {
        Err(ConfigError::Needs(flag, "--data-dir"))
    } else {
        Ok(mode)
    }
}

fn cluster_id(domain: &str) -> Result<ClusterId, ConfigError> {
    match u128::from_str_radix(domain, 16) {
        Ok(id @ 1..) if domain.len() == 32 && !domain.starts_with('+') => Ok(ClusterId(id.to_be_bytes())),
        _ => Err(ConfigError::Needs(
            "--readdress",
            "the cluster's fencing domain: 32 hexadecimal digits, as `ticketing-server status` shows it",
        )),
    }
}

/// The first configured setting that applies only to a cluster node.
fn cluster_only_setting(settings: &Settings, has_secret: bool) -> Option<&'static str> {
    let settings = [
        ("--slot", settings.slot.is_some()),
        ("--peer-listen", settings.peer_listen.is_some()),
        ("--peer-secret-file", settings.peer_secret_file.is_some()),
        (PEER_SECRET_VARIABLE, has_secret),
        ("--peer-tls-cert", settings.peer_tls_cert.is_some()),
        ("--peer-tls-key", settings.peer_tls_key.is_some()),
        ("--peer-tls-ca", settings.peer_tls_ca.is_some()),
        ("--peer-round-trip", settings.peer_round_trip.is_some()),
        ("--state-dir", settings.state_dir.is_some()),
    ];
    settings.into_iter().find_map(|(setting, is_set)| is_set.then_some(setting))
}

impl PeerFiles {
    /// Selects the sources from the settings and the environment.
    pub(crate) fn select(settings: &Settings, secret: Option<Vec<u8>>) -> Result<Self, ConfigError> {
        let secret = match (&settings.peer_secret_file, secret) {
            (Some(_), Some(_)) => {
                return Err(ConfigError::Both("--peer-secret-file", PEER_SECRET_VARIABLE));
            }
            (Some(path), None) => PeerSecret::File(path.clone()),
            (None, Some(secret)) => {
                PeerSecret::Environment(Secret::new(&secret).map_err(ConfigError::PeerSecret)?)
            }
            (None, None) => {
                return Err(ConfigError::Needs("--cluster", "--peer-secret-file (or TICKETING_PEER_SECRET)"));
            }
        };
        let tls = match (&settings.peer_tls_cert, &settings.peer_tls_key, &settings.peer_tls_ca) {
            (Some(cert), Some(key), ca) => {
                Some(PeerTlsFiles { cert: cert.clone(), key: key.clone(), ca: ca.clone() })
            }
            (Some(_), None, _) => return Err(ConfigError::Needs("--peer-tls-cert", "--peer-tls-key")),
            (None, Some(_), _) => return Err(ConfigError::Needs("--peer-tls-key", "--peer-tls-cert")),
            (None, None, Some(_)) => return Err(ConfigError::Needs("--peer-tls-ca", "--peer-tls-cert")),
            (None, None, None) => None,
        };
        Ok(Self { secret, tls })
    }

    /// Reads the files.
    ///
    /// # Errors
    /// [`PeerConfigError`] names the file.
    pub(crate) async fn load(&self) -> Result<ticketing_peer::Config, PeerConfigError> {
        let files = self.clone();
        read_with_timeout(move || files.read()).await?
    }

    fn read(&self) -> Result<ticketing_peer::Config, PeerConfigError> {
        let secret = self.read_secret(None, &mut read_file)?;
        let tls = self.tls.clone().map(PeerTls::load).transpose()?;
        Ok(ticketing_peer::Config { secret, tls, limits: Limits::default() })
    }

    /// Reads the secret, and checks that the node can switch to it while its peers still use `old`.
    pub(crate) fn read_secret(
        &self,
        old: Option<&Secret>,
        read: ReadFile<'_>,
    ) -> Result<Secret, PeerConfigError> {
        let path = match &self.secret {
            PeerSecret::Environment(secret) => return Ok(secret.clone()),
            PeerSecret::File(path) => path,
        };
        let wrong = |problem: String| PeerConfigError::Secret { path: path.clone(), problem };
        let bytes = read(path, SECRET_BYTES).map_err(|error| wrong(error.to_string()))?;
        let secret = Secret::new(&bytes).map_err(|problem| wrong(problem.to_string()))?;
        if old.is_some_and(|old| !old.fits(&secret)) {
            let problem = "the current secret is missing, so the peers would reject this node: keep the old \
                           secret on its own line until every node has the new one";
            return Err(wrong(problem.to_owned()));
        }
        Ok(secret)
    }

    /// Returns a warning if the node's own CA file rejects its certificate. This is not an error:
    /// the other nodes may trust a different CA, as they do during a CA rotation.
    #[must_use]
    pub(crate) fn foreign(&self, current: &ticketing_peer::Config) -> Option<String> {
        let PeerTlsFiles { cert, ca, .. } = self.tls.as_ref()?;
        let (ca, problem) = (ca.as_ref()?, current.tls.as_ref()?.verify_own().err()?);
        if let rustls::Error::InvalidCertificate(
            dates @ (CertificateError::ExpiredContext { .. } | CertificateError::NotValidYetContext { .. }),
        ) = &problem
        {
            return Some(format!(
                "--peer-tls-cert {}: {dates}: check this machine's clock. If it is correct, other nodes will reject \
                 this node: replace the certificate and send SIGHUP",
                cert.display()
            ));
        }
        let problem = ticketing_inputs::describe_tls_error(&problem);
        Some(format!(
            "--peer-tls-cert {}: not trusted by {} ({problem}), so nodes with that CA file will reject this node: use \
             a certificate from that CA, or add this certificate's CA to the file on every node; then send SIGHUP",
            cert.display(),
            ca.display()
        ))
    }
}
