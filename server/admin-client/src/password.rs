//! The admin password of a server that has a client secret and no admin secret.

use std::env;
use std::fmt::{self, Write as _};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use sha2::{Digest as _, Sha256};
use ticketing_inputs::{quote_path, read_secret_file, secrets, unquote};

const SECRET_VARIABLE: &str = "TICKETING_CLIENT_SECRET";
const FILE_VARIABLE: &str = "TICKETING_CLIENT_SECRET_FILE";

/// The `www-authenticate` header with which a server requests this password.
pub const PASSWORD_CHALLENGE: &str = "Basic realm=\"ticketing admin-password\", charset=\"UTF-8\"";

/// Derives the password from a client secret.
///
/// The label precedes the secret. A handshake hashes the secret followed by the server's nonce, so with a trailing
/// label, a fake server could obtain the password by sending that label as its nonce.
#[must_use]
pub fn derive_password(client_secret: &[u8]) -> String {
    let hash = Sha256::new().chain_update("ticketing admin password:").chain_update(client_secret).finalize();
    hash.iter().fold(String::new(), |mut hex, byte| {
        // Writing to a string cannot fail.
        let _ = write!(hex, "{byte:02x}");
        hex
    })
}

/// The password of a command's client secret, which is read at most once, and only if it is needed. `status` must
/// work for a user who cannot read that file. `Debug` hides the password.
#[derive(Clone, Default)]
pub struct DerivedPassword {
    file: Option<PathBuf>,
    variable: Option<Vec<u8>>,
    result: Arc<OnceLock<Result<Option<String>, String>>>,
}

impl DerivedPassword {
    /// Uses the first of `flag`, `TICKETING_CLIENT_SECRET_FILE`, `TICKETING_CLIENT_SECRET` and `configured` that is set.
    #[must_use]
    pub fn new(flag: Option<PathBuf>, configured: Option<PathBuf>) -> Self {
        let variable = env::var_os(SECRET_VARIABLE).map(std::ffi::OsString::into_encoded_bytes);
        let named = env::var_os(FILE_VARIABLE).map(PathBuf::from).map(|path| match path.to_str() {
            Some(text) if !path.exists() => unquote(text).into(),
            Some(_) | None => path,
        });
        let file = flag.or(named).or(configured.filter(|_| variable.is_none()));
        Self { file, variable, result: Arc::default() }
    }

    /// Returns the password, or `None` if the command has no client secret.
    ///
    /// # Errors
    /// A message with the source and the cause, if the secret is unreadable or invalid.
    pub fn get(&self) -> Result<Option<String>, String> {
        self.result.get_or_init(|| self.read()).clone()
    }

    fn read(&self) -> Result<Option<String>, String> {
        let (source, bytes) = match (&self.file, &self.variable) {
            (Some(path), _) => (format!("client secret file {}", quote_path(path)), read_secret_file(path)),
            (None, Some(value)) => (SECRET_VARIABLE.to_owned(), Ok(value.clone())),
            (None, None) => return Ok(None),
        };
        let bytes = bytes.map_err(|error| format!("{source}: {error}"))?;
        let secrets = secrets(&bytes).map_err(|problem| format!("{source}: {problem}"))?;
        Ok(secrets.first().map(|secret| derive_password(secret)))
    }
}

impl fmt::Debug for DerivedPassword {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DerivedPassword")
    }
}

#[cfg(test)]
mod tests {
    /// Commands and servers of different releases must agree.
    #[test]
    fn the_derivation_is_stable() {
        assert_eq!(
            super::derive_password(b"k3Jt9xQ2mZ7wP4vL"),
            "a892b3df071bcdd22d7865d70407b74bc106dcb851763b16259c01d89e74be90"
        );
    }
}
