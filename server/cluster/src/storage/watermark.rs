//! The watermark: the number of acknowledged commits, stored in a separate file.
//!
//! It is written after the commit is durable, so it is never too high. It is synced only at startup
//! and after the first commit in each WAL file. A power loss can therefore lower it, but not so far
//! that the loss of a whole WAL file goes unnoticed.

use std::fs::OpenOptions;
use std::io::{self, Read as _};
use std::path::Path;

use crate::storage::directory::Output;
use crate::storage::record::{seal, unseal};

/// The name of the file.
pub(super) const FILE: &str = "acknowledged";

const NAME: &[u8] = b"acknowledged";

/// The open watermark file.
pub(super) struct Watermark(pub(super) Box<dyn Output>);

impl Watermark {
    /// Opens the file and reads its value, which is `None` if it is missing or corrupt.
    pub(super) fn open(path: &Path) -> Result<(Self, Option<u64>), io::Error> {
        let mut file = OpenOptions::new().create(true).truncate(false).read(true).write(true).open(path)?;
        let mut bytes = [0; 12];
        let value = match file.read_exact(&mut bytes) {
            Ok(()) => unseal::<[u8; 8]>(NAME, &bytes).ok().map(u64::from_le_bytes),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => None,
            Err(error) => return Err(error),
        };
        Ok((Self(Box::new(file)), value))
    }

    /// Records that this many commits are durable.
    pub(super) fn set(&mut self, commits: u64) -> Result<(), io::Error> {
        let bytes = seal(NAME, &commits.to_le_bytes()).map_err(io::Error::other)?;
        self.0.write(0, &bytes)
    }

    /// Returns when the number is on disk.
    pub(super) fn sync(&mut self) -> Result<(), io::Error> {
        self.0.sync()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_value_round_trips_and_a_truncated_file_has_none() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("acknowledged");
        let (mut mark, value) = Watermark::open(&path).unwrap();
        assert_eq!(value, None);
        for commits in [1, 300, u64::MAX] {
            mark.set(commits).unwrap();
            assert_eq!(Watermark::open(&path).unwrap().1, Some(commits));
        }
        let bytes = std::fs::read(&path).unwrap();
        for cut in 0..bytes.len() {
            std::fs::write(&path, &bytes[..cut]).unwrap();
            assert_eq!(Watermark::open(&path).unwrap().1, None, "cut at {cut}");
        }
    }
}
