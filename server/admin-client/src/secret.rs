//! The admin secret.

use std::fmt;
use std::path::Path;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use ticketing_inputs::quote_path;

/// The admin secret. `Debug` hides it.
#[derive(Clone)]
pub struct AdminSecret {
    /// The value of the `authorization` header.
    pub(crate) credentials: String,
}

impl AdminSecret {
    /// Reads the first secret in a file, in the format of the server's `--admin-secret-file`.
    ///
    /// # Errors
    /// A message with the path and the cause, if the file is unreadable or invalid.
    pub fn read(path: &Path) -> Result<Self, String> {
        let wrong = |problem: String| format!("--admin-secret-file {}: {problem}", quote_path(path));
        let bytes = ticketing_inputs::read_secret_file(path).map_err(|error| wrong(error.to_string()))?;
        let secrets = ticketing_inputs::secrets(&bytes).map_err(|problem| wrong(problem.to_string()))?;
        let first = secrets.first().ok_or_else(|| wrong("no secret found".to_owned()))?;
        Ok(Self::new(first))
    }

    /// Wraps the given secret.
    #[must_use]
    pub fn new(secret: &[u8]) -> Self {
        // The server ignores the user name.
        let named = [b"operator:", secret].concat();
        Self { credentials: format!("Basic {}", BASE64_STANDARD.encode(named)) }
    }
}

impl fmt::Debug for AdminSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AdminSecret")
    }
}
