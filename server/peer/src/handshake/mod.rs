//! The handshake: mutual challenge-response authentication with the shared secret, before any frame is read.
//!
//! ```text
//! dialler   hello      magic, version, own cluster and node ID, expected cluster and node ID, nonce
//! listener  challenge  magic, version, nonce
//! dialler   proof      HMAC over "dialler" and the transcript
//! listener  verdict    accept or reject code, own cluster and node ID,
//!                      HMAC over "listener", the transcript and those fields
//! ```
//!
//! Every message has a fixed size, and integers are little-endian. The transcript consists of the
//! hello, the challenge and a 32-byte TLS channel binding (RFC 9266; zeros without TLS). Versions,
//! IDs and nonces therefore cannot be altered, and replayed or reflected proofs are invalid.
//!
//! The dialler authenticates first. An unauthenticated party sees only a nonce: it learns neither
//! the listener's identity nor a proof against which to guess the secret. A dialler trusts a
//! consequential rejection, such as "node ID is retired", only from an authenticated listener.
//!
//! During secret rotation, a listener accepts both secrets and authenticates with the one that the
//! dialler used. A dialler whose proof is rejected reconnects with its next secret.
//!
//! Magic and version come first in every protocol version, and the listener always replies with its
//! own, so both sides detect a version mismatch.

pub(crate) mod accept;
pub(crate) mod dial;
pub(crate) mod incoming;
pub(crate) mod messages;
#[cfg(test)]
mod tests;
