//! Samples the space on the data directory's file system. This runs in the background, because a hung
//! file system must not block the metrics that report it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::warn;

const INTERVAL: Duration = Duration::from_secs(5);

/// The space on a file system.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DiskSpace {
    /// Excludes the blocks that are reserved for root.
    pub(crate) available_bytes: u64,
    pub(crate) size_bytes: u64,
}

impl DiskSpace {
    /// Under 10% is available. A gibibyte is enough on any disk: it is twice the peak at the default limits.
    pub(crate) fn is_nearly_full(self) -> bool {
        self.available_bytes < (self.size_bytes / 10).min(1 << 30)
    }
}

/// Starts sampling, and logs when the file system becomes nearly full. The value is `None` without a
/// directory, or if the space is unknown.
pub(crate) fn watch(directory: Option<PathBuf>) -> watch::Receiver<Option<DiskSpace>> {
    let (sender, receiver) = watch::channel(None);
    if let Some(directory) = directory {
        tokio::spawn(async move {
            loop {
                let path = directory.clone();
                let space = spawn_blocking(move || sample(&path)).await.unwrap_or_default();
                let was_nearly_full = sender.send_replace(space).is_some_and(DiskSpace::is_nearly_full);
                if let Some(space) = space.filter(|space| space.is_nearly_full() && !was_nearly_full) {
                    warn!(
                        path = %directory.display(),
                        available_bytes = space.available_bytes,
                        "disk nearly full: the server exits when it cannot write; free space or enlarge the volume"
                    );
                }
                sleep(INTERVAL).await;
            }
        });
    }
    receiver
}

#[cfg(unix)]
fn sample(directory: &Path) -> Option<DiskSpace> {
    let stats = rustix::fs::statvfs(directory).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(stats.f_frsize);
    Some(DiskSpace { available_bytes: bytes(stats.f_bavail), size_bytes: bytes(stats.f_blocks) })
}

#[cfg(not(unix))]
const fn sample(_: &Path) -> Option<DiskSpace> {
    None
}
