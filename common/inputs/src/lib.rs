//! What people write for the product, read in the same way by servers, clients
//! and the command line: text, secrets, certificates and keys, as whatever editor
//! or system saved them, and the names of environment variables.
//!
//! Bytes come in and values go out; who reads a file names it in the error.
//!
//! ```
//! // Saved by an editor of Windows, with a comment.
//! let file = b"\xef\xbb\xbf# for the shop, since May\r\nk3Jt9xQ2mZ7wP4vL\r\n";
//! assert_eq!(ticketing_inputs::secrets(file).unwrap(), [b"k3Jt9xQ2mZ7wP4vL"]);
//! ```

#[cfg(feature = "arguments")]
mod arguments;
mod invisible;
mod older_names;
mod pem;
mod rewording;
mod secrets;
mod synonyms;
mod text;
mod trusted;
mod values;
mod variables;

#[cfg(feature = "arguments")]
pub use arguments::arguments;
pub use invisible::{Invisible, invisible, is_invisible};
pub use older_names::variable;
pub use pem::{BadPem, Item, certificates, private_key};
pub use secrets::{BadSecrets, MIN_SECRET_BYTES, secrets};
pub use synonyms::Reader;
pub use text::{NotText, text};
pub use variables::{CLIENT_VARIABLES, SERVER_VARIABLES, Unknown, unknown_variables};
