//! Reading of the secret, certificate and key files of a client.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

/// The size limit, well above any system CA bundle.
const MAX_BYTES: u64 = 16 << 20;

/// The size limit of a secret file, for servers and clients.
pub const SECRET_BYTES: u64 = 64 << 10;

/// The timeout for a pipe or a device, as for a server's config file.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Reads a file with a size limit and a timeout, since it may be a device or a pipe that never ends.
///
/// # Errors
/// An I/O error, or an error if the file is larger than 16 MiB, or is a pipe that does not end within five seconds.
pub fn read_credential(path: &Path) -> io::Result<Vec<u8>> {
    read_within(path, MAX_BYTES, TIMEOUT)
}

/// Like [`read_credential`], for a file of secrets.
///
/// # Errors
/// Those of `read_credential`, with the limit [`SECRET_BYTES`].
pub fn read_secret_file(path: &Path) -> io::Result<Vec<u8>> {
    read_within(path, SECRET_BYTES, TIMEOUT)
}

fn read_within(path: &Path, max_bytes: u64, timeout: Duration) -> io::Result<Vec<u8>> {
    if fs::metadata(path)?.is_file() {
        return read(path, max_bytes);
    }
    let ((sender, receiver), path) = (mpsc::channel(), path.to_owned());
    // Opening a pipe blocks until it has a writer. After a timeout, nothing receives the result.
    thread::Builder::new().spawn(move || drop(sender.send(read(&path, max_bytes))))?;
    receiver.recv_timeout(timeout).unwrap_or_else(|_| {
        let message = format!("timed out after {timeout:?} (is it a pipe without a writer?)");
        Err(io::Error::new(io::ErrorKind::TimedOut, message))
    })
}

fn read(path: &Path, max_bytes: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(max_bytes + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > max_bytes {
        return Err(io::Error::other(format!("file is larger than {} KiB", max_bytes >> 10)));
    }
    Ok(bytes)
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_pipe_is_read_only_if_its_writer_finishes() {
        let directory = tempfile::tempdir().unwrap();
        let [absent, silent, working] =
            ["absent", "silent", "working"].map(|name| directory.path().join(name));
        assert!(Command::new("mkfifo").args([&absent, &silent, &working]).status().unwrap().success());
        let _writer = File::options().read(true).write(true).open(&silent).unwrap();
        for pipe in [absent, silent] {
            let error = read_within(&pipe, MAX_BYTES, Duration::from_millis(50)).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        }
        thread::scope(|scope| {
            scope.spawn(|| fs::write(&working, "secret").unwrap());
            assert_eq!(read_within(&working, MAX_BYTES, Duration::MAX).unwrap(), b"secret");
        });
    }
}
