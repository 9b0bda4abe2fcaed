//! Background management of a client's connections.
//!
//! # Leader failover
//! 1. A server sends a [`LeaderNotice`](crate::session::LeaderNotice) that names the leader or redirects
//!    the client. The connection's [`driver`] passes it to the [`Directory`].
//! 2. The directory counts the notices of all open sessions as votes ([`leader`]) and publishes a
//!    [`Route`], which sends new requests to the new leader. If there is no session with the leader,
//!    callers wait for one until their deadline, and its address is dialled immediately
//!    ([`supervise`]), even if it is not configured ([`hints`]) or is behind a load [`balancer`].
//! 3. The directory sends each session its [`LeaderStatus`](crate::session::LeaderStatus). A session
//!    with a non-leader returns its unsent requests, and their callers retry on the new route.
//! 4. A sent acquire is never resent. It reattaches (`acquire/`) to its queue entry, which the new
//!    leader has from the log. If the entry was not yet replicated, the old leader responds with `Busy`,
//!    which is returned to the caller. If the old leader stays silent, its session times out
//!    (`session/keepalive.rs`). A release is resent to the new leader, which its token makes safe.
//!
//! A leader that crashes sends no notice: its connection closes, which removes its vote. The remaining
//! steps are the same. Tickets stay valid, because the new leader knows every lock and its lease.
//!
//! An acquire whose session has closed reattaches in the same way. If the leader has no queue entry for
//! it, the acquire is `Indeterminate`, and the caller can resolve it with `verify.rs`.
//!
//! # Silent connections
//! A proxy or firewall can drop a connection's data without closing it. All sessions are probed when one stalls,
//! while a renewal or release is overdue, and while there is no leader ([`watchdog`]). A session that does not
//! respond is replaced, but only after its server has responded on a new connection ([`dial`]). Its socket
//! stays open while TCP may still deliver an acquire ([`linger`]).
//!
//! # Behaviour beyond protocol version 1
//! The client keeps one session per configured address, or two with a single address, and requests every extension
//! that is offered. It also goes beyond the base protocol in these ways:
//!
//! - Waiters and holders cap the reconnect delay at 0.4 s, and dial in parallel if a handshake is slow, because
//!   they must find a leader within a second.
//! - After a leader change, it abandons the old leader's requests after 2 s: acquires become `Indeterminate`, and
//!   releases are retried. With extension 2, it reattaches after 0.5 s.
//! - It repeats a release on another connection after 1 s, so a server can receive it twice.
//! - If it expects a domain, it treats a greeting with `self` and no `domain` like `not_active`.
//! - After 10 s without input, it probes before an acquire, with `P` for owner 0, or `R` with token 0 in version 1.
//! - It closes a session with pending requests after 6 s without input. In version 1, it does so only if the server
//!   has sent a heartbeat.

mod affinity;
mod backlog;
mod backoff;
mod balancer;
mod cluster_matcher;
mod connection;
mod diagnosis;
mod dial;
mod directory;
mod driver;
mod exit;
mod heartbeat;
mod hints;
mod leader;
mod linger;
mod loan;
mod loop_loan;
mod members;
mod owners;
mod rotation;
mod shared;
mod shutdown;
mod supervise;
#[cfg(test)]
mod tests;
mod timers;
mod watchdog;

pub(crate) use affinity::Lane;
pub use connection::ConnectionStatus;
pub(crate) use directory::{Directory, Phase, Route};
pub(crate) use exit::flush_at_exit;
pub(crate) use loop_loan::LoopLoan;
pub(crate) use rotation::MAX_BATCH;
pub(crate) use shared::{BrokerRef, NoSession, Recovery, Shared};
pub(crate) use shutdown::run_tasks;
pub(crate) use watchdog::Probing;
