//! The event log's file or named pipe. It follows rotation, and resumes at a line boundary after an error.

use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

use crate::history::space::check_growth;

/// The destination of the lines.
#[derive(Debug)]
pub(crate) struct Sink {
    path: PathBuf,
    /// The data directory, whose volume the file must not fill.
    data_dir: Option<PathBuf>,
    /// `None` after an error or a rotation, and while a pipe has no reader.
    file: Option<File>,
}

impl Sink {
    /// # Errors
    /// If the path cannot be opened. A pipe may get its reader later.
    pub(crate) fn open(path: &Path, data_dir: Option<PathBuf>) -> io::Result<Self> {
        let file = match open(path) {
            Err(error) if error.kind() == ErrorKind::BrokenPipe => None,
            file => Some(file?),
        };
        Ok(Self { path: path.to_owned(), data_dir, file })
    }

    /// Closes the file if it has been renamed or deleted. The next write opens the path again.
    pub(crate) fn follow_rotation(&mut self) {
        let current = fs::metadata(&self.path).ok().map(|it| identity(&it));
        self.file.take_if(|file| file.metadata().ok().map(|it| identity(&it)) != current);
    }

    /// Writes some of `lines` from offset `done`, and advances that. After an error, `done` is at the start
    /// of the first incomplete line. The number of held `locks` determines the space that the WAL needs, and a
    /// write into that space fails as it would on a full disk.
    pub(crate) fn write(&mut self, lines: &[u8], done: &mut usize, locks: u64) -> io::Result<()> {
        let (written, rest) = lines.split_at(*done);
        let mut file = self.file.take().map_or_else(|| open(&self.path), Ok)?;
        let check = |data_dir| check_growth(&file, rest.len() as u64, data_dir, locks);
        match self.data_dir.as_deref().map_or(Ok(()), check).and_then(|()| file.write(rest)) {
            Ok(bytes) => *done += bytes,
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                wait_writable(&file);
            }
            Err(error) => {
                let torn = written.iter().rev().take_while(|&&byte| byte != b'\n').count();
                *done -= torn;
                if torn > 0 {
                    // If this fails, `open` terminates the torn line.
                    let _ = file.metadata().and_then(|it| file.set_len(it.len().saturating_sub(torn as u64)));
                }
                return Err(error);
            }
        }
        self.file = Some(file);
        Ok(())
    }
}

fn open(path: &Path) -> io::Result<File> {
    let mut file = open_for_append(path)?;
    // A crash can leave a torn line, which must not corrupt the next one.
    if file.metadata()?.is_file() && last_byte(path).is_ok_and(|byte| byte != b'\n') {
        // A full disk must not prevent startup. The next write reports it.
        let _ = file.write_all(b"\n");
    }
    Ok(file)
}

fn last_byte(path: &Path) -> io::Result<u8> {
    let (mut file, mut byte) = (File::open(path)?, [0]);
    file.seek(SeekFrom::End(-1))?;
    file.read_exact(&mut byte).map(|()| byte[0])
}

#[cfg(unix)]
fn open_for_append(path: &Path) -> io::Result<File> {
    use std::os::unix::fs::FileTypeExt as _;

    use rustix::fs::{Mode, OFlags};
    // Without `NONBLOCK`, opening a pipe would wait for its reader.
    let flags = OFlags::WRONLY | OFlags::APPEND | OFlags::CREATE | OFlags::NONBLOCK | OFlags::CLOEXEC;
    match rustix::fs::open(path, flags, Mode::from_raw_mode(0o600)) {
        Err(rustix::io::Errno::NXIO) if fs::metadata(path)?.file_type().is_fifo() => {
            Err(io::Error::new(ErrorKind::BrokenPipe, "the pipe has no reader"))
        }
        Err(rustix::io::Errno::NXIO) => standard_stream(path),
        opened => Ok(opened?.into()),
    }
}

/// A socket cannot be opened, not even as `/dev/stdout`, and systemd connects the standard streams to one. Writes
/// to the duplicate block, because the server's log shares its flags.
#[cfg(unix)]
fn standard_stream(path: &Path) -> io::Result<File> {
    use std::os::fd::AsFd as _;

    let wanted = identity(&fs::metadata(path)?);
    let streams = [io::stdout().as_fd().try_clone_to_owned(), io::stderr().as_fd().try_clone_to_owned()];
    let mut streams = streams.into_iter().flatten().map(File::from);
    let stream = streams.find(|stream| stream.metadata().is_ok_and(|it| identity(&it) == wanted));
    stream.ok_or_else(|| rustix::io::Errno::NXIO.into())
}

#[cfg(unix)]
fn identity(file: &Metadata) -> (u64, u64) {
    use std::os::unix::fs::MetadataExt as _;
    (file.dev(), file.ino())
}

/// Times out after 100 ms, so that the caller can notice a shutdown.
#[cfg(unix)]
fn wait_writable(file: &File) {
    use rustix::event::{PollFd, PollFlags, Timespec, poll};
    let _ =
        poll(&mut [PollFd::new(file, PollFlags::OUT)], Some(&Timespec { tv_sec: 0, tv_nsec: 100_000_000 }));
}

#[cfg(not(unix))]
fn open_for_append(path: &Path) -> io::Result<File> {
    File::options().append(true).create(true).open(path)
}

/// File IDs are not available, and Windows can give a replaced file the creation time of the old one.
#[cfg(not(unix))]
fn identity(file: &Metadata) -> (Option<std::time::SystemTime>, u64) {
    (file.created().ok(), file.len())
}

/// Writes are blocking on these systems.
#[cfg(not(unix))]
const fn wait_writable(_: &File) {}
