//! [`Grant`] and [`ExtendedGrant`], the predecessors of [`PortableGrant`], and the methods that return them.

use std::time::Duration;

use serde_json::Value;
use ticketing_protocol::handshake::Domain;

use crate::blocking;
use crate::bridge::{ErrorInfo, Handle};
use crate::lock::grant::{PortableGrant, parse, parse_list};
use crate::lock::locks::Locks;
use crate::lock::multi_lock::Tickets;
use crate::lock::ticket::Ticket;
use crate::operation::error::TicketError;
use crate::operation::input::Invalid;
use crate::types::share::Share;

/// Superseded by [`PortableGrant`]. It cannot carry a share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The lock key.
    pub key: String,
    /// The fencing token.
    pub token: u64,
    /// The owner ID of the acquire.
    pub owner: u64,
    /// The fencing domain, if the server reported one.
    pub domain: Option<Domain>,
    /// A lower bound on the remaining lease time when the ticket was detached.
    pub remaining: Duration,
}

impl Grant {
    /// Superseded by [`PortableGrant::to_json`].
    ///
    /// ```
    /// let json = r#"{"key":"seat:12","token":"9","owner":"7","domain":null,"remaining":29.5}"#;
    /// assert_eq!(ticketing::Grant::from_json(json)?.to_json(), json);
    /// # Ok::<(), ticketing::TicketError>(())
    /// ```
    #[must_use]
    pub fn to_json(&self) -> String {
        PortableGrant::from(self.clone()).to_json()
    }

    /// Superseded by [`PortableGrant::from_json`]. Discards a share, with a warning.
    ///
    /// # Errors
    /// `InvalidInput`, which names the invalid field.
    pub fn from_json(json: &str) -> Result<Self, TicketError> {
        Ok(Self::from_value(&parse(json)?)?)
    }

    /// Superseded by [`PortableGrant::list_from_json`]. Discards a share, with a warning.
    ///
    /// # Errors
    /// See [`from_json`](Self::from_json).
    pub fn list_from_json(json: &str) -> Result<Vec<Self>, TicketError> {
        Ok(parse_list(json, Self::from_value)?)
    }

    fn from_value(value: &Value) -> Result<Self, Invalid> {
        let grant = PortableGrant::common_fields(value)?.extended().grant;
        if value.get("generation").is_some_and(|generation| !generation.is_null()) {
            grant.warn_share_discarded();
        }
        Ok(grant)
    }

    fn warn_share_discarded(&self) {
        tracing::warn!(
            key = self.key,
            token = self.token,
            "share discarded: a Grant is fenced by its token, which rejects concurrent holders; use \
             into_grant and PortableGrant"
        );
    }
}

/// Superseded by [`PortableGrant`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ExtendedGrant {
    /// The fields that every grant has.
    pub grant: Grant,
    /// `None` for an exclusive lock.
    pub share: Option<Share>,
}

impl ExtendedGrant {
    /// See [`Ticket::generation`].
    #[must_use]
    pub fn generation(&self) -> u64 {
        PortableGrant::from(self.clone()).generation()
    }

    /// See [`Ticket::slot`].
    #[must_use]
    pub fn slot(&self) -> u16 {
        PortableGrant::from(self.clone()).slot()
    }

    /// See [`PortableGrant::to_json`].
    #[must_use]
    pub fn to_json(&self) -> String {
        PortableGrant::from(self.clone()).to_json()
    }

    /// See [`PortableGrant::from_json`].
    ///
    /// # Errors
    /// `InvalidInput`, which names the invalid field.
    pub fn from_json(json: &str) -> Result<Self, TicketError> {
        PortableGrant::from_json(json).map(PortableGrant::extended)
    }

    /// See [`PortableGrant::list_from_json`].
    ///
    /// # Errors
    /// See [`from_json`](Self::from_json).
    pub fn list_from_json(json: &str) -> Result<Vec<Self>, TicketError> {
        PortableGrant::list_from_json(json).map(all_extended)
    }
}

impl From<Grant> for ExtendedGrant {
    fn from(grant: Grant) -> Self {
        Self { grant, share: None }
    }
}

// Generic, because `adopt` was released with the bound `Into<ExtendedGrant>`, which a program's own types may meet.
impl<G: Into<ExtendedGrant>> From<G> for PortableGrant {
    fn from(grant: G) -> Self {
        let ExtendedGrant { grant: Grant { key, token, owner, domain, remaining }, share } = grant.into();
        Self { key, token, owner, domain, remaining, share }
    }
}

impl PortableGrant {
    /// Not a `From` implementation, with which the one above would overlap `From<T> for T`.
    fn extended(self) -> ExtendedGrant {
        let Self { key, token, owner, domain, remaining, share } = self;
        ExtendedGrant { grant: Grant { key, token, owner, domain, remaining }, share }
    }

    /// Converts to a [`Grant`], with a warning if that loses a share.
    fn discard_share(self) -> Grant {
        let ExtendedGrant { grant, share } = self.extended();
        if share.is_some() {
            grant.warn_share_discarded();
        }
        grant
    }
}

fn all_extended(grants: Vec<PortableGrant>) -> Vec<ExtendedGrant> {
    grants.into_iter().map(PortableGrant::extended).collect()
}

impl Ticket {
    /// Superseded by [`into_grant`](Self::into_grant). Discards a share, with a warning.
    #[must_use]
    pub fn detach(self) -> Grant {
        self.into_grant().discard_share()
    }

    /// Superseded by [`into_grant`](Self::into_grant).
    #[must_use]
    pub fn detach_extended(self) -> ExtendedGrant {
        self.into_grant().extended()
    }

    /// Superseded by [`grant`](Self::grant).
    #[must_use]
    pub fn to_grant(&self) -> ExtendedGrant {
        self.grant().extended()
    }
}

impl Tickets {
    /// Superseded by [`into_grants`](Self::into_grants). Discards a share, with a warning.
    #[must_use]
    pub fn detach(self) -> Vec<Grant> {
        self.into_grants().into_iter().map(PortableGrant::discard_share).collect()
    }

    /// Superseded by [`into_grants`](Self::into_grants).
    #[must_use]
    pub fn detach_extended(self) -> Vec<ExtendedGrant> {
        all_extended(self.into_grants())
    }
}

impl blocking::Ticket {
    /// Superseded by [`into_grant`](Self::into_grant). Discards a share, with a warning.
    #[must_use]
    pub fn detach(self) -> Grant {
        self.into_grant().discard_share()
    }

    /// Superseded by [`into_grant`](Self::into_grant).
    #[must_use]
    pub fn detach_extended(self) -> ExtendedGrant {
        self.into_grant().extended()
    }

    /// Superseded by [`grant`](Self::grant).
    #[must_use]
    pub fn to_grant(&self) -> ExtendedGrant {
        self.grant().extended()
    }
}

impl blocking::Tickets {
    /// Superseded by [`into_grants`](Self::into_grants). Discards a share, with a warning.
    #[must_use]
    pub fn detach(self) -> Vec<Grant> {
        self.into_grants().into_iter().map(PortableGrant::discard_share).collect()
    }

    /// Superseded by [`into_grants`](Self::into_grants).
    #[must_use]
    pub fn detach_extended(self) -> Vec<ExtendedGrant> {
        all_extended(self.into_grants())
    }
}

impl Locks {
    /// Superseded by [`into_grants`](Self::into_grants). Discards a share, with a warning.
    #[must_use]
    pub fn detach(self) -> Vec<Grant> {
        self.into_grants().into_iter().map(PortableGrant::discard_share).collect()
    }
}

impl blocking::Leadership {
    /// Superseded by [`grant`](Self::grant).
    #[must_use]
    pub fn to_grant(&self) -> ExtendedGrant {
        self.grant().extended()
    }
}

impl Handle {
    /// Superseded by [`to_grants`](Self::to_grants).
    #[must_use]
    pub fn grants(&self) -> Vec<ExtendedGrant> {
        all_extended(self.to_grants())
    }

    /// Superseded by [`take_grants`](Self::take_grants).
    ///
    /// # Errors
    /// As for that method.
    pub fn detach(&self) -> Result<Vec<ExtendedGrant>, ErrorInfo> {
        self.take_grants().map(all_extended)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_grant_type_writes_the_released_json() {
        let fields = r#""key":"a\"é","token":"9","owner":"8","domain":"abababababababababababababababab","remaining":29.5"#;
        let exclusive = format!("{{{fields}}}");
        let shared = format!(r#"{{{fields},"generation":"7","slot":2,"limit":4}}"#);
        for (json, fenced_by) in [(&exclusive, (9, 0)), (&shared, (7, 2))] {
            let (extended, grant) =
                (ExtendedGrant::from_json(json).unwrap(), Grant::from_json(json).unwrap());
            assert_eq!(&PortableGrant::from_json(json).unwrap().to_json(), json);
            assert_eq!(&extended.to_json(), json);
            assert_eq!(grant.to_json(), exclusive);
            assert_eq!((extended.generation(), extended.slot()), fenced_by);
            assert_eq!(Grant::list_from_json(&format!("[{json}]")).unwrap(), [grant]);
            assert_eq!(ExtendedGrant::list_from_json(json).unwrap(), [extended]);
        }
    }

    /// Only needs to compile. cargo-semver-checks does not compare bounds.
    fn _adopt_accepts_the_released_bound(
        client: &blocking::TicketBroker,
        grant: &(impl Clone + Into<ExtendedGrant>),
    ) {
        drop(client.adopt(grant, Duration::ZERO));
    }
}
