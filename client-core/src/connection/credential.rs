//! Credentials that follow their files, so that a rotation needs no restart of the client.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::system::background::offload;
use crate::system::fork::ForkSafeMutex;
use crate::types::connection_error::chain;

/// How long a connection attempt waits for a file. The result of a slower read applies to the next attempt.
const READ_TIMEOUT: Duration = Duration::from_millis(250);

/// The client secret, the TLS configuration or the client certificate.
pub(crate) struct Credential<T> {
    source: Option<Source<T>>,
    versions: ForkSafeMutex<Versions<T>>,
}

struct Source<T> {
    path: PathBuf,
    load: Arc<dyn Fn() -> Result<T, String> + Send + Sync>,
    /// One read at a time, so that a hung file system occupies only one thread.
    reader: Arc<Semaphore>,
}

#[derive(Clone)]
struct Versions<T> {
    latest: T,
    /// The value of the last successful handshake, or else the initial one. A truncated file can be
    /// well-formed, so only a server can confirm a value.
    accepted: T,
    /// The error of the last read, which is logged only once.
    error: Option<String>,
}

impl<T: Clone + PartialEq + Send + 'static> Credential<T> {
    /// A credential that never changes.
    pub(crate) fn fixed(value: T) -> Arc<Self> {
        Self::new(value, None)
    }

    /// Calls `load` now and, if `paths` are regular files, before every reconnect. Warnings name the first.
    pub(crate) fn load<E: std::error::Error + 'static>(
        paths: Vec<PathBuf>,
        load: impl Fn() -> Result<T, E> + Send + Sync + 'static,
    ) -> Result<Arc<Self>, E> {
        let value = load()?;
        let load = Arc::new(move || load().map_err(|error| chain(&error)));
        let are_rereadable = paths.iter().all(|path| is_rereadable(path));
        let path = paths.into_iter().next().filter(|_| are_rereadable);
        Ok(Self::new(value, path.map(|path| Source { path, load, reader: Arc::new(Semaphore::new(1)) })))
    }

    fn new(value: T, source: Option<Source<T>>) -> Arc<Self> {
        let versions = ForkSafeMutex::new(Versions { latest: value.clone(), accepted: value, error: None });
        Arc::new(Self { source, versions })
    }

    /// The credential of a forked child. It keeps these values if it has dropped the privileges to read the file.
    pub(super) fn inherit(&self) -> Arc<Self> {
        let source = self.source.as_ref().map(|Source { path, load, .. }| Source {
            path: path.clone(),
            load: Arc::clone(load),
            reader: Arc::new(Semaphore::new(1)),
        });
        let versions = ForkSafeMutex::new(self.versions.with(|versions| versions.clone()));
        let child = Self { source, versions };
        child.read();
        Arc::new(child)
    }

    /// Reads the file again, on another thread. If none can be started, the previous contents stay in use.
    pub(super) async fn reload(self: &Arc<Self>) {
        let Some(source) = &self.source else { return };
        let read = async {
            let (permit, this) = (Arc::clone(&source.reader).acquire_owned().await, Arc::clone(self));
            let read = move || {
                this.read();
                drop(permit);
            };
            offload(read).ok()?.await.ok()
        };
        if timeout(READ_TIMEOUT, read).await.is_err() {
            tracing::debug!(path = %source.path.display(), "credential file is slow to read");
        }
    }

    pub(super) fn read(&self) {
        let Some(source) = &self.source else { return };
        match (source.load)() {
            Ok(value) => self.versions.with(|versions| (versions.latest, versions.error) = (value, None)),
            Err(reason) => {
                let previous = self.versions.with(|versions| versions.error.replace(reason.clone()));
                if previous.as_ref() != Some(&reason) {
                    let path = source.path.display();
                    tracing::warn!(%path, reason, "cannot reload credential file; using its previous contents");
                }
            }
        }
    }

    /// Selects the values for one connection attempt.
    pub(super) fn candidate(&self) -> CandidateCredential<'_, T> {
        let Versions { latest, accepted, .. } = self.versions.with(|versions| versions.clone());
        let fallback = (accepted != latest).then_some(accepted);
        CandidateCredential { credential: self, value: latest, fallback, has_fallen_back: false }
    }
}

impl<T> fmt::Debug for Credential<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Credential").field(&self.source.as_ref().map(|source| &source.path)).finish()
    }
}

/// The value of a credential during one connection attempt.
pub(super) struct CandidateCredential<'a, T> {
    credential: &'a Credential<T>,
    pub(super) value: T,
    fallback: Option<T>,
    has_fallen_back: bool,
}

impl<T: Clone + PartialEq + Send + 'static> CandidateCredential<'_, T> {
    /// Switches to the last value that worked. Returns `false` if that has been tried.
    pub(super) fn fall_back(&mut self) -> bool {
        let Some(fallback) = self.fallback.take() else { return false };
        (self.value, self.has_fallen_back) = (fallback, true);
        true
    }

    /// Records a successful handshake.
    pub(super) fn accept(self) {
        if !self.has_fallen_back {
            self.credential.versions.with(|versions| versions.accepted = self.value);
        } else if let Some(Source { path, .. }) = &self.credential.source {
            let path = path.display();
            tracing::warn!(%path, "credential file does not match the server; using its previous contents");
        }
    }
}

/// A pipe can be read only once, and a descriptor's number may since refer to another file.
fn is_rereadable(path: &Path) -> bool {
    path.is_file()
        && !["/dev/stdin", "/dev/fd", "/proc/self/fd"].iter().any(|prefix| path.starts_with(prefix))
}
