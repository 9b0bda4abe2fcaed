//! The file `DATA_DIR/token-floor`: an upper bound of the tokens of the clusters that were replaced.
//!
//! A founder of a replacement cluster sets its old node aside, and discards the new one if `init` is
//! interrupted. This file outlives both, so that the next `init` still starts above the old tokens.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use crate::storage::directory::sync;
use crate::storage::error::DataDirError;
use crate::storage::record::{seal, unseal};

const FILE: &str = "token-floor";

/// The recorded floor. It has a single writer, the lifecycle task.
#[derive(Debug)]
pub(crate) struct TokenFloor {
    directory: PathBuf,
    floor: AtomicU64,
}

impl TokenFloor {
    pub(super) fn read(directory: &Path) -> Result<Self, DataDirError> {
        let path = directory.join(FILE);
        let floor = match fs::read(&path) {
            Ok(bytes) => unseal(FILE.as_bytes(), &bytes)
                .map_err(|problem| DataDirError::damaged(&path, "the token floor", problem))?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
            Err(error) => return Err(DataDirError::io(&path, "read")(error)),
        };
        Ok(Self { directory: directory.to_owned(), floor: AtomicU64::new(floor) })
    }

    /// Zero if none was recorded.
    pub(crate) fn get(&self) -> u64 {
        self.floor.load(Ordering::Relaxed)
    }

    /// Raises the floor to at least `floor`. It is durable when this returns.
    pub(crate) fn raise(&self, floor: u64) -> Result<(), DataDirError> {
        let (floor, path) = (floor.max(self.get()), self.directory.join(FILE));
        let write = || {
            let new = path.with_extension("new");
            let mut file = File::create(&new)?;
            file.write_all(&seal(FILE.as_bytes(), &floor).map_err(io::Error::other)?)?;
            file.sync_all()?;
            fs::rename(&new, &path)?;
            sync(&self.directory)
        };
        write().map_err(DataDirError::io(&path, "write"))?;
        self.floor.store(floor, Ordering::Relaxed);
        Ok(())
    }
}
