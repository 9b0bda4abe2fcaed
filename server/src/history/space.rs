//! The space on the data volume that is reserved for the WAL and its snapshots. A server that cannot write those
//! exits, so the history files and the event log use only the rest.

use std::fs::{self, File};
use std::io;
use std::path::Path;

pub(super) const MIB: u64 = 1 << 20;

/// The peak size of the log and its snapshots: without locks, and for each lock with the longest key.
const LOG_PEAK_BYTES: (u64, u64) = (96 * MIB, 512);

/// The reserve of a log that has reached its peak size.
const MIN_RESERVED_BYTES: u64 = 32 * MIB;

/// The free space that a log of `log_bytes` may still need for this number of locks. The log grows faster than
/// files are deleted, so its peak is reserved in advance.
pub(super) fn reserved_bytes(log_bytes: u64, locks: u64) -> u64 {
    let peak = LOG_PEAK_BYTES.0.saturating_add(locks.saturating_mul(LOG_PEAK_BYTES.1));
    peak.saturating_sub(log_bytes).max(MIN_RESERVED_BYTES)
}

/// The error of a write that would use the reserved space.
pub(super) fn reserved_error() -> io::Error {
    io::Error::new(io::ErrorKind::StorageFull, "the remaining disk space is reserved for the WAL")
}

/// Checks that `file` can grow by `bytes` while the server in `data_dir` holds this number of locks.
///
/// # Errors
/// [`reserved_error`] if the file is on the data volume, and would use the reserved space.
pub(super) fn check_growth(file: &File, bytes: u64, data_dir: &Path, locks: u64) -> io::Result<()> {
    let is_short = || free_bytes(data_dir).saturating_sub(bytes) < reserved_bytes(log_bytes(data_dir), locks);
    if is_on_volume_of(data_dir, file) && is_short() { Err(reserved_error()) } else { Ok(()) }
}

/// The current size of the log and its snapshots.
pub(super) fn log_bytes(data_dir: &Path) -> u64 {
    size_of_files(&data_dir.join("node"))
}

pub(super) fn size_of_files(directory: &Path) -> u64 {
    let files = fs::read_dir(directory).into_iter().flatten().filter_map(|entry| entry.ok()?.metadata().ok());
    files.fold(0, |total, file| total.saturating_add(file.len().div_ceil(4096).saturating_mul(4096)))
}

#[cfg(unix)]
pub(super) fn free_bytes(directory: &Path) -> u64 {
    rustix::fs::statvfs(directory).map_or(u64::MAX, |stats| stats.f_bavail.saturating_mul(stats.f_frsize))
}

#[cfg(not(unix))]
pub(super) const fn free_bytes(_: &Path) -> u64 {
    u64::MAX
}

/// Examines the open file, because its path may be a link such as `/dev/stdout`. A named pipe takes no space.
#[cfg(unix)]
fn is_on_volume_of(directory: &Path, file: &File) -> bool {
    use std::os::unix::fs::MetadataExt as _;

    let both = file.metadata().ok().zip(fs::metadata(directory).ok());
    both.is_some_and(|(file, directory)| file.is_file() && file.dev() == directory.dev())
}

/// Volume IDs are not available, and neither is the free space.
#[cfg(not(unix))]
const fn is_on_volume_of(_: &Path, _: &File) -> bool {
    false
}

#[cfg(all(test, unix))]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn only_a_regular_file_on_the_data_volume_is_limited() {
        let directory = tempfile::tempdir().unwrap();
        let [data_dir, file, link, pipe] =
            ["data", "file", "link", "pipe"].map(|it| directory.path().join(it));
        fs::create_dir(&data_dir).unwrap();
        fs::write(&file, "").unwrap();
        std::os::unix::fs::symlink(&file, &link).unwrap();
        assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
        for (path, is_limited) in
            [(&*file, true), (&link, true), (&pipe, false), (Path::new("/dev/null"), false)]
        {
            let file = File::options().read(true).write(true).open(path).unwrap();
            assert!(check_growth(&file, 1, &data_dir, 0).is_ok(), "{path:?}");
            // No disk has the space for either.
            for (bytes, locks) in [(1, u64::MAX), (u64::MAX, 0)] {
                assert_eq!(check_growth(&file, bytes, &data_dir, locks).is_err(), is_limited, "{path:?}");
            }
        }
    }
}
