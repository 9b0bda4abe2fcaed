//! Reads secrets, certificates and keys. A configured path can point to anything, so only regular
//! files of bounded size are accepted.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use ticketing_inputs::BadPem;
pub use ticketing_inputs::SECRET_BYTES;

/// The maximum size of a PEM file in bytes, enough for a system's whole CA bundle.
const PEM_BYTES: u64 = 1024 * 1024;

/// Returns the contents of a file of at most the given size, like [`read_file`].
pub type ReadFile<'a> = &'a mut dyn FnMut(&Path, u64) -> io::Result<Vec<u8>>;

/// The reason why a file is unusable.
#[derive(Debug, thiserror::Error)]
#[error("{}: {problem}", path.display())]
pub struct FileError {
    path: PathBuf,
    problem: Problem,
}

#[derive(Debug, thiserror::Error)]
enum Problem {
    #[error("cannot read the {what}: {error}")]
    Read { what: &'static str, error: io::Error },
    #[error("cannot read the {what}: {error}")]
    Pem { what: &'static str, error: BadPem },
}

/// Reads a regular file of at most `max_bytes` bytes.
///
/// # Errors
/// An I/O error, or an error if the file is not a regular file or is too large.
pub fn read_file(path: &Path, max_bytes: u64) -> io::Result<Vec<u8>> {
    // Check before opening, because opening a FIFO blocks until it has a writer.
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    let mut bytes = Vec::new();
    File::open(path)?.take(max_bytes + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > max_bytes {
        return Err(io::Error::other(format!("the file is larger than {} KiB", max_bytes / 1024)));
    }
    Ok(bytes)
}

/// Reads a chain of at least one certificate.
///
/// # Errors
/// [`FileError`] with the path and the cause. It calls the contents `what`.
pub fn read_certificates(
    path: &Path,
    what: &'static str,
    read: ReadFile<'_>,
) -> Result<Vec<CertificateDer<'static>>, FileError> {
    let bad = |error| FileError::new(path, Problem::Pem { what, error });
    ticketing_inputs::certificates(&read_pem(path, what, read)?).map_err(bad)
}

/// Reads a private key.
pub(crate) fn read_private_key(path: &Path, read: ReadFile<'_>) -> Result<PrivateKeyDer<'static>, FileError> {
    let what = "private key (PEM)";
    let bad = |error| FileError::new(path, Problem::Pem { what, error });
    // The value of the setting may be the key itself.
    let hide = |error| FileError { path: ticketing_inputs::quote_path(path).into(), ..error };
    ticketing_inputs::private_key(&read_pem(path, what, read).map_err(hide)?).map_err(bad)
}

fn read_pem(path: &Path, what: &'static str, read: ReadFile<'_>) -> Result<Vec<u8>, FileError> {
    read(path, PEM_BYTES).map_err(|error| FileError::new(path, Problem::Read { what, error }))
}

impl FileError {
    fn new(path: &Path, problem: Problem) -> Self {
        Self { path: path.to_owned(), problem }
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn devices_fifos_and_directories_are_rejected_without_blocking() {
        let directory = tempfile::tempdir().unwrap();
        let pipe = directory.path().join("pipe");
        assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
        for path in [Path::new("/dev/zero"), &pipe, directory.path()] {
            let error = read_file(path, SECRET_BYTES).unwrap_err().to_string();
            assert!(error.contains("not a regular file"), "{}: {error}", path.display());
            let error = read_private_key(path, &mut read_file).unwrap_err().to_string();
            assert!(
                error.contains("not a regular file") && error.contains(path.to_str().unwrap()),
                "{error}"
            );
        }
    }

    #[test]
    fn the_size_limit_is_enforced() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        fs::write(&path, [7; 100]).unwrap();
        assert_eq!(read_file(&path, 100).unwrap(), [7; 100]);
        assert!(read_file(&path, 99).is_err());
        let link = directory.path().join("link");
        std::os::unix::fs::symlink(&path, &link).unwrap();
        assert_eq!(read_file(&link, 100).unwrap(), [7; 100]);
    }

    #[test]
    fn errors_include_the_path() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file.pem");
        let pair = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        fs::write(&path, pair.cert.pem()).unwrap();
        assert_eq!(read_certificates(&path, "chain", &mut read_file).unwrap().len(), 1);
        let error = read_private_key(&path, &mut read_file).unwrap_err().to_string();
        assert!(error.starts_with(path.to_str().unwrap()) && error.contains("swapped"), "{error}");
    }
}
