//! Samples the space on the data directory's file system. This runs in the background, because a hung
//! file system must not block the metrics that report it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

const INTERVAL: Duration = Duration::from_secs(5);

/// The space on a file system.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DiskSpace {
    /// Excludes the blocks that are reserved for root.
    pub(crate) available_bytes: u64,
    pub(crate) size_bytes: u64,
}

/// Starts sampling. The value is `None` without a directory, or if the space is unknown.
pub(crate) fn watch(directory: Option<PathBuf>) -> watch::Receiver<Option<DiskSpace>> {
    let (sender, receiver) = watch::channel(None);
    if let Some(directory) = directory {
        tokio::spawn(async move {
            while !sender.is_closed() {
                let directory = directory.clone();
                sender.send_replace(spawn_blocking(move || sample(&directory)).await.unwrap_or_default());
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
