//! Signs of life: when to send one, and when to give the other end up.

use std::time::Duration;

use ticketing_protocol::limits::{IDLE_KEEP_ALIVE, PENDING_KEEP_ALIVE};

use super::leadership::Leadership;
use crate::clock::{MILLISECOND, SECOND, nanos};
use crate::connection_error::ConnectionError;

/// A server that sends keep-alives and then says nothing for this long while
/// requests are pending has stopped, even if its kernel still acknowledges.
const SILENCE: u64 = 6 * SECOND;

/// As soon as another leader is known, whatever this one still owes has so long.
const DEPOSED: u64 = 2 * SECOND;

/// The same where all of it can go on there. Places do not wait for ever.
const DEPOSED_WITH_PLACES: u64 = 500 * MILLISECOND;

/// While another leader is named and this one may lead all the same, any sign of life
/// will do. A server that lives gives one every 2 s.
const DISPUTED: u64 = 2500 * MILLISECOND;

/// After so long without a byte the other end may be gone: a process that was frozen, or
/// a machine that slept, finds its connections open and dead.
const QUIET: u64 = 10 * SECOND;

/// How long the other end has to show that it is not.
const TRIAL: u64 = 2 * SECOND;

/// A server gives a silent client up only if it has had a sign of life from it. So the first one
/// goes out soon, for a client that dies young.
const FIRST_SIGN: u64 = 100 * MILLISECOND;

/// A write that makes no progress for this long never will.
const STUCK: u64 = 5 * SECOND;

#[derive(Debug)]
pub(super) struct Keepalive {
    last_read_at: u64,
    last_write_at: u64,
    /// Since when requests are pending.
    pending_since: Option<u64>,
    /// Whether a keep-alive was sent while requests were pending.
    keepalive_sent: bool,
    /// Since when the socket takes nothing though there is something to write.
    blocked_since: Option<u64>,
    /// Whether the server sends keep-alives: it has sent one, or keeps places, as only servers do that send them. Of
    /// another one, silence says nothing.
    keeps_alive: bool,
    /// Since when the other end is tried out.
    probe_started_at: Option<u64>,
    leadership: Leadership,
    /// Since when that is so.
    leadership_since: u64,
    /// How long it is waited for once another one leads.
    patience: u64,
}

impl Keepalive {
    pub(super) const fn new(now: u64, has_places: bool) -> Self {
        Self {
            last_read_at: now,
            last_write_at: now,
            pending_since: None,
            keepalive_sent: false,
            blocked_since: None,
            keeps_alive: has_places,
            probe_started_at: None,
            leadership: Leadership::Undisputed,
            leadership_since: now,
            patience: if has_places { DEPOSED_WITH_PLACES } else { DEPOSED },
        }
    }

    pub(super) const fn heard(&mut self, now: u64, keep_alive: bool) {
        self.last_read_at = now;
        self.probe_started_at = None;
        self.keeps_alive |= keep_alive;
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

    pub(super) fn learn(&mut self, now: u64, leadership: Leadership) {
        if self.leadership != leadership {
            (self.leadership, self.leadership_since) = (leadership, now);
        }
    }

    /// Whether another node leads.
    pub(super) fn is_elsewhere(&self) -> bool {
        self.leadership == Leadership::Elsewhere
    }

    /// Whether nothing was heard for so long that the other end may be gone.
    pub(super) const fn is_quiet(&self, now: u64) -> bool {
        now.saturating_sub(self.last_read_at) > QUIET
    }

    /// From now on a sign of life is waited for; tells whether it was not before.
    pub(super) const fn probe(&mut self, now: u64) -> bool {
        let begins = self.probe_started_at.is_none();
        if begins {
            self.probe_started_at = Some(now);
        }
        begins
    }

    /// Nothing was asked after all.
    pub(super) const fn abort_probe(&mut self) {
        self.probe_started_at = None;
    }

    /// Whether a keep-alive is to be sent now, and perhaps `behind` other frames: the first one does
    /// not wait for a moment without any.
    pub(super) fn sign(&mut self, now: u64, behind: bool) -> bool {
        let is_first = self.pending_since.is_some() && !self.keepalive_sent;
        let due = self.blocked_since.is_none() && self.due_at() <= now && (is_first || !behind);
        self.keepalive_sent |= due && is_first;
        due
    }

    /// # Errors
    /// The reason to give the session up.
    pub(super) fn check(&self, now: u64) -> Result<(), ConnectionError> {
        if self.blocked_since.is_some_and(|since| now.saturating_sub(since) >= STUCK) {
            return Err(ConnectionError::Stuck);
        }
        if self.probe_started_at.is_some_and(|since| now.saturating_sub(since) >= TRIAL) {
            return Err(ConnectionError::Gone);
        }
        if self.silent_at().is_some_and(|at| at <= now) {
            return Err(ConnectionError::Silent);
        }
        if self.outdated_at().is_some_and(|at| at <= now) {
            return Err(ConnectionError::Outdated);
        }
        Ok(())
    }

    /// When to look again.
    pub(super) fn next_deadline(&self) -> u64 {
        let blocked = self.blocked_since.map_or(u64::MAX, |since| since + STUCK);
        let due = if self.blocked_since.is_none() { self.due_at() } else { u64::MAX };
        let given_up = [self.silent_at(), self.outdated_at()].into_iter().flatten().min();
        let tried = self.probe_started_at.map_or(u64::MAX, |since| since + TRIAL);
        due.min(blocked).min(tried).min(given_up.unwrap_or(u64::MAX))
    }

    fn due_at(&self) -> u64 {
        const fn pause(pending: bool) -> Duration {
            if pending { PENDING_KEEP_ALIVE } else { IDLE_KEEP_ALIVE }
        }
        match self.pending_since {
            Some(since) if !self.keepalive_sent => since.saturating_add(FIRST_SIGN),
            pending => self.last_write_at.saturating_add(nanos(pause(pending.is_some()))),
        }
    }

    /// When the silence has lasted too long. It cannot begin before there was
    /// something to answer.
    fn silent_at(&self) -> Option<u64> {
        let since = self.pending_since.filter(|_| self.keeps_alive)?;
        Some(since.max(self.last_read_at).saturating_add(SILENCE))
    }

    /// When nobody waits for this server any longer, because another one leads.
    fn outdated_at(&self) -> Option<u64> {
        let since = self.pending_since?.max(self.leadership_since);
        match self.leadership {
            Leadership::Undisputed => None,
            Leadership::Disputed => Some(since.max(self.last_read_at).saturating_add(DISPUTED)),
            Leadership::Elsewhere => Some(since.saturating_add(self.patience)),
        }
    }
}
