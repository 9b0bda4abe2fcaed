//! Server settings, which are validated once at startup.
//!
//! [`Options`] holds the settings as the user wrote them, and [`Config`] the validated result. Code that receives a [`Config`] does not validate it again.
//!
//! # Adding a setting
//! [`Options`], [`Config`] and [`Limits`] can be constructed exhaustively, so they cannot gain fields.
//!
//! 1. `extended.rs`: add a field to `ExtendedOptions`, with its flag, environment variable, help
//!    heading, help text, config file key and default. The precedence is flag, variable, file, default.
//! 2. `server.rs`: validate it in `Config::with_extended`, which destructures every field, so a forgotten
//!    setting does not compile. Cluster settings are read in `membership.rs`.
//! 3. `server/src/server.rs`: pass the value to its component in `Instance::start`. Logging
//!    settings are used in `server/src/main.rs`.
//! 4. `common/inputs/src/variables.rs`: add the variable to `SERVER_VARIABLES`, so that clients do
//!    not report it as misspelled. A test checks the list.
//! 5. `tests.rs`: add a line to `every_setting_is_passed_on_from_the_file`.
//!
//! A path also goes into the list in `paths.rs`, and a limit that costs memory into `sizing.rs`.
//!
//! `cargo xtask docs` generates `docs/settings.md` from the same fields. The two secrets that can
//! be set in the environment are not fields, because a flag would expose them in the process list
//! (`environment.rs`).

mod client_secrets;
mod command;
mod command_line;
mod environment;
mod error;
mod extended;
mod file;
mod invocation;
mod membership;
mod options;
mod page;
mod paths;
mod resources;
mod server;
mod sizing;

pub(crate) use client_secrets::SecretId;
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

// Previous names, kept for compatibility.
#[doc(hidden)]
pub use command::InitSettings as Founding;
#[doc(hidden)]
pub use environment::CLIENT_TOKEN_VARIABLE;
#[doc(hidden)]
pub use server::SecretSource as TokenSource;

#[cfg(test)]
mod tests;
