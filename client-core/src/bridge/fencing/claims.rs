//! The locks that a writer presents to a fence.

use std::cmp::Reverse;

use ticketing_protocol::handshake::Domain;
use ticketing_protocol::limits::MAX_KEY_BYTES;

use super::dialect::Dialect;
use super::error::InvalidInput;
use crate::{Grant, Ticket, Tickets};

/// The values that a fence checks, taken from a ticket or a grant, or passed on by their holder.
#[derive(Clone, Copy, Debug)]
pub struct Claim<'a> {
    /// The lock key.
    pub key: &'a str,
    /// The fencing token.
    pub token: u64,
    /// The fencing domain, if the server reported one.
    pub domain: Option<Domain>,
}

impl<'a> From<&'a Ticket> for Claim<'a> {
    fn from(ticket: &'a Ticket) -> Self {
        Self { key: ticket.key(), token: ticket.token(), domain: ticket.domain() }
    }
}

impl<'a> From<&'a Grant> for Claim<'a> {
    fn from(grant: &'a Grant) -> Self {
        Self { key: &grant.key, token: grant.token, domain: grant.domain }
    }
}

/// The locks that protect one write.
///
/// Converts from anything that converts to a [`Claim`], from [`Tickets`] and from a list of [`Grant`]s. For
/// any other combination, `collect` an iterator.
#[derive(Clone, Debug, Default)]
pub struct Claims(Vec<(String, u64, Option<Domain>)>);

/// A validated claim.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Lock {
    pub(super) key: String,
    pub(super) token: u64,
    pub(super) domain: Domain,
}

impl Claims {
    /// Parses the input of a binding. Each of `locks` is a key, a decimal token and a hexadecimal domain.
    /// Each of `grants` is the JSON text of a [`Grant`] or of an array of grants.
    ///
    /// # Errors
    /// A malformed token, domain or grant.
    pub fn parse(
        locks: impl IntoIterator<Item = (String, String, Option<String>)>,
        grants: impl IntoIterator<Item = String>,
    ) -> Result<Self, InvalidInput> {
        let mut claims = Vec::new();
        for (key, token, domain) in locks {
            let token = token.parse().map_err(|_| InvalidInput::Token(token))?;
            claims.push((key, token, domain.map(parse_domain).transpose()?));
        }
        for json in grants {
            let list = Grant::list_from_json(&json).map_err(|error| InvalidInput::Json(error.to_string()))?;
            claims.extend(list.into_iter().map(|grant| (grant.key, grant.token, grant.domain)));
        }
        Ok(Self(claims))
    }

    /// Validates the claims, and sorts them by key so that all writers lock the rows in the same order.
    pub(super) fn into_locks(self, dialect: Dialect) -> Result<Vec<Lock>, InvalidInput> {
        let validate = |(key, token, domain): (String, u64, Option<Domain>)| match domain {
            _ if !(1..=MAX_KEY_BYTES).contains(&key.len()) => Err(InvalidInput::Key(key)),
            _ if dialect == Dialect::Postgres && key.contains('\0') => Err(InvalidInput::NulInKey(key)),
            None => Err(InvalidInput::NoDomain(key)),
            Some(domain) => Ok(Lock { key, token, domain }),
        };
        let mut locks = self.0.into_iter().map(validate).collect::<Result<Vec<_>, _>>()?;
        // Of two tokens for one key, the greater goes first. In ascending order the stale one would pass.
        locks.sort_by(|a, b| (&a.key, Reverse(a.token)).cmp(&(&b.key, Reverse(b.token))));
        locks.dedup();
        if locks.is_empty() { Err(InvalidInput::NoLocks) } else { Ok(locks) }
    }
}

/// Accepts only the form in which a domain is reported and stored.
fn parse_domain(text: String) -> Result<Domain, InvalidInput> {
    Domain::parse(&text).filter(|domain| domain.to_string() == text).ok_or(InvalidInput::Domain(text))
}

impl<'a, T: Into<Claim<'a>>> FromIterator<T> for Claims {
    fn from_iter<I: IntoIterator<Item = T>>(claims: I) -> Self {
        let owned = |Claim { key, token, domain }| (key.to_owned(), token, domain);
        Self(claims.into_iter().map(Into::into).map(owned).collect())
    }
}

impl<'a, T: Into<Claim<'a>>> From<T> for Claims {
    fn from(claim: T) -> Self {
        Self::from_iter([claim])
    }
}

impl From<&Tickets> for Claims {
    fn from(tickets: &Tickets) -> Self {
        let domain = tickets.domain();
        tickets.tokens().map(|(key, token)| Claim { key, token, domain }).collect()
    }
}

impl From<&[Grant]> for Claims {
    fn from(grants: &[Grant]) -> Self {
        grants.iter().collect()
    }
}

impl From<&Vec<Grant>> for Claims {
    fn from(grants: &Vec<Grant>) -> Self {
        grants.iter().collect()
    }
}
