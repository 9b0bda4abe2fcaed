//! Released types and names that the server itself no longer uses.
//!
//! Programs can construct or match these types exhaustively, so they are frozen. Each public entry point
//! converts them to or from the current types of [`config`](crate::config).

mod config;
mod invocation;
mod options;

/// Re-exported by the crate root.
pub(crate) mod in_root {
    #[cfg(feature = "full")]
    #[doc(hidden)]
    pub use {crate::server::StopReason as Why, ticketing_admin_client::OPERATOR_HEADER};

    pub use super::config::Config;
    pub use super::options::Options;
    #[doc(hidden)]
    pub use crate::config::{
        client_secrets::{BadSecret as BadToken, ClientSecrets as ClientTokens},
        membership::PeerConfigError,
    };
    #[doc(hidden)]
    pub use crate::files::ReadFailure as Unread;
}

/// Re-exported by `config`.
pub(crate) mod in_config {
    pub use super::config::{Config, Limits, Membership};
    pub use super::invocation::{
        AdminAddress, InitSettings, Invocation, Operation, Sources, invocation, invocation_with_sources,
    };
    pub use super::options::Options;
    #[doc(hidden)]
    pub use {
        super::invocation::InitSettings as Founding, crate::config::valid::SecretSource as TokenSource,
    };

    /// The previous name of `TICKETING_CLIENT_SECRET`, which still works.
    #[doc(hidden)]
    pub const CLIENT_TOKEN_VARIABLE: &str = "TICKETING_CLIENT_TOKEN";
}
