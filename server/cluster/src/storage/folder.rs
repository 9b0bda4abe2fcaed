//! Folders that outlive a loss of power.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

/// The buffer size of [`rewrite`].
const REWRITE_BYTES: u64 = 256 << 10;

/// Makes a folder, and what it stands in, if they are not there; on disk when it returns.
pub(crate) fn make(folder: &Path) -> Result<(), io::Error> {
    if folder.is_dir() {
        return Ok(());
    }
    fs::create_dir_all(folder)?;
    // As far up as we may read; we could not have made anything above.
    let above = folder.canonicalize()?;
    let _ = above.ancestors().skip(1).try_for_each(sync);
    Ok(())
}

/// The names in a folder too must be on disk.
pub(crate) fn sync(folder: &Path) -> Result<(), io::Error> {
    open(folder)?.sync_all()
}

/// Overwrites a file with its own content and syncs it, so that whatever is read afterwards is on disk.
///
/// A sync alone does not ensure that. After a failed fsync, Linux keeps the unwritten pages in the page cache
/// and marks them clean: the next process reads them, and its fsync succeeds without writing them.
pub(super) fn rewrite(file: &mut File) -> Result<(), io::Error> {
    let (mut offset, mut buffer) = (0, Vec::new());
    while (&*file).take(REWRITE_BYTES).read_to_end(&mut buffer)? > 0 {
        Output::write(file, offset, &buffer)?;
        offset += buffer.len() as u64;
        buffer.clear();
    }
    file.sync_data()
}

#[cfg(unix)]
fn open(folder: &Path) -> Result<File, io::Error> {
    File::open(folder)
}

/// Windows syncs only what may be written to, and opens a folder only where that is meant.
#[cfg(windows)]
fn open(folder: &Path) -> Result<File, io::Error> {
    use std::os::windows::fs::OpenOptionsExt as _;

    const FILE_FLAG_BACKUP_SEMANTICS: u32 = 0x0200_0000;
    File::options().write(true).custom_flags(FILE_FLAG_BACKUP_SEMANTICS).open(folder)
}

/// A folder with files that are written from their beginning to their end.
pub(super) trait Folder: Send {
    /// Where a file is, for whoever reads an error.
    fn path(&self, name: &str) -> PathBuf;

    /// What is in it.
    fn names(&self) -> Result<Vec<String>, io::Error>;

    fn read(&self, name: &str) -> Result<Vec<u8>, io::Error>;

    /// A new file, in place of the one of this name. That it is there is on disk when this returns.
    fn create(&self, name: &str) -> Result<Box<dyn Output>, io::Error>;

    /// See [`rewrite`].
    fn rewrite(&self, name: &str) -> Result<(), io::Error>;

    fn remove(&self, name: &str) -> Result<(), io::Error>;
}

/// A file that is written to.
pub(super) trait Output: Send {
    fn write(&mut self, offset: u64, bytes: &[u8]) -> Result<(), io::Error>;

    /// Returns when what was written is on disk.
    fn sync(&mut self) -> Result<(), io::Error>;
}

impl Folder for PathBuf {
    fn path(&self, name: &str) -> PathBuf {
        self.join(name)
    }

    fn names(&self) -> Result<Vec<String>, io::Error> {
        // Our own names are plain text.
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

    fn rewrite(&self, name: &str) -> Result<(), io::Error> {
        rewrite(&mut File::options().read(true).write(true).open(self.join(name))?)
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
