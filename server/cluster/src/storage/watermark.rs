//! The number of commits that were acknowledged, in a file of its own.
//!
//! It is written after the commit is on disk, so it is never too high. It is synced only at startup and after
//! the first commit in each journal file. A power loss can therefore lower it, but not so far that the loss
//! of a whole journal file goes unnoticed.

use std::fs::OpenOptions;
use std::io::{self, Read as _};
use std::path::Path;

use crate::storage::folder::Output;
use crate::storage::record::{seal, unseal};

/// The name of the file.
pub(super) const FILE: &str = "acknowledged";

const NAME: &[u8] = b"acknowledged";

/// The file that says so.
pub(super) struct Watermark(pub(super) Box<dyn Output>);

impl Watermark {
    /// The file, and what it says; `None`: nothing that can be relied upon.
    pub(super) fn open(path: &Path) -> Result<(Self, Option<u64>), io::Error> {
        let mut file = OpenOptions::new().create(true).truncate(false).read(true).write(true).open(path)?;
        let mut bytes = [0; 12];
        let said = match file.read_exact(&mut bytes) {
            Ok(()) => unseal::<[u8; 8]>(NAME, &bytes).ok().map(u64::from_le_bytes),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => None,
            Err(error) => return Err(error),
        };
        Ok((Self(Box::new(file)), said))
    }

    /// Says that this many commits are on disk.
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
    fn it_says_what_it_was_told_or_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("acknowledged");
        let (mut mark, said) = Watermark::open(&path).unwrap();
        assert_eq!(said, None);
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
