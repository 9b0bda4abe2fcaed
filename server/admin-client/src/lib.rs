//! An HTTP client for the admin API, shared by the `ticketing` and `ticketing-server` commands.
//!
//! **This crate is internal to Ticketing and has no semver guarantee.** Any release may change its
//! API. Other programs should use the HTTP API that `docs/openapi.yaml` specifies.
//!
//! It sends one request per connection, to a server or to a proxy that terminates TLS.

mod client;
mod password;
mod pinned;
mod resolver;
mod secret;
mod text;
mod tls;

pub use client::{AdminClient, AdminError, DOMAIN_HEADER, OPERATOR_HEADER, Reply};
pub use password::{DerivedPassword, PASSWORD_CHALLENGE, derive_password};
pub use secret::AdminSecret;
pub use text::{escape, health_text};
