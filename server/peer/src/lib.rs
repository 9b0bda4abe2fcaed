//! Authenticated, pipelined RPC between the nodes of a cluster.
//!
//! **This crate is internal to Ticketing and has no semver guarantee.** Use `ticketing-server` instead.
//!
//! A node serves its peers with [`serve`] and calls each of them through a [`Peer`]. A connection
//! carries calls in one direction only, so two nodes that call each other use two connections. Call
//! kinds and bodies are opaque to this crate.
//!
//! Both sides prove that they know the [`Secret`] and verify each other's identity before any call
//! is read. A call never reaches a node of another cluster, or a node that has replaced the
//! intended one.
//!
//! ```
//! use std::sync::Arc;
//! use std::time::Duration;
//! use ticketing_peer::{Call, ClusterId, Config, Handler, Limits, Link, PeerIdentity, Peer, Refusal, Secret, Service};
//! use tokio::time::Instant;
//!
//! const CLUSTER: ClusterId = ClusterId([7; 16]);
//! const ALICE: PeerIdentity = PeerIdentity { cluster: CLUSTER, node: 1 };
//! const BOB: PeerIdentity = PeerIdentity { cluster: CLUSTER, node: 2 };
//!
//! /// Node 2 repeats each request body twice.
//! struct Bob;
//!
//! impl Service for Bob {
//!     fn identity(&self) -> PeerIdentity {
//!         BOB
//!     }
//!     fn admit(&self, _: PeerIdentity, _: PeerIdentity) -> Result<(), Refusal> {
//!         Ok(())
//!     }
//!     fn connected(&self, _: Link) -> Box<dyn Handler> {
//!         Box::new(Bob)
//!     }
//! }
//!
//! impl Handler for Bob {
//!     fn call(&mut self, call: Call) {
//!         call.reply.send([&call.body[..], &call.body].concat());
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let secret = Secret::new(b"use random bytes in production")?;
//! let config = Config { secret, tls: None, limits: Limits::default() };
//! let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
//! let address = listener.local_addr()?.to_string();
//! tokio::spawn(ticketing_peer::serve(listener, Arc::new(Bob), config.clone(), std::future::pending()));
//!
//! let bob = Peer::new(address, ALICE, BOB, config);
//! let response = bob.call(1, "hey", Instant::now() + Duration::from_secs(30)).await?;
//! assert_eq!(response, "heyhey");
//! # Ok(())
//! # }
//! ```

mod call;
mod config;
mod dialler;
mod files;
mod frame;
mod handshake;
mod identity;
mod inbound;
mod log_limiter;
mod outbound;
mod outbox;
mod pair;
mod peer;
mod refusal;
mod resolver;
mod secret;
mod serve;
mod service;
mod socket;
mod tls;

pub use call::{CallError, CallResult};
pub use config::{Config, Limits};
pub use files::{FileError, ReadFile, SECRET_BYTES, read_certificates, read_file};
pub use identity::{ClusterId, Link, PeerIdentity};
pub use pair::{CertifiedPair, PairError};
pub use peer::{Peer, PendingCall};
pub use refusal::Refusal;
pub use resolver::{Endpoint, Resolver};
pub use secret::{Secret, Tagger};
pub use serve::serve;
pub use service::{Call, Handler, Reply, Service};
pub use tls::{PeerCertificates, PeerTls, PeerTlsError, PeerTlsFiles};
