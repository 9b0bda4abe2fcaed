//! Addresses, credentials, TLS and options.

pub(crate) mod address;
pub(crate) mod client_name;
pub(crate) mod credential_file;
pub(crate) mod identity;
pub(crate) mod options;
pub(crate) mod tls;
pub(crate) mod variables;
