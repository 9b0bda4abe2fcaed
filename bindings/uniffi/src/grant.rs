//! A held lock as plain data, and its JSON form.

use ticketing::bridge::{ErrorInfo, seconds};
use ticketing::{Domain, PortableGrant};

use crate::error::TicketError;

/// A held lock as plain data. It is not released on drop: adopt it, or release it by key and token.
#[derive(Debug, uniffi::Record)]
pub struct Grant {
    /// The lock's key.
    pub key: String,
    /// The fencing token.
    pub token: u64,
    /// The owner ID of the acquire.
    pub owner: u64,
    /// The fencing domain (32 hexadecimal digits), if the server reported one.
    pub domain: Option<String>,
    /// A lower bound on the remaining lease time when the ticket was detached, in seconds.
    pub remaining: f64,
    /// The fencing data of a shared lock. An exclusive lock has none.
    // Last and with a default, so that constructor calls with five arguments compile.
    #[uniffi(default = None)]
    pub share: Option<Share>,
}

/// The fencing data of a lock that other holders can have at the same time.
#[derive(Clone, Copy, Debug, uniffi::Record)]
pub struct Share {
    /// See `Ticket.generation`.
    pub generation: u64,
    /// See `Ticket.slot`.
    pub slot: u16,
    /// The maximum number of holders that the acquire tolerated.
    pub limit: u16,
}

#[uniffi::export]
impl Grant {
    /// See `Ticket.generation`.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.share.map_or(self.token, |share| share.generation)
    }

    /// See `Ticket.slot`.
    #[must_use]
    pub fn slot(&self) -> u16 {
        self.share.map_or(0, |share| share.slot)
    }

    /// Returns the JSON form that all languages share. Fails with `InvalidInput` for an invalid field.
    pub fn to_json(&self) -> Result<String, TicketError> {
        Ok(self.to_core()?.to_json())
    }
}

/// Parses the JSON form of a grant. Fails with `InvalidInput`, which names the invalid field.
#[uniffi::export]
pub fn grant_from_json(json: String) -> Result<Grant, TicketError> {
    Ok(PortableGrant::from_json(&json).map_err(ErrorInfo::from)?.into())
}

/// Parses a JSON array of grants, or a single grant. Fails like `grant_from_json`.
#[uniffi::export]
pub fn grants_from_json(json: String) -> Result<Vec<Grant>, TicketError> {
    let grants = PortableGrant::list_from_json(&json).map_err(ErrorInfo::from)?;
    Ok(grants.into_iter().map(Grant::from).collect())
}

impl Grant {
    pub(crate) fn to_core(&self) -> Result<PortableGrant, ErrorInfo> {
        let invalid = || ErrorInfo::invalid("invalid grant: `domain` must be 32 hexadecimal digits");
        let domain = self.domain.as_deref().map(|it| Domain::parse(it).ok_or_else(invalid)).transpose()?;
        let remaining = seconds("remaining", self.remaining)?;
        let mut grant = PortableGrant::new(&self.key, self.token);
        (grant.owner, grant.domain, grant.remaining) = (self.owner, domain, remaining);
        grant.share = self.share.map(|it| ticketing::Share::new(it.generation, it.slot, it.limit));
        Ok(grant)
    }
}

impl From<PortableGrant> for Grant {
    fn from(PortableGrant { key, token, owner, domain, remaining, share, .. }: PortableGrant) -> Self {
        let domain = domain.map(|domain| domain.to_string());
        let share = share.map(|it| Share { generation: it.generation, slot: it.slot, limit: it.limit });
        Self { key, token, owner, domain, remaining: remaining.as_secs_f64(), share }
    }
}
