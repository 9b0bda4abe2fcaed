//! The client's injectable dependencies: clock, randomness, transport and task wrapper.
//!
//! Production code uses the system's. A simulation supplies its own and runs the client on a tokio runtime
//! with virtual time, which drives all delays and timeouts.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rand::TryRng as _;
use rand::rngs::SysRng;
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

/// A random number from the system. Prefers the TLS provider's source, which calls the kernel directly. With a
/// statically linked glibc, `rand` reads `/dev/urandom`, which a `chroot` may lack.
pub(crate) fn try_random() -> Option<u64> {
    let mut bytes = [0; 8];
    let is_filled = crypto_provider().is_some_and(|provider| provider.secure_random.fill(&mut bytes).is_ok());
    if is_filled { Some(u64::from_ne_bytes(bytes)) } else { SysRng.try_next_u64().ok() }
}

/// A daemon can connect and then enter a sandbox that has no randomness. A running client needs it only for the gaps
/// between owner IDs and for the jitter of reconnects, and 0 omits both.
fn random() -> u64 {
    static HAS_WARNED: AtomicBool = AtomicBool::new(false);
    try_random().unwrap_or_else(|| {
        if !HAS_WARNED.swap(true, Ordering::Relaxed) {
            tracing::warn!("system randomness is unavailable; continuing with consecutive owner IDs");
        }
        0
    })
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
