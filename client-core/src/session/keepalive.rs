//! Keep-alives and failure detection for one session.

use std::time::Duration;

use ticketing_protocol::Extensions;
use ticketing_protocol::limits::{IDLE_KEEP_ALIVE, PENDING_KEEP_ALIVE};

use super::leadership::LeaderStatus;
use crate::system::clock::{MILLISECOND, SECOND, nanos};
use crate::types::connection_error::ConnectionError;

/// Read timeout while requests are pending. A server that normally sends keep-alives and is silent this
/// long has stalled, even if its kernel still acknowledges segments.
const READ_TIMEOUT: u64 = 6 * SECOND;

/// How long to wait for outstanding responses once another leader is known.
const DEPOSED_TIMEOUT: u64 = 2 * SECOND;

/// The same when waiters can reattach to the new leader. Shorter, because queue entries expire.
const DEPOSED_TIMEOUT_WITH_REATTACH: u64 = 500 * MILLISECOND;

/// Read timeout while leadership is disputed. A live server sends a keep-alive every 2 s.
const DISPUTED_TIMEOUT: u64 = 2500 * MILLISECOND;

/// Read inactivity after which the connection must be probed. After a process freeze or a system
/// suspend, connections look open but may be dead.
const PROBE_AFTER: u64 = 10 * SECOND;

/// How long the server has to respond to a probe.
const PROBE_TIMEOUT: u64 = 2 * SECOND;

/// The server times out a silent client only after it has received a keep-alive from it. The first one
/// is sent early to cover clients that crash soon after connecting.
const FIRST_KEEP_ALIVE_DELAY: u64 = 100 * MILLISECOND;

/// A write that makes no progress for this long closes the session.
const WRITE_TIMEOUT: u64 = 5 * SECOND;

/// A session is silent if a probe has no response after this long. That only starts a connection attempt, so the
/// round-trip time may be longer.
const SILENT_AFTER: u64 = 200 * MILLISECOND;

/// The same for the routine probe of a connection that was idle.
const IDLE_SILENT_AFTER: u64 = 500 * MILLISECOND;

/// How much evidence it takes to consider a session silent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Urgency {
    /// A session with pending requests must also miss a keep-alive, because replacing it loses their responses.
    Routine,
    /// A lock is at risk, so an unanswered probe suffices.
    Urgent,
}

/// The state of silence detection. Any input resets it to `Responsive`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Liveness {
    Responsive,
    Probed { silent_at: u64 },
    Silent,
}

#[derive(Debug)]
pub(super) struct Keepalive {
    /// `None` without extension 6. Only a server that has it is known to respond to probes promptly in any role.
    health: Option<Liveness>,
    last_read_at: u64,
    last_write_at: u64,
    /// Start of the current period with pending requests.
    pending_since: Option<u64>,
    /// Whether a keep-alive was sent while requests were pending.
    keepalive_sent: bool,
    /// When the socket stopped accepting queued bytes.
    blocked_since: Option<u64>,
    /// Whether the server sends keep-alives: it has sent one, or it has an extension that implies
    /// them. Otherwise silence does not indicate a failure.
    server_sends_keep_alives: bool,
    /// Whether nothing has been read since a response became overdue.
    has_missed_response: bool,
    /// When a keep-alive became overdue, if nothing has been read since.
    keep_alive_missed_at: Option<u64>,
    /// When the outstanding probe started.
    probe_started_at: Option<u64>,
    leadership: LeaderStatus,
    /// When `leadership` last changed.
    leadership_since: u64,
    /// How long to wait for responses once another server is the leader.
    deposed_timeout: u64,
}

impl Keepalive {
    pub(super) const fn new(now: u64, extensions: Extensions) -> Self {
        let supports_reattach = extensions.has(Extensions::PLACES);
        let supports_probes = extensions.has(Extensions::REVOCATIONS);
        Self {
            health: if supports_probes { Some(Liveness::Responsive) } else { None },
            last_read_at: now,
            last_write_at: now,
            pending_since: None,
            keepalive_sent: false,
            blocked_since: None,
            server_sends_keep_alives: supports_reattach || supports_probes,
            has_missed_response: false,
            keep_alive_missed_at: None,
            probe_started_at: None,
            leadership: LeaderStatus::Undisputed,
            leadership_since: now,
            deposed_timeout: if supports_reattach { DEPOSED_TIMEOUT_WITH_REATTACH } else { DEPOSED_TIMEOUT },
        }
    }

    pub(super) const fn on_read(&mut self, now: u64, keep_alive: bool) {
        self.last_read_at = now;
        if let Some(health) = &mut self.health {
            *health = Liveness::Responsive;
        }
        self.has_missed_response = false;
        self.keep_alive_missed_at = None;
        self.probe_started_at = None;
        self.server_sends_keep_alives |= keep_alive;
    }

    /// Records that the response to a request sent at `sent_at` is slow.
    pub(super) const fn missed_response(&mut self, sent_at: u64) {
        self.has_missed_response |= self.last_read_at <= sent_at;
    }

    /// Whether the server has missed a response or a keep-alive.
    pub(super) fn is_stalled(&self, now: u64) -> bool {
        self.has_missed_response || self.keep_alive_missed_at(now).is_some()
    }

    pub(super) fn keep_alive_missed_at(&self, now: u64) -> Option<u64> {
        self.keep_alive_missed_at.or_else(|| self.keep_alive_deadline().filter(|&at| at <= now))
    }

    /// When the server's next keep-alive is overdue.
    fn keep_alive_deadline(&self) -> Option<u64> {
        Some(self.read_deadline()? - (READ_TIMEOUT - DISPUTED_TIMEOUT))
    }

    /// Starts or shortens the time after which the session is silent. Returns whether to send a probe.
    pub(super) fn expect_response(&mut self, now: u64, urgency: Urgency) -> bool {
        let not_before = self.keep_alive_deadline().filter(|_| urgency == Urgency::Routine);
        let is_first = self.health == Some(Liveness::Responsive);
        self.expect_input_by(now.saturating_add(SILENT_AFTER).max(not_before.unwrap_or(0)));
        is_first
    }

    fn expect_input_by(&mut self, at: u64) {
        match &mut self.health {
            Some(health @ Liveness::Responsive) => *health = Liveness::Probed { silent_at: at },
            Some(Liveness::Probed { silent_at }) => *silent_at = at.min(*silent_at),
            Some(Liveness::Silent) | None => {}
        }
    }

    pub(super) fn is_silent(&self) -> bool {
        self.health == Some(Liveness::Silent)
    }

    pub(super) const fn wrote(&mut self, now: u64) {
        self.last_write_at = now;
        self.blocked_since = None;
    }

    pub(super) const fn blocked(&mut self, now: u64) {
        if self.blocked_since.is_none() {
            self.blocked_since = Some(now);
        }
    }

    pub(super) const fn unblocked(&mut self) {
        self.blocked_since = None;
    }

    pub(super) fn pending(&mut self, now: u64, any: bool) {
        self.pending_since = any.then(|| self.pending_since.unwrap_or(now));
    }

    pub(super) fn set_leadership(&mut self, now: u64, leadership: LeaderStatus) {
        if self.leadership != leadership {
            (self.leadership, self.leadership_since) = (leadership, now);
        }
    }

    /// Whether another node is the leader.
    pub(super) fn is_elsewhere(&self) -> bool {
        self.leadership == LeaderStatus::Elsewhere
    }

    /// Whether the connection has been silent long enough to need a probe.
    pub(super) const fn needs_probe(&self, now: u64) -> bool {
        now.saturating_sub(self.last_read_at) > PROBE_AFTER
    }

    /// Starts the probe timeout. Returns `false` if a probe is already outstanding.
    pub(super) fn probe(&mut self, now: u64) -> bool {
        let is_new = self.probe_started_at.is_none();
        if is_new {
            self.probe_started_at = Some(now);
            self.expect_input_by(now.saturating_add(IDLE_SILENT_AFTER));
        }
        is_new
    }

    /// Cancels the timeout of a probe that was never sent.
    pub(super) const fn abort_probe(&mut self) {
        self.probe_started_at = None;
    }

    /// Whether to send a keep-alive now. Queued frames make it unnecessary, except for the first one,
    /// which a busy connection would otherwise never send.
    pub(super) fn should_send(&mut self, now: u64, has_queued: bool) -> bool {
        let is_first = self.pending_since.is_some() && !self.keepalive_sent;
        let due = self.blocked_since.is_none() && self.due_at() <= now && (is_first || !has_queued);
        self.keepalive_sent |= due && is_first;
        due
    }

    /// # Errors
    /// A fatal error; the session must be closed.
    pub(super) fn check(&mut self, now: u64) -> Result<(), ConnectionError> {
        self.keep_alive_missed_at = self.keep_alive_missed_at(now);
        if matches!(self.health, Some(Liveness::Probed { silent_at }) if silent_at <= now) {
            self.health = Some(Liveness::Silent);
        }
        if self.blocked_since.is_some_and(|since| now.saturating_sub(since) >= WRITE_TIMEOUT) {
            return Err(ConnectionError::WriteTimeout);
        }
        if self.probe_started_at.is_some_and(|since| now.saturating_sub(since) >= PROBE_TIMEOUT) {
            return Err(ConnectionError::ProbeTimeout);
        }
        if self.read_deadline().is_some_and(|at| at <= now) {
            return Err(ConnectionError::ReadTimeout);
        }
        if self.deposed_deadline().is_some_and(|at| at <= now) {
            return Err(ConnectionError::LeaderChanged);
        }
        Ok(())
    }

    /// When the next keep-alive or timeout is due.
    pub(super) fn next_deadline(&self) -> u64 {
        let blocked = self.blocked_since.map_or(u64::MAX, |since| since + WRITE_TIMEOUT);
        let due = if self.blocked_since.is_none() { self.due_at() } else { u64::MAX };
        let health = match self.health {
            Some(Liveness::Probed { silent_at }) => Some(silent_at),
            Some(Liveness::Responsive | Liveness::Silent) | None => None,
        };
        let keep_alive =
            self.health.and(self.keep_alive_deadline()).filter(|_| self.keep_alive_missed_at.is_none());
        let timeout =
            [health, keep_alive, self.read_deadline(), self.deposed_deadline()].into_iter().flatten().min();
        let probe = self.probe_started_at.map_or(u64::MAX, |since| since + PROBE_TIMEOUT);
        due.min(blocked).min(probe).min(timeout.unwrap_or(u64::MAX))
    }

    fn due_at(&self) -> u64 {
        const fn interval(pending: bool) -> Duration {
            if pending { PENDING_KEEP_ALIVE } else { IDLE_KEEP_ALIVE }
        }
        match self.pending_since {
            Some(since) if !self.keepalive_sent => since.saturating_add(FIRST_KEEP_ALIVE_DELAY),
            pending => self.last_write_at.saturating_add(nanos(interval(pending.is_some()))),
        }
    }

    /// When the read timeout expires. It runs only while requests are pending.
    fn read_deadline(&self) -> Option<u64> {
        let since = self.pending_since.filter(|_| self.server_sends_keep_alives)?;
        Some(since.max(self.last_read_at).saturating_add(READ_TIMEOUT))
    }

    /// When to stop waiting for this server because another leader has been reported.
    fn deposed_deadline(&self) -> Option<u64> {
        let since = self.pending_since?.max(self.leadership_since);
        match self.leadership {
            LeaderStatus::Undisputed => None,
            LeaderStatus::Disputed => Some(since.max(self.last_read_at).saturating_add(DISPUTED_TIMEOUT)),
            LeaderStatus::Elsewhere => Some(since.saturating_add(self.deposed_timeout)),
        }
    }
}
