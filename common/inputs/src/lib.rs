//! Parsers for operator input, shared by the server, the client and the CLI: text files, secrets,
//! PEM certificates and keys, admin URLs, and environment variable names. They accept the encodings
//! and line endings that common editors produce.
//!
//! This crate is internal to Ticketing. Its API has no semver guarantee and may change in any release.
//!
//! The parsers take bytes, such as those from [`read_credential`]. The caller adds the file name to an error.
//!
//! ```
//! // Saved by a Windows editor: byte order mark, CRLF, and a comment.
//! let file = b"\xef\xbb\xbf# for the shop, since May\r\nk3Jt9xQ2mZ7wP4vL\r\n";
//! assert_eq!(ticketing_inputs::secrets(file).unwrap(), [b"k3Jt9xQ2mZ7wP4vL"]);
//! ```

#[cfg(feature = "arguments")]
mod admin_url;
mod aliases;
#[cfg(feature = "arguments")]
mod arguments;
mod credential_file;
mod doubt;
mod env_file;
mod invisible;
mod pem;
mod secret_path;
mod secrets;
mod text;
mod tls_errors;
mod trusted;
mod variables;

#[cfg(feature = "arguments")]
pub use admin_url::AdminUrl;
#[cfg(feature = "arguments")]
pub use arguments::{arguments, unquoted_variables};
pub use credential_file::{SECRET_BYTES, read_credential, read_secret_file};
pub use doubt::{Doubt, doubt};
pub use env_file::{path_defect, unquote};
pub use invisible::{Invisible, escape_invisible, invisible, is_invisible};
pub use pem::{BadPem, Item, certificates, private_key};
pub use secret_path::{is_path, names_secret_file, quote_path};
pub use secrets::{BadSecrets, MAX_SECRETS, MIN_SECRET_BYTES, secrets};
pub use text::{NotText, text};
pub use tls_errors::{describe_handshake_error, describe_tls_error, unsupported_certificate};
pub use variables::{
    CLIENT_VARIABLES, Reader, RemovedVariable, SERVER_VARIABLES, Unknown, canonical_name,
    check_removed_variables, misspelled_connection_variable, unknown_variables,
};
