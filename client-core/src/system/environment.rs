//! The client's injectable dependencies: clock, randomness, transport and task wrapper.
//!
//! Production code uses the system's. A simulation supplies its own and runs the client on a tokio runtime
//! with virtual time, which drives all delays and timeouts.

use std::io;
use std::pin::Pin;
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::system::clock;

/// A background task of the client.
pub type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A byte stream to a server.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> ByteStream for S {}

/// A connection attempt.
pub type Connecting = Pin<Box<dyn Future<Output = io::Result<Box<dyn ByteStream>>> + Send>>;

/// The client's injectable dependencies.
#[derive(Clone, Copy, Debug)]
pub struct Environment {
    /// Returns nanoseconds on a monotonic clock that advances during suspend.
    pub now: fn() -> u64,
    /// Returns a uniformly random number. It seeds the owner IDs, which must not collide between clients.
    pub random: fn() -> u64,
    /// Connects to `host:port`. `None` uses TCP, with TLS if configured.
    pub connect: Option<fn(&str) -> Connecting>,
    /// Wraps each task before it is spawned.
    pub task: fn(Task) -> Task,
}

impl Environment {
    /// The production environment.
    pub(crate) const SYSTEM: Self = Self { now: clock::now, random, connect: None, task: |task| task };
}

/// Prefers the TLS provider's source, which calls the kernel directly. With a statically linked glibc, `rand`
/// reads `/dev/urandom`, and panics if that is missing.
fn random() -> u64 {
    let mut bytes = [0; 8];
    let is_filled = crypto_provider().is_some_and(|provider| provider.secure_random.fill(&mut bytes).is_ok());
    if is_filled { u64::from_ne_bytes(bytes) } else { rand::random() }
}

/// The TLS provider: `ring`, or without that feature, the one that the application has installed.
#[allow(clippy::unnecessary_wraps, reason = "it depends on the feature")]
pub(crate) fn crypto_provider() -> Option<Arc<CryptoProvider>> {
    #[cfg(feature = "ring")]
    #[allow(deprecated)] // Since rustls 0.23.48. Cargo.toml explains the choice of `ring`.
    return Some(Arc::new(rustls::crypto::ring::default_provider()));
    #[cfg(not(feature = "ring"))]
    CryptoProvider::get_default().cloned()
}
