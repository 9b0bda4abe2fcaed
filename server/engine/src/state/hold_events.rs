//! The starts and ends of holds, for the lock history. They are diagnostic and never replicated.

use crate::state::grant::{Grant, HoldTiming};
use crate::types::{ConnId, MILLISECOND, Nanos};

/// A buffer for more events than this is freed instead of reused.
const MAX_RETAINED: usize = 16_384;

/// The events that an engine records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Recording {
    /// None.
    #[default]
    Off,
    /// The ends of holds. Each describes its whole hold.
    Ends,
    /// Grants and declarations too.
    All,
}

/// The kind of a [`HoldEvent`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HoldChange {
    /// The hold started.
    Granted,
    /// The holder declared a value, which makes it the leader of an election.
    Declared,
    /// A client released the lock.
    Released,
    /// An [operator](ConnId::for_operator) released the lock.
    Forced,
    /// The lease expired.
    Expired,
    /// The client disconnected before it received the grant.
    Undelivered,
    /// The owner reattached and received a new token.
    Replaced,
}

impl HoldChange {
    /// Returns whether this change ends the hold.
    #[must_use]
    pub const fn is_end(self) -> bool {
        !matches!(self, Self::Granted | Self::Declared)
    }

    /// Returns the lowercase name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Granted => "granted",
            Self::Declared => "declared",
            Self::Released => "released",
            Self::Forced => "forced",
            Self::Expired => "expired",
            Self::Undelivered => "undelivered",
            Self::Replaced => "replaced",
        }
    }
}

/// The fixed-size part of an event. Recording only copies fields; readers do the arithmetic.
#[derive(Clone, Copy, Debug)]
pub struct HoldRecord {
    /// The kind of event.
    pub change: HoldChange,
    /// The time of the decision, by the engine's clock.
    pub at: Nanos,
    /// Fencing token.
    pub token: u64,
    /// Owner of the acquire.
    pub owner: u64,
    /// Whether the grant is a share.
    pub is_shared: bool,
    connection: ConnId,
    by: ConnId,
    held_since: i32,
    timing: HoldTiming,
    key_len: u16,
    value_len: u16,
}

impl HoldRecord {
    pub(crate) fn new(
        at: Nanos,
        change: HoldChange,
        grant: &Grant,
        is_shared: bool,
        by: Option<ConnId>,
    ) -> Self {
        let Grant { token, owner, connection, held_since, timing, .. } = *grant;
        let by = by.unwrap_or(connection);
        Self {
            change,
            at,
            token,
            owner,
            is_shared,
            connection,
            by,
            held_since,
            timing,
            key_len: 0,
            value_len: 0,
        }
    }

    /// Returns whether the holder has reported the end of its work, by a deferred release or by a one-second renewal
    /// that it did not need.
    #[must_use]
    pub const fn is_finished(&self) -> bool {
        self.timing.is_finished()
    }

    /// Returns whether the lease of a finished holder has expired, as it does after a minimum hold.
    #[must_use]
    pub const fn is_deferred(&self) -> bool {
        matches!(self.change, HoldChange::Expired) && self.is_finished()
    }

    /// Returns the name of the change. A deferred end counts as a release.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        if self.is_deferred() { HoldChange::Released } else { self.change }.name()
    }

    /// Returns the holder's connection, or `None` if it has had none to this leader.
    #[must_use]
    pub fn connection(&self) -> Option<ConnId> {
        (self.connection != ConnId::FORMER).then_some(self.connection)
    }

    /// Returns the connection that released the lock, unless that is the holder's.
    #[must_use]
    pub fn released_by(&self) -> Option<ConnId> {
        (self.by != self.connection).then_some(self.by)
    }

    /// Returns the time in the queue, or `None` if the hold was inherited from a previous leader.
    #[must_use]
    pub const fn wait_ms(&self) -> Option<u64> {
        self.timing.wait_ms()
    }

    /// Returns the hold time at this event. That of an inherited hold is accurate to about two seconds.
    #[must_use]
    pub fn held_ms(&self) -> u64 {
        let start_ms = i64::from(self.held_since) * 1000 + i64::from(self.timing.start_subsec_ms());
        (self.at / MILLISECOND).saturating_add_signed(-start_ms)
    }
}

/// One change to a hold.
#[derive(Clone, Copy, Debug)]
pub struct HoldEvent<'a> {
    /// The holder and the times.
    pub record: &'a HoldRecord,
    /// The lock's name.
    pub key: &'a [u8],
    /// The declared value; empty if there is none.
    pub value: &'a [u8],
}

/// Events in decision order. They contain no offsets, so that appending is a plain copy.
#[derive(Clone, Debug, Default)]
pub struct HoldEvents {
    records: Vec<HoldRecord>,
    text: Vec<u8>,
    ends: usize,
}

impl HoldEvents {
    /// Appends one event.
    #[inline]
    pub fn push(&mut self, HoldEvent { record, key, value }: HoldEvent<'_>) {
        let (Ok(key_len), Ok(value_len)) = (key.len().try_into(), value.len().try_into()) else { return };
        self.records.push(HoldRecord { key_len, value_len, ..*record });
        self.text.extend_from_slice(key);
        if !value.is_empty() {
            self.text.extend_from_slice(value);
        }
        self.ends += usize::from(record.change.is_end());
    }

    /// Appends a copy of `other`.
    pub fn extend(&mut self, other: &Self) {
        self.records.extend_from_slice(&other.records);
        self.text.extend_from_slice(&other.text);
        self.ends += other.ends;
    }

    /// Moves the events of `other` to the end.
    pub(crate) fn append(&mut self, other: &mut Self) {
        if self.is_empty() {
            std::mem::swap(self, other);
        } else {
            self.extend(other);
            other.clear();
        }
    }

    /// Removes all events.
    pub fn clear(&mut self) {
        if self.records.capacity() > MAX_RETAINED {
            *self = Self::default();
        }
        self.records.clear();
        self.text.clear();
        self.ends = 0;
    }

    /// Returns the events, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = HoldEvent<'_>> {
        let mut text = self.text.as_slice();
        self.records.iter().map_while(move |record| {
            let key = text.split_off(..usize::from(record.key_len))?;
            Some(HoldEvent { record, key, value: text.split_off(..usize::from(record.value_len))? })
        })
    }

    /// Returns the events without their keys and values.
    #[must_use]
    pub fn records(&self) -> &[HoldRecord] {
        &self.records
    }

    /// Returns whether there are no events.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Returns the number of events that end a hold.
    #[must_use]
    pub const fn ends(&self) -> usize {
        self.ends
    }

    /// Returns the size of the events in bytes.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.records.len() * size_of::<HoldRecord>() + self.text.len()
    }
}
