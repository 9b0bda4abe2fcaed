//! Reading of secret files.

use std::io;
use std::path::Path;

use ticketing_inputs::read_secret_file;

/// Reads the first secret of a file.
pub(crate) fn read_secret(path: &Path) -> io::Result<Vec<u8>> {
    let secrets = ticketing_inputs::secrets(&read_secret_file(path)?).map_err(io::Error::other)?;
    Ok(secrets.into_iter().next().unwrap_or_default())
}
