//! A held lock as plain data, and its JSON form.

use ticketing::Domain;
use ticketing::bridge::{ErrorInfo, seconds};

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
}

#[uniffi::export]
impl Grant {
    /// Returns the JSON form that all languages share. Fails with `InvalidInput` for an invalid field.
    pub fn to_json(&self) -> Result<String, TicketError> {
        Ok(self.to_core()?.to_json())
    }
}

/// Parses the JSON form of a grant. Fails with `InvalidInput`, which names the invalid field.
#[uniffi::export]
pub fn grant_from_json(json: String) -> Result<Grant, TicketError> {
    Ok(ticketing::Grant::from_json(&json).map_err(ErrorInfo::from)?.into())
}

/// Parses a JSON array of grants, or a single grant. Fails like `grant_from_json`.
#[uniffi::export]
pub fn grants_from_json(json: String) -> Result<Vec<Grant>, TicketError> {
    let grants = ticketing::Grant::list_from_json(&json).map_err(ErrorInfo::from)?;
    Ok(grants.into_iter().map(Grant::from).collect())
}

impl Grant {
    pub(crate) fn to_core(&self) -> Result<ticketing::Grant, ErrorInfo> {
        let invalid = || ErrorInfo::invalid("invalid grant: `domain` must be 32 hexadecimal digits");
        let domain = self.domain.as_deref().map(|it| Domain::parse(it).ok_or_else(invalid)).transpose()?;
        let remaining = seconds("remaining", self.remaining)?;
        Ok(ticketing::Grant {
            key: self.key.clone(),
            token: self.token,
            owner: self.owner,
            domain,
            remaining,
        })
    }
}

impl From<ticketing::Grant> for Grant {
    fn from(grant: ticketing::Grant) -> Self {
        let ticketing::Grant { key, token, owner, domain, remaining } = grant;
        let domain = domain.map(|domain| domain.to_string());
        Self { key, token, owner, domain, remaining: remaining.as_secs_f64() }
    }
}

impl From<ticketing::ExtendedGrant> for Grant {
    fn from(extended: ticketing::ExtendedGrant) -> Self {
        extended.grant.into()
    }
}
