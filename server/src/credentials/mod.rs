//! The secrets and certificates in force, which can change while the server runs.

mod certificate;
pub(crate) mod expiry;

use std::path::PathBuf;
use std::sync::{Arc, PoisonError, RwLock};

use rustls::ServerConfig;
use ticketing_peer::{PairError, PeerTls};
use tokio::sync::Mutex;
use tracing::warn;

use crate::config::{BadSecret, ClientSecrets, Config, PeerConfigError, PeerFiles, SecretSource, TlsFiles};
use crate::credentials::expiry::Expiry;
use crate::files::{ReadFailure, beside};

/// The secrets and certificates in force.
#[derive(Debug)]
pub(crate) struct Credentials {
    files: Files,
    current: RwLock<ForClients>,
    /// What a node of a cluster goes by. All connections between nodes share it.
    peer: Option<ticketing_peer::Config>,
    /// Held by whoever reads the files, also when nobody waits for it any more.
    reading: Arc<Mutex<()>>,
}

/// Where they come from.
#[derive(Clone, Debug)]
struct Files {
    client: SecretSource,
    admin: Option<PathBuf>,
    tls: Option<TlsFiles>,
    peer: Option<PeerFiles>,
}

/// Those that hold for a client that comes in now.
#[derive(Clone, Debug)]
pub(crate) struct Current {
    pub(crate) secrets: Arc<ClientSecrets>,
    /// What the admin address asks for, if it does.
    pub(crate) admin: Option<Arc<ClientSecrets>>,
    pub(crate) tls: Option<Arc<ServerConfig>>,
}

/// What holds for clients, and apart from what each of their connections keeps, when the certificate ends.
type ForClients = (Current, Option<Expiry>);

/// What came of reading all files: for clients, and for peers.
type ReadFiles = (ForClients, Option<ticketing_peer::Config>);

/// Why secrets or certificates cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// The file of client secrets.
    #[error("--client-secret-file {}: {problem}", path.display())]
    Token {
        /// Its name.
        path: PathBuf,
        /// What is wrong with it.
        problem: BadSecret,
    },
    /// The file of secrets for the admin address.
    #[error("--admin-secret-file {}: {problem}", path.display())]
    Admin {
        /// Its name.
        path: PathBuf,
        /// What is wrong with it.
        problem: BadSecret,
    },
    /// The secret of the operators is no secret.
    #[error(
        "the admin secret is a client secret as well: every client could release the locks of others. Give the operators a \
         secret of their own"
    )]
    EveryClientOperates,
    /// The secret of the peers is no secret.
    #[error(
        "the peer secret is a client secret as well: every client could take part as a node. Give the nodes a secret of their own"
    )]
    OneSecretForAll,
    /// The secret or the certificates of the peers.
    #[error(transparent)]
    Peer(#[from] PeerConfigError),
    /// The certificate.
    #[error("--tls-cert, --tls-key: {0}")]
    Tls(#[from] PairError),
    /// Nothing came of reading.
    #[error("{files}: {problem}")]
    Unread {
        /// Which files.
        files: String,
        /// What went wrong.
        problem: ReadFailure,
    },
}

impl Credentials {
    /// Reads them for the first time.
    pub(crate) async fn load(config: &Config) -> Result<Self, CredentialsError> {
        let files = Files::of(config);
        let reading = Arc::default();
        let (current, peer) = files.read(&reading).await?;
        Ok(Self { files, current: RwLock::new(current), peer, reading })
    }

    /// Reads them on this thread.
    pub(crate) fn load_here(config: &Config) -> Result<Self, CredentialsError> {
        let files = Files::of(config);
        let (current, peer) = files.read_here()?;
        Ok(Self { files, current: RwLock::new(current), peer, reading: Arc::default() })
    }

    pub(crate) fn current(&self) -> Current {
        self.current.read().unwrap_or_else(PoisonError::into_inner).0.clone()
    }

    pub(crate) const fn peer(&self) -> Option<&ticketing_peer::Config> {
        self.peer.as_ref()
    }

    /// When the certificates end that are in force.
    pub(crate) fn expiries(&self) -> Vec<Expiry> {
        let between_nodes = self.peer.as_ref().and_then(|peer| peer.tls.as_ref()).map(PeerTls::certificates);
        let between_nodes = between_nodes.unwrap_or_default();
        let own = Expiry::of("peer-tls-cert", &between_nodes.own);
        let ca = Expiry::of("peer-tls-ca", &between_nodes.ca);
        let for_clients = self.current.read().unwrap_or_else(PoisonError::into_inner).1;
        [for_clients, own, ca].into_iter().flatten().collect()
    }

    /// Logs what is wrong with the certificates in force, or soon will be.
    pub(crate) fn tell_certificates(&self) {
        expiry::tell(&self.expiries());
        if let (Some(files), Some(peer)) = (&self.files.peer, &self.peer)
            && let Some(problem) = files.foreign(peer)
        {
            warn!("{problem}");
        }
    }

    /// Reads them again. If one is bad, all stay as they are. Connections that are open stay open.
    pub(crate) async fn reload(&self) -> Result<(), CredentialsError> {
        let (current, peer) = self.files.read(&self.reading).await?;
        self.files.check_change(&self.current().secrets, &current.0.secrets)?;
        if let (Some(files), Some(peer), Some(newer)) = (&self.files.peer, &self.peer, &peer) {
            files.check_change(peer, newer)?;
            peer.renew(newer);
        }
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = current;
        Ok(())
    }
}

impl Files {
    fn of(config: &Config) -> Self {
        let peer = config.cluster.as_ref().map(|membership| membership.peer.clone());
        Self {
            client: config.client_token.clone(),
            admin: config.admin_secret_file.clone(),
            tls: config.tls.clone(),
            peer,
        }
    }

    /// One at a time: each attempt on a file system that hangs keeps a thread.
    async fn read(&self, reading: &Arc<Mutex<()>>) -> Result<ReadFiles, CredentialsError> {
        let wrong = |problem| CredentialsError::Unread { files: self.names(), problem };
        let turn = Arc::clone(reading).try_lock_owned().map_err(|_| wrong(ReadFailure::Hangs))?;
        let files = self.clone();
        let read = move || {
            let _turn = turn;
            files.read_here()
        };
        beside(read).await.map_err(wrong)?
    }

    fn read_here(&self) -> Result<ReadFiles, CredentialsError> {
        let peer = self.peer.as_ref().map(PeerFiles::read).transpose()?;
        let secrets = match &self.client {
            SecretSource::None => ClientSecrets::none(),
            SecretSource::Environment(secrets) => secrets.clone(),
            SecretSource::File(path) => ClientSecrets::read(path)
                .map_err(|problem| CredentialsError::Token { path: path.clone(), problem })?,
        };
        if peer.as_ref().is_some_and(|peer| secrets.include(&peer.secret)) {
            return Err(CredentialsError::OneSecretForAll);
        }
        let admin = self.admin.as_ref().map(|path| {
            ClientSecrets::read(path)
                .map_err(|problem| CredentialsError::Admin { path: path.clone(), problem })
        });
        let admin = admin.transpose()?.map(Arc::new);
        if admin.as_ref().is_some_and(|admin| admin.overlap(&secrets)) {
            return Err(CredentialsError::EveryClientOperates);
        }
        // It is no error: all may have the same copy, as those of version 0.1.0 do that serve.
        if let Some(invisible) = secrets.invisible() {
            warn!(
                "a client secret is hard to copy, and whoever sends it without this is refused: {invisible}"
            );
        }
        if let Some(invisible) = peer.as_ref().and_then(|peer| peer.secret.invisible()) {
            warn!("the peer secret is hard to copy, and nodes without this are shut out: {invisible}");
        }
        let tls = self.tls.as_ref().map(certificate::load).transpose()?;
        let (tls, expiry) = tls.unzip();
        Ok(((Current { secrets: Arc::new(secrets), admin, tls }, expiry.flatten()), peer))
    }

    /// Whether the secrets were changed as one means to.
    fn check_change(&self, old: &ClientSecrets, new: &ClientSecrets) -> Result<(), CredentialsError> {
        match &self.client {
            SecretSource::File(path) if new.join(old) => {
                Err(CredentialsError::Token { path: path.clone(), problem: BadSecret::Joined })
            }
            SecretSource::File(_) | SecretSource::None | SecretSource::Environment(_) => Ok(()),
        }
    }

    fn names(&self) -> String {
        let client = match &self.client {
            SecretSource::File(path) => Some(path),
            SecretSource::None | SecretSource::Environment(_) => None,
        };
        let tls = self.tls.iter().flat_map(|tls| [&tls.cert, &tls.key]);
        let peer = self.peer.iter().flat_map(PeerFiles::paths);
        let names = client
            .into_iter()
            .chain(&self.admin)
            .chain(tls)
            .chain(peer)
            .map(|path| path.display().to_string());
        names.collect::<Vec<_>>().join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::config;

    #[tokio::test]
    async fn while_one_attempt_hangs_there_is_no_other() {
        let credentials = Credentials::load_here(&config()).unwrap();
        let hanging = Arc::clone(&credentials.reading).try_lock_owned().unwrap();
        let refused = credentials.reload().await.unwrap_err();
        let hangs = CredentialsError::Unread { files: String::new(), problem: ReadFailure::Hangs };
        assert_eq!(refused.to_string(), hangs.to_string());
        drop(hanging);
        credentials.reload().await.unwrap();
    }
}
