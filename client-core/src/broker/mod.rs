//! The connections of a broker, kept in the background.
//!
//! # What a client does when the leader changes
//! 1. A server sends a [`LeaderNotice`](crate::session::LeaderNotice): this one leads, or: not I.
//!    The [`driver`] of that connection brings it to the [`Directory`].
//! 2. The directory counts the notices of all open sessions as votes ([`leader`]) and publishes a
//!    [`Route`]. Whoever asks for a lock from then on is sent to the new leader. If there is no
//!    session with it, callers wait for one until their deadline, and its address is dialled at
//!    once ([`supervise`]), also if nobody configured it ([`hints`]).
//! 3. The directory tells every session what that is for it
//!    ([`Leadership`](crate::session::Leadership)). One with a server that does not lead gives back
//!    the requests of which no byte was sent: their callers choose again, by the new route.
//! 4. An acquire that was sent is never sent again. It asks the new leader for its place
//!    (`acquire.rs`), which that one has from the log. Whoever had none there yet hears `Busy` from
//!    the old leader, and so does its caller. If the old leader says nothing for a while, its session
//!    ends (`session/keepalive.rs`). A release is sent again, to the new leader: its token makes that
//!    harmless.
//!
//! A leader that dies says nothing: its connection ends, and its vote with it. The rest is the same.
//! Tickets stay good: the new leader knows every lock and its lease.
//!
//! An acquire whose session has ended asks for its place in the same way. If the server that leads does not have
//! it, the acquire is `Indeterminate`, and `verify.rs` clears it up, if the caller asks.

mod cluster_matcher;
mod connection;
mod diagnosis;
mod directory;
mod driver;
mod hints;
mod leader;
mod rotation;
mod shared;
mod shutdown;
mod supervise;
#[cfg(test)]
mod tests;

pub use connection::ConnectionStatus;
pub(crate) use directory::{Directory, Phase, Route};
pub(crate) use shared::{BrokerRef, NoSession, Shared};
pub(crate) use shutdown::keep;
