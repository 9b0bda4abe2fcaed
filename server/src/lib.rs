//! The Ticketing lock server.
//!
//! A connection is a `session` that owns the socket. All sessions feed one
//! `driver`, which owns the lock engine and works in turns: everything that
//! arrived meanwhile is decided together, committed together, and answered with
//! one write a connection.
//!
//! ```text
//! client: connections ──requests──▶ driver ─▶ engine
//!              ▲                       │
//!              └────────answers────────┘
//! ```
//!
//! ```text
//! server.rs       what there is, and how it starts and stops
//! client/         one connection, from its accept to its end
//! admin/          health, status and metrics, over HTTP
//! driver/         the task that owns the engine
//! mode.rs         in memory, with a log on disk, or as a node of a cluster
//! config/         the settings
//! credentials/    secrets and certificates, which can change meanwhile
//! ```
//!
//! The process around it is in `main.rs`, and its other commands are in `operate/`.
//!
//! [`InProcess`] is a server on a thread of another program, in memory. Without the feature `full` there is
//! nothing but that.
//!
//! [`Config`] says what to serve, [`Server`] serves it.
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

#![cfg_attr(not(feature = "full"), allow(dead_code, reason = "what the other ways to serve use"))]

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
#[doc(hidden)]
pub mod sans_io;
#[cfg(feature = "full")]
mod server;
mod shared;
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

// Aliases, for programs that use them.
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
