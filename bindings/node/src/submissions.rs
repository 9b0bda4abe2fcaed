//! Batched submission of the most frequent requests.
//!
//! A call from JavaScript costs more than the acquire that it starts. These requests therefore arrive as
//! records of plain numbers, which `lib/bridge.js` writes, and their keys as one string.

use ticketing::bridge::{AcquireArgs, Batch, Client, Handle, Queue, Request};

use crate::slots::{Slot, Slots};
use crate::telemetry::numbered;

/// The operation and the call number. For an acquire also the key length in UTF-16 code units, then the
/// [arguments](acquire_args).
pub(crate) type Record = [f64; 11];

const ACQUIRE: u32 = 0;
const RELEASE: u32 = 1;
const EXIT: u32 = 2;

pub(crate) fn submit(
    records: &[Record],
    mut keys: &str,
    client: &Client,
    queue: &Queue,
    slots: &mut Slots,
    is_subscribed: bool,
) {
    let mut batch = Batch::default();
    for &[operation, number, key_length, ref args @ ..] in records {
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "small integers")]
        let [operation, number, key_length] = [operation, number, key_length].map(|value| value as u32);
        match operation {
            ACQUIRE => {
                let key;
                (key, keys) = keys.split_at(utf8_length(keys, key_length as usize));
                let acquire =
                    numbered(client.acquire(key.to_owned(), acquire_args(*args)), number, is_subscribed);
                let call = batch.submit_to(acquire, queue, number.into());
                slots.replace(number, Slot::Call(call));
            }
            // The release takes over the number of its ticket.
            RELEASE | EXIT => {
                let release = if operation == EXIT { Handle::exit } else { Handle::release };
                batch.submit_to(
                    slots.handle(number).map_or_else(Request::from, release),
                    queue,
                    number.into(),
                );
                slots.replace(number, Slot::Release);
            }
            // A cancellation. An acquire in the same batch is never sent.
            _ => {
                if let Slot::Call(call) = slots.get(number) {
                    call.cancel();
                }
            }
        }
    }
}

/// Decodes the arguments of an acquire. An unset number is NaN, and a flag is 0 or 1.
#[allow(clippy::cast_possible_truncation, reason = "JavaScript has checked that the limit is an integer")]
pub(crate) fn acquire_args(
    [wait, lease, min_remaining, hold_at_least, limit, shared, deadline, resolve]: [f64; 8],
) -> AcquireArgs {
    let mut args = AcquireArgs::new(wait, lease, min_remaining, hold_at_least);
    (args.limit, args.shared) = ((!limit.is_nan()).then_some(limit as i64), shared > 0.0);
    (args.deadline, args.resolve) = ((!deadline.is_nan()).then_some(deadline), resolve > 0.0);
    args
}

/// Returns the byte length of the first `units` UTF-16 code units of `text`.
fn utf8_length(text: &str, units: usize) -> usize {
    // Nearly all keys are ASCII.
    if text.as_bytes().get(..units).is_some_and(<[u8]>::is_ascii) {
        return units;
    }
    let mut left = units;
    let rest = text.char_indices().find(|(_, char)| {
        let is_end = left == 0;
        left = left.saturating_sub(char.len_utf16());
        is_end
    });
    rest.map_or(text.len(), |(at, _)| at)
}
