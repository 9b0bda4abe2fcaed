//! Directory and file operations that are durable across a power loss.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

/// The buffer size of [`rewrite`].
const REWRITE_BYTES: u64 = 256 << 10;

/// The usual block size of a file system.
const BLOCK_BYTES: usize = 4 << 10;

/// A locked file, which is unlocked when this is dropped.
#[derive(Debug)]
pub(super) struct FileLock(pub(super) File);

impl Drop for FileLock {
    fn drop(&mut self) {
        // Closing the file is not enough: a child process that is being spawned holds a copy of the descriptor.
        let _ = self.0.unlock();
    }
}

/// Creates a directory and any missing parents. They are durable when this returns.
pub(crate) fn create_durable(directory: &Path) -> Result<(), io::Error> {
    create_with(directory, sync)
}

fn create_with(directory: &Path, sync: impl Fn(&Path) -> io::Result<()>) -> io::Result<()> {
    let directory = std::path::absolute(directory)?;
    let missing: Vec<_> = directory.ancestors().take_while(|it| !it.is_dir()).collect();
    fs::create_dir_all(&directory)?;
    let synced = missing.iter().filter_map(|it| it.parent()).try_for_each(|parent| match sync(parent) {
        // A process may create an entry in a directory that it cannot open.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        result => result,
    });
    if synced.is_err() {
        // Otherwise the next start would find the directories, and not sync them.
        missing.iter().for_each(|created| drop(fs::remove_dir(created)));
    }
    synced
}

/// Syncs a directory, which makes its entries durable.
pub(crate) fn sync(directory: &Path) -> Result<(), io::Error> {
    open(directory)?.sync_all()
}

/// Overwrites a file with its own content and syncs it, so that whatever is read afterwards is on disk.
///
/// A sync alone does not ensure that. After a failed fsync, Linux keeps the unwritten pages in the page cache
/// and marks them clean: the next process reads them, and its fsync succeeds without writing them.
///
/// Blocks of zeros are skipped: they may be holes, which a full disk could not fill. They hold no record.
pub(super) fn rewrite(file: &mut File) -> Result<(), io::Error> {
    let (mut offset, mut buffer) = (0, Vec::new());
    while (&*file).take(REWRITE_BYTES).read_to_end(&mut buffer)? > 0 {
        for block in buffer.chunks(BLOCK_BYTES) {
            if *block != [0; BLOCK_BYTES] {
                Output::write(file, offset, block)?;
            }
            offset += block.len() as u64;
        }
        file.seek(SeekFrom::Start(offset))?;
        buffer.clear();
    }
    file.sync_data()
}

#[cfg(unix)]
fn open(directory: &Path) -> Result<File, io::Error> {
    File::open(directory)
}

/// Windows needs write access to sync a handle, and a special flag to open a directory.
#[cfg(windows)]
fn open(directory: &Path) -> Result<File, io::Error> {
    use std::os::windows::fs::OpenOptionsExt as _;

    const FILE_FLAG_BACKUP_SEMANTICS: u32 = 0x0200_0000;
    File::options().write(true).custom_flags(FILE_FLAG_BACKUP_SEMANTICS).open(directory)
}

/// A directory of sequentially written files. Tests substitute a simulated disk.
pub(super) trait Directory: Send {
    /// The path of a file, for error messages.
    fn path(&self, name: &str) -> PathBuf;

    /// Lists the file names.
    fn names(&self) -> Result<Vec<String>, io::Error>;

    fn read(&self, name: &str) -> Result<Vec<u8>, io::Error>;

    /// Creates or truncates a file. Its directory entry is durable when this returns.
    fn create(&self, name: &str) -> Result<Box<dyn Output>, io::Error>;

    /// Opens a file, and [rewrites](rewrite) it.
    fn rewrite(&self, name: &str) -> Result<Box<dyn Output>, io::Error>;

    fn remove(&self, name: &str) -> Result<(), io::Error>;
}

/// A file that is open for writing.
pub(super) trait Output: Send {
    fn write(&mut self, offset: u64, bytes: &[u8]) -> Result<(), io::Error>;

    /// Returns when all writes are durable.
    fn sync(&mut self) -> Result<(), io::Error>;
}

impl Directory for PathBuf {
    fn path(&self, name: &str) -> PathBuf {
        self.join(name)
    }

    fn names(&self) -> Result<Vec<String>, io::Error> {
        // The names that matter here are ASCII.
        let name = |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into_owned());
        fs::read_dir(self)?.map(name).collect()
    }

    fn read(&self, name: &str) -> Result<Vec<u8>, io::Error> {
        fs::read(self.join(name))
    }

    fn create(&self, name: &str) -> Result<Box<dyn Output>, io::Error> {
        let file = File::create(self.join(name))?;
        sync(self)?;
        Ok(Box::new(file))
    }

    fn rewrite(&self, name: &str) -> Result<Box<dyn Output>, io::Error> {
        let mut file = File::options().read(true).write(true).open(self.join(name))?;
        rewrite(&mut file)?;
        Ok(Box::new(file))
    }

    fn remove(&self, name: &str) -> Result<(), io::Error> {
        fs::remove_file(self.join(name))
    }
}

impl Output for File {
    fn write(&mut self, offset: u64, bytes: &[u8]) -> Result<(), io::Error> {
        self.seek(SeekFrom::Start(offset))?;
        self.write_all(bytes)
    }

    fn sync(&mut self) -> Result<(), io::Error> {
        self.sync_data()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_sync_of_any_new_entry_fails_the_creation() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("a/b");
        let create = |failing: &Path, kind: io::ErrorKind| {
            create_with(&directory, |path| if path == failing { Err(kind.into()) } else { Ok(()) })
        };
        for parent in [root.path(), &root.path().join("a")] {
            assert!(create(parent, io::ErrorKind::Other).is_err());
            assert!(!root.path().join("a").exists());
        }
        create(root.path(), io::ErrorKind::PermissionDenied).unwrap();
        assert!(directory.is_dir());
    }
}
