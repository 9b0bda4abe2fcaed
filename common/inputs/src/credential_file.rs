//! Reading of the secret, certificate and key files of a client.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

/// The size limit, well above any system CA bundle.
const MAX_BYTES: u64 = 16 << 20;

/// Reads a file with a size limit, since it may be a device or a pipe that never ends.
///
/// # Errors
/// An I/O error, or an error if the file is larger than 16 MiB.
pub fn read_credential(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_BYTES {
        return Err(io::Error::other(format!("file is larger than {} MiB", MAX_BYTES >> 20)));
    }
    Ok(bytes)
}
