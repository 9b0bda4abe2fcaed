//! The settings: read, checked once, and from then on trusted.
//!
//! [`Options`] is the settings as they are written, [`Config`] what they mean
//! together. Nothing behind a [`Config`] checks again.
//!
//! # The way of a setting
//! 1. `options.rs`: each setting is a field of [`Options`], with its flag, its environment variable
//!    and its text for the documentation. Its default is in [`Options::defaults`]. A flag goes
//!    before a variable, a variable before the file, and the file before the default
//!    ([`Options::or`]).
//! 2. `server.rs`: [`Config::new`] checks all of them together. It names every field, so a setting
//!    that is forgotten does not compile. Those of a cluster are read in `membership.rs`.
//! 3. `server/src/server.rs`: `Server::start` gives each value to the part that needs it; those of
//!    the log are used in `server/src/main.rs`.
//! 4. `common/inputs/src/variables.rs`: the variable is in `SERVER_VARIABLES`, so that clients do not take it
//!    for one that is misspelt. A test finds what is missing there.
//! 5. `tests.rs`: `every_setting_is_passed_on_from_the_file` has a line for each.
//!
//! A path also goes into the list in `paths.rs`, and a limit that costs memory into `sizing.rs`.
//!
//! `cargo xtask docs` writes `docs/settings.md` from the same fields. The two secrets that a
//! variable can hold are no fields, so that no flag shows them in a process list
//! (`environment.rs`).

mod client_secrets;
mod command;
mod command_line;
mod environment;
mod error;
mod invocation;
mod membership;
mod options;
mod page;
mod paths;
mod resources;
mod server;
mod sizing;

pub use client_secrets::{BadSecret, ClientSecrets};
pub use command::{AdminAddress, InitSettings, Operation};
pub use command_line::command;
pub use environment::{CLIENT_SECRET_VARIABLE, PEER_SECRET_VARIABLE, Secrets};
pub use error::ConfigError;
pub use invocation::{Invocation, Sources, invocation, invocation_with_sources};
pub use membership::{Membership, PeerConfigError, PeerFiles, PeerSecret};
pub use options::{LogFormat, LogLevel, Options};
pub use page::settings_page;
pub use resources::Resources;
#[cfg(feature = "full")]
pub(crate) use server::ADMIN_CONNECTIONS;
pub use server::{Config, Limits, SecretSource, TlsFiles};

// Older names, for programs that use them.
#[doc(hidden)]
pub use command::InitSettings as Founding;
#[doc(hidden)]
pub use environment::CLIENT_TOKEN_VARIABLE;
#[doc(hidden)]
pub use server::SecretSource as TokenSource;

#[cfg(test)]
mod tests;
