//! The locks that `ticketing` holds while its command runs.

use std::collections::BTreeSet;
use std::env;
use std::process::Command;
use std::time::Duration;

use ticketing::{Kept, RenewalPlan, Ticket, TicketError, Tickets};

/// One lock or several.
#[derive(Debug)]
pub(crate) enum HeldLocks {
    One(Ticket),
    Several(Tickets),
}

impl From<Ticket> for HeldLocks {
    fn from(ticket: Ticket) -> Self {
        Self::One(ticket)
    }
}

impl HeldLocks {
    /// Sets the command's lock environment variables and removes any inherited from an enclosing
    /// invocation. `keys` are numbered as they were given, so that a script works with any list.
    pub(crate) fn export(&self, keys: &[String], command: &mut Command) {
        for (name, _) in env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_lock_variable)) {
            command.env_remove(name);
        }
        let domain = match self {
            Self::One(ticket) => {
                command.env("TICKETING_KEY", ticket.key()).env("TICKETING_TOKEN", ticket.token().to_string());
                command.env("TICKETING_GENERATION", ticket.generation().to_string());
                // TICKETING_SLOT would set the member name of a server that the command starts.
                command.env("TICKETING_SHARE_SLOT", ticket.slot().to_string());
                ticket.domain()
            }
            Self::Several(tickets) => tickets.domain(),
        };
        for (number, key) in (1..).zip(keys) {
            let token = match self {
                Self::One(ticket) => ticket.token(),
                Self::Several(tickets) => tickets.token(key).unwrap_or_default(),
            };
            command.env(format!("TICKETING_KEY_{number}"), key);
            command.env(format!("TICKETING_TOKEN_{number}"), token.to_string());
        }
        match domain {
            Some(domain) => command.env("TICKETING_DOMAIN", domain.to_string()),
            None => command.env_remove("TICKETING_DOMAIN"),
        };
    }

    /// Lower bound on the remaining lease; for multiple locks, the minimum.
    pub(crate) fn remaining(&self) -> Duration {
        match self {
            Self::One(ticket) => ticket.remaining(),
            Self::Several(tickets) => tickets.remaining(),
        }
    }

    /// The keys, formatted for messages.
    pub(crate) fn names(&self) -> String {
        match self {
            Self::One(ticket) => format!("{:?}", ticket.key()),
            Self::Several(tickets) => format_keys(tickets.tokens().map(|(key, _)| key)),
        }
    }

    /// The key and token, if exactly one lock is held.
    pub(crate) fn single(&self) -> Option<(String, u64)> {
        match self {
            Self::One(ticket) => Some((ticket.key().to_owned(), ticket.token())),
            Self::Several(_) => None,
        }
    }

    pub(crate) fn enter(&self) -> Result<Kept, TicketError> {
        match self {
            Self::One(ticket) => ticket.enter(),
            Self::Several(tickets) => tickets.enter(),
        }
    }

    pub(crate) fn keep(&self, plan: RenewalPlan) -> Result<Kept, TicketError> {
        match self {
            Self::One(ticket) => ticket.keep_with(plan),
            Self::Several(tickets) => tickets.keep_with(plan),
        }
    }

    pub(crate) async fn renew(&self, lease: Duration) -> Result<(), TicketError> {
        match self {
            Self::One(ticket) => ticket.renew(lease).await,
            Self::Several(tickets) => tickets.renew(lease).await,
        }
    }

    pub(crate) async fn release(self) -> Result<(), TicketError> {
        match self {
            Self::One(ticket) => ticket.release().await,
            Self::Several(tickets) => tickets.release().await,
        }
    }

    /// Leaves the locks held until their leases expire.
    pub(crate) fn detach(self) {
        match self {
            Self::One(ticket) => drop(ticket.into_grant()),
            Self::Several(tickets) => drop(tickets.into_grants()),
        }
    }
}

/// Whether [`HeldLocks::export`] sets this variable for only some locks.
fn is_lock_variable(name: &str) -> bool {
    let numbered = name.rsplit_once('_').filter(|(_, number)| number.parse::<u32>().is_ok());
    matches!(numbered.map_or(name, |(stem, _)| stem), "TICKETING_KEY" | "TICKETING_TOKEN")
        || matches!(name, "TICKETING_GENERATION" | "TICKETING_SHARE_SLOT")
}

/// Formats the distinct keys for messages.
pub(crate) fn format_keys(names: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let names: BTreeSet<_> = names.into_iter().map(|name| format!("{:?}", name.as_ref())).collect();
    Vec::from_iter(names).join(" and ")
}
