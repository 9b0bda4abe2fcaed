//! The outcome of a call.

use std::thread;

use napi::bindgen_prelude::{Array, Env};
use ticketing::embed::Locks;
use ticketing::{Domain, Place, Ticket, TicketError, Tickets, Verdict};

use crate::failure::Failure;

/// The outcome of a call. `T` is the acquired locks, or their description for JavaScript.
pub(crate) enum Outcome<T = Locks> {
    Done,
    Held(T),
    Place(Place),
    Failed(TicketError),
    /// An auto-renewed lock with this token was lost. Belongs to no call.
    Lost(u64),
    /// The call was cancelled, or started after the client was closed.
    Dropped,
    /// The call panicked, which is a bug in this library.
    Panicked,
}

/// The properties of a ticket that stay readable after its release or expiry.
#[derive(Clone, Copy)]
pub(crate) struct Facts {
    pub(crate) token: u64,
    pub(crate) owner: u64,
    pub(crate) domain: Option<Domain>,
}

impl Facts {
    /// A multi-lock ticket uses those of its first lock, whose token is unique among tickets.
    pub(crate) fn of(locks: &Locks) -> Self {
        let (token, owner) = locks.tickets().first().map_or((0, 0), |first| (first.token(), first.owner()));
        Self { token, owner, domain: locks.domain() }
    }
}

impl Outcome {
    /// The outcome of a call that produced no result.
    pub(crate) fn of_nothing() -> Self {
        if thread::panicking() { Self::Panicked } else { Self::Dropped }
    }

    /// Splits into the outcome for JavaScript and the locks that stay in the addon.
    pub(crate) fn split(self) -> (Outcome<Facts>, Option<Locks>) {
        let told = match self {
            Self::Held(locks) => return (Outcome::Held(Facts::of(&locks)), Some(locks)),
            Self::Done => Outcome::Done,
            Self::Place(place) => Outcome::Place(place),
            Self::Failed(error) => Outcome::Failed(error),
            Self::Lost(token) => Outcome::Lost(token),
            Self::Dropped => Outcome::Dropped,
            Self::Panicked => Outcome::Panicked,
        };
        (told, None)
    }
}

impl Outcome<Facts> {
    /// Appends the non-numeric data to a JavaScript batch: the failure, then the value.
    pub(crate) fn write(self, env: &Env, batch: &mut Array<'_>) -> napi::Result<()> {
        match self {
            Self::Done | Self::Held(_) | Self::Lost(_) => Ok(()),
            Self::Place(Place { place, waiters }) => {
                batch.insert(())?;
                let mut pair = env.create_array(2)?;
                pair.set(0, place)?;
                pair.set(1, waiters)?;
                batch.insert(pair)
            }
            Self::Failed(error) => fail(Failure::from(error), batch),
            Self::Dropped => fail(Failure::closed(), batch),
            Self::Panicked => fail(Failure::panicked(), batch),
        }
    }
}

fn fail(failure: Failure, batch: &mut Array<'_>) -> napi::Result<()> {
    batch.insert(failure)?;
    batch.insert(())
}

impl From<Result<(), TicketError>> for Outcome {
    fn from(result: Result<(), TicketError>) -> Self {
        result.map_or_else(Self::Failed, |()| Self::Done)
    }
}

impl From<Result<Ticket, TicketError>> for Outcome {
    fn from(result: Result<Ticket, TicketError>) -> Self {
        result.map_or_else(Self::Failed, |ticket| Self::Held(ticket.into()))
    }
}

impl From<Result<Tickets, TicketError>> for Outcome {
    fn from(result: Result<Tickets, TicketError>) -> Self {
        result.map_or_else(Self::Failed, |tickets| Self::Held(tickets.into()))
    }
}

impl From<Result<Place, TicketError>> for Outcome {
    fn from(result: Result<Place, TicketError>) -> Self {
        result.map_or_else(Self::Failed, Self::Place)
    }
}

impl From<Result<Verdict, TicketError>> for Outcome {
    fn from(result: Result<Verdict, TicketError>) -> Self {
        match result {
            Ok(Verdict::Held(ticket)) => Self::Held(ticket.into()),
            Ok(Verdict::NotAcquired) => Self::Done,
            Err(error) => Self::Failed(error),
        }
    }
}
