//! A bare [`Grant`] as the portable form of a lock. It cannot carry a share.
//!
//! The struct itself is not superseded, because it is a public field of [`PortableGrant`].

use serde_json::Value;

use crate::blocking;
use crate::lock::grant::{Grant, PortableGrant, parse, parse_list};
use crate::lock::locks::Locks;
use crate::lock::multi_lock::Tickets;
use crate::lock::ticket::Ticket;
use crate::operation::error::TicketError;
use crate::operation::input::Invalid;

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
        let grant = Self::common_fields(value)?;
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

impl PortableGrant {
    /// Converts to a [`Grant`], with a warning if that loses a share.
    fn discard_share(self) -> Grant {
        if self.share.is_some() {
            self.grant.warn_share_discarded();
        }
        self.grant
    }
}

impl Ticket {
    /// Superseded by [`into_grant`](Self::into_grant). Discards a share, with a warning.
    #[must_use]
    pub fn detach(self) -> Grant {
        self.into_grant().discard_share()
    }

    /// Former name of [`into_grant`](Self::into_grant).
    #[must_use]
    pub fn detach_extended(self) -> PortableGrant {
        self.into_grant()
    }
}

impl Tickets {
    /// Superseded by [`into_grants`](Self::into_grants). Discards a share, with a warning.
    #[must_use]
    pub fn detach(self) -> Vec<Grant> {
        self.into_grants().into_iter().map(PortableGrant::discard_share).collect()
    }

    /// Former name of [`into_grants`](Self::into_grants).
    #[must_use]
    pub fn detach_extended(self) -> Vec<PortableGrant> {
        self.into_grants()
    }
}

impl blocking::Ticket {
    /// Superseded by [`into_grant`](Self::into_grant). Discards a share, with a warning.
    #[must_use]
    pub fn detach(self) -> Grant {
        self.into_grant().discard_share()
    }

    /// Former name of [`into_grant`](Self::into_grant).
    #[must_use]
    pub fn detach_extended(self) -> PortableGrant {
        self.into_grant()
    }
}

impl blocking::Tickets {
    /// Superseded by [`into_grants`](Self::into_grants). Discards a share, with a warning.
    #[must_use]
    pub fn detach(self) -> Vec<Grant> {
        self.into_grants().into_iter().map(PortableGrant::discard_share).collect()
    }

    /// Former name of [`into_grants`](Self::into_grants).
    #[must_use]
    pub fn detach_extended(self) -> Vec<PortableGrant> {
        self.into_grants()
    }
}

impl Locks {
    /// Superseded by [`into_grants`](Self::into_grants). Discards a share, with a warning.
    #[must_use]
    pub fn detach(self) -> Vec<Grant> {
        self.into_grants().into_iter().map(PortableGrant::discard_share).collect()
    }
}
