//! The packets and events of [`ticketing::bridge::Slots`] as plain numbers, which `lib/bridge.js` writes and reads.
//!
//! A call from JavaScript costs more than the acquire that it starts, so the most frequent packets arrive in batches.

#![allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    clippy::cast_precision_loss,
    reason = "every number is an integer below 2^53"
)]

use ticketing::bridge::{AcquireArgs, Client, Ending, Event, Packet, Slot};

use crate::options::acquire_args;
use crate::telemetry::numbered;

/// The operation, the call, the ticket of an end, and the [options](crate::options) of an acquire.
pub(crate) type Record = [f64; 3 + AcquireArgs::OPTIONS.len()];

const ACQUIRE: u32 = 0;
const RELEASE: u32 = 1;
const END_RETURNED: u32 = 2;
const END_FAILED: u32 = 3;
const END_CANCELLED: u32 = 4;

/// Converts the name of a call or a ticket.
pub(crate) const fn name(number: f64) -> Slot {
    number as Slot
}

pub(crate) fn decode(
    records: &[Record],
    keys: Vec<String>,
    client: &Client,
    is_subscribed: bool,
) -> impl Iterator<Item = Packet> {
    let mut keys = keys.into_iter();
    records.iter().map(move |&[operation, slot, ticket, ref options @ ..]| {
        let slot = name(slot);
        match operation as u32 {
            ACQUIRE => {
                let acquire = client.acquire(keys.next().unwrap_or_default(), acquire_args(options));
                Packet::Start { slot, request: numbered(acquire, slot, is_subscribed) }
            }
            operation @ RELEASE..=END_CANCELLED => {
                Packet::End { slot, ticket: name(ticket), ending: ending(operation) }
            }
            _ => Packet::Cancel { slot },
        }
    })
}

pub(crate) const fn ending(operation: u32) -> Option<Ending> {
    match operation {
        END_RETURNED => Some(Ending::Returned),
        END_FAILED => Some(Ending::Failed),
        END_CANCELLED => Some(Ending::Cancelled),
        _ => None,
    }
}

/// An event is four times its name, plus 0 for a result to claim, 1 for an end that has freed its ticket, and 2 for a signal.
pub(crate) const fn encode(event: &Event) -> Option<f64> {
    let (tag, kind) = match *event {
        Event::Completed { tag, .. } => (tag, 0),
        Event::Ended { tag } => (tag, 1),
        Event::Signal { tag } => (tag, 2),
        Event::Log { .. } | _ => return None,
    };
    Some((tag * 4 + kind) as f64)
}
