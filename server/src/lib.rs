//! The Ticketing lock server.
//!
//! Each connection is a `session` that owns its socket. All sessions feed one `driver`, which owns
//! the lock engine and runs a loop: in each iteration it decides all pending requests, commits them
//! as one batch, and responds with one write per connection.
//!
//! ```text
//! client: connections ──requests──▶ driver ─▶ engine
//!              ▲                       │
//!              └───────responses───────┘
//! ```
//!
//! ```text
//! server.rs       startup and shutdown
//! client/         client connections, from accept to close
//! admin/          the HTTP admin API: health, status and metrics
//! driver/         the task that owns the engine
//! mode.rs         in-memory, standalone durable, or cluster node
//! config/         the settings
//! credentials/    reloadable secrets and certificates
//! program/        the binary: logging, signals and subcommands
//! ```
//!
//! [`InProcess`] is an in-memory server on a thread of another program. It is the only mode that is available without the `full` feature.
//!
//! [`Server`] runs a server with a given [`Config`].
//!
//! ```no_run
//! use ticketing_server::config::Secrets;
//! use ticketing_server::{Config, Options, Server};
//!
//! # async fn serve() -> Result<(), Box<dyn std::error::Error>> {
//! let options = Options { listen: Some("127.0.0.1:0".parse()?), ..Options::default() };
//! let server = Server::start(Config::new(options, Secrets::default())?).await?;
//! println!("serving on {}", server.client_addr());
//! server.shutdown(std::future::pending()).await;
//! # Ok(())
//! # }
//! ```

#![cfg_attr(not(feature = "full"), allow(dead_code, reason = "used only by the other modes"))]

#[cfg(feature = "full")]
mod admin;
mod client;
mod clock;
pub mod config;
mod counters;
mod credentials;
mod driver;
mod engine;
#[cfg(feature = "full")]
mod expired_leases;
mod files;
mod handover;
mod in_process;
#[cfg(feature = "full")]
mod mode;
mod phase;
#[cfg(feature = "full")]
#[doc(hidden)]
pub mod program;
#[doc(hidden)]
pub mod sans_io;
#[cfg(feature = "full")]
mod server;
mod shared;
#[cfg(feature = "full")]
#[doc(hidden)]
pub mod simulation;
mod start_error;
mod status;
#[cfg(test)]
mod testing;

pub use config::{Config, ConfigError, Options};
pub use credentials::CredentialsError;
pub use files::ReadFailure;
pub use in_process::InProcess;
#[cfg(feature = "full")]
pub use server::{Server, StopReason};
pub use start_error::StartError;

// Previous names, kept for compatibility.
#[doc(hidden)]
pub use config::{BadSecret as BadToken, ClientSecrets as ClientTokens, PeerConfigError};
#[doc(hidden)]
pub use files::ReadFailure as Unread;
#[cfg(feature = "full")]
#[doc(hidden)]
pub use server::StopReason as Why;
#[cfg(feature = "full")]
#[doc(hidden)]
pub use ticketing_admin_client::OPERATOR_HEADER;
