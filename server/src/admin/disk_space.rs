//! Samples the space on the data directory's file system. This runs in the background, because a hung
//! file system must not block the metrics that report it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::{error, warn};

const INTERVAL: Duration = Duration::from_secs(5);

/// The WAL grows in steps of this size.
const MIN_AVAILABLE_BYTES: u64 = 256 << 10;

/// A lack of disk space, in order of severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Shortage {
    /// Under 10% is available. A gibibyte is enough on any disk: it is twice the peak at the default limits.
    NearlyFull,
    /// The server runs only on the space that its WAL has preallocated.
    Full,
}

impl Shortage {
    /// The warning in the status.
    pub(crate) const fn description(self) -> &'static str {
        match self {
            Self::NearlyFull => "The data directory's file system is nearly full",
            Self::Full => {
                "The data directory's file system is full, and the server will exit: free space or enlarge the volume"
            }
        }
    }

    fn log(self, directory: &Path, available_bytes: u64) {
        let path = directory.display();
        match self {
            Self::NearlyFull => warn!(
                %path,
                available_bytes,
                "disk nearly full: the server exits when it cannot write; free space or enlarge the volume"
            ),
            Self::Full => error!(
                %path,
                available_bytes,
                "disk full: the server exits when its WAL must grow; free space or enlarge the volume"
            ),
        }
    }
}

/// The space on a file system.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DiskSpace {
    /// Excludes the blocks that are reserved for root.
    pub(crate) available_bytes: u64,
    pub(crate) size_bytes: u64,
}

impl DiskSpace {
    pub(crate) fn shortage(self) -> Option<Shortage> {
        let shortage =
            if self.available_bytes < MIN_AVAILABLE_BYTES { Shortage::Full } else { Shortage::NearlyFull };
        (self.available_bytes < (self.size_bytes / 10).min(1 << 30)).then_some(shortage)
    }
}

/// Starts sampling, and logs when a shortage starts or worsens. The value is `None` without a
/// directory, or if the space is unknown.
pub(crate) fn watch(directory: Option<PathBuf>) -> watch::Receiver<Option<DiskSpace>> {
    let (sender, receiver) = watch::channel(None);
    if let Some(directory) = directory {
        tokio::spawn(async move {
            loop {
                let path = directory.clone();
                let space = spawn_blocking(move || sample(&path)).await.unwrap_or_default();
                let previous = sender.send_replace(space).and_then(DiskSpace::shortage);
                if let Some(space) = space
                    && let Some(shortage) = space.shortage().filter(|it| Some(*it) > previous)
                {
                    shortage.log(&directory, space.available_bytes);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_full_when_the_wal_cannot_grow() {
        for (available_bytes, size_bytes, expected) in [
            (7 << 20, 64 << 20, None),
            (1 << 30, 1 << 40, None),
            (6 << 20, 64 << 20, Some(Shortage::NearlyFull)),
            (256 << 10, 64 << 20, Some(Shortage::NearlyFull)),
            (255 << 10, 1 << 40, Some(Shortage::Full)),
            (0, 64 << 20, Some(Shortage::Full)),
            // Some FUSE file systems report no sizes.
            (0, 0, None),
        ] {
            assert_eq!(
                DiskSpace { available_bytes, size_bytes }.shortage(),
                expected,
                "{available_bytes} of {size_bytes}"
            );
        }
    }
}
