//! The locks that `ticketing lock` holds while its command runs.

use std::process::Command;
use std::time::Duration;

use ticketing::{Kept, Ticket, TicketError, Tickets};

/// Maximum number of locks in one multi-lock acquire.
const MAX_LOCKS: usize = 32;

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
    /// `ticketing lock`. Multiple locks are numbered in command-line order, given by `keys`.
    pub(crate) fn export(&self, keys: &[String], command: &mut Command) {
        command.env_remove("TICKETING_KEY").env_remove("TICKETING_TOKEN");
        for number in 1..=MAX_LOCKS {
            command.env_remove(format!("TICKETING_KEY_{number}"));
            command.env_remove(format!("TICKETING_TOKEN_{number}"));
        }
        let domain = match self {
            Self::One(ticket) => {
                command.env("TICKETING_KEY", ticket.key()).env("TICKETING_TOKEN", ticket.token().to_string());
                ticket.domain()
            }
            Self::Several(tickets) => {
                for (number, key) in (1..).zip(keys) {
                    let token = tickets.token(key).unwrap_or_default();
                    command.env(format!("TICKETING_KEY_{number}"), key);
                    command.env(format!("TICKETING_TOKEN_{number}"), token.to_string());
                }
                tickets.domain()
            }
        };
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

    pub(crate) fn keep(&self, up_to: Duration) -> Result<Kept, TicketError> {
        match self {
            Self::One(ticket) => ticket.keep(up_to),
            Self::Several(tickets) => tickets.keep(up_to),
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
            Self::One(ticket) => drop(ticket.detach()),
            Self::Several(tickets) => drop(tickets.detach()),
        }
    }
}

/// Formats keys for messages.
pub(crate) fn format_keys(names: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let names = names.into_iter().map(|name| format!("{:?}", name.as_ref()));
    names.collect::<Vec<_>>().join(" and ")
}
