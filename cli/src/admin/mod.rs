//! The subcommands that use the admin API.

mod connection;
mod domain;
pub(crate) mod forced_releases;
pub(crate) mod history;
pub(crate) mod locks;
pub(crate) mod password;
pub(crate) mod status;
pub(crate) mod top;
