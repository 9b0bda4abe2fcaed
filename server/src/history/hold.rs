//! A hold as it is stored in files and sent between nodes: with wall times, and with the names of its clients.

use serde::{Deserialize, Serialize};
use ticketing_engine::HoldEvent;

use crate::client::addresses::{Client, ClientAddresses};
use crate::clock::WallClock;

/// The `end` of a hold that the leader still has.
pub(crate) const HELD: &str = "held";

/// The `end` of a start record, which was written while the hold lasted.
pub(crate) const UNKNOWN: &str = "unknown";

/// A client, as far as it is known.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Identity {
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) client: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) name: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) credential: Option<String>,
}

impl Identity {
    fn of(client: Option<Client>) -> Self {
        client.map_or_else(Self::default, |client| Self {
            client: Some(client.address.to_string()),
            name: client.name.map(Into::into),
            credential: client.credential.as_deref().map(Into::into),
        })
    }
}

/// One hold of a key. The fields are those of the admin API.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Hold {
    pub(crate) token: u64,
    pub(crate) holder: Identity,
    pub(crate) granted_at_ms: u64,
    /// `None` if only a leader that inherited the hold has recorded it.
    pub(crate) wait_ms: Option<u64>,
    pub(crate) held_ms: u64,
    pub(crate) end: String,
    /// A previous leader made the grant.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) inherited: bool,
    /// The holder had finished, and left the lease to expire.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) deferred: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) released_by: Option<Identity>,
    /// The operator's reason for a forced release.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) reason: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) shared: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) value: Option<String>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Hold {
    /// An event that is not an end becomes a start record.
    pub(crate) fn of(event: HoldEvent<'_>, addresses: &ClientAddresses, wall: WallClock) -> Self {
        let HoldEvent { record, value, .. } = event;
        Self {
            token: record.token,
            holder: Identity::of(addresses.holder(record)),
            granted_at_ms: wall.unix_ms(record.at).saturating_sub(record.held_ms()),
            wait_ms: record.wait_ms(),
            held_ms: record.held_ms(),
            end: if record.change.is_end() { record.name() } else { UNKNOWN }.into(),
            inherited: record.wait_ms().is_none(),
            deferred: record.is_deferred() || record.is_finished() && !record.change.is_end(),
            released_by: record.released_by().map(|by| Identity::of(addresses.of(Some(by), 0))),
            reason: record.released_by().and_then(|by| addresses.reason(by)),
            shared: record.is_shared,
            value: (!value.is_empty()).then(|| String::from_utf8_lossy(value).into()),
        }
    }

    /// The time of the end; without one, the time at which the hold was last seen.
    pub(crate) const fn ended_at_ms(&self) -> u64 {
        self.granted_at_ms.saturating_add(self.held_ms)
    }

    /// Combines two records of one hold. A leader that inherits a hold lacks its exact start, and often its holder.
    pub(crate) fn merge(&mut self, mut other: Self) {
        let rank = |hold: &Self| (hold.end != UNKNOWN, hold.end != HELD, hold.ended_at_ms());
        if rank(&other) > rank(self) {
            std::mem::swap(self, &mut other);
        }
        if other.deferred && self.inherited && self.end == "expired" {
            (self.end, self.deferred) = ("released".into(), true);
        }
        if self.wait_ms.is_some() || other.wait_ms.is_none() {
            return;
        }
        self.held_ms = self.ended_at_ms().saturating_sub(other.granted_at_ms);
        (self.granted_at_ms, self.wait_ms) = (other.granted_at_ms, other.wait_ms);
        if self.holder.credential.is_none() && other.holder.client.is_some() {
            self.holder = other.holder;
        }
    }
}
