//! Batched submission of the most frequent requests.
//!
//! A call from JavaScript costs more than the acquire it starts, as does passing allocations between
//! threads. Requests therefore arrive as plain numbers (written by `lib/bridge.js`), and their memory is
//! allocated and freed on the client thread.

use std::sync::Arc;
use std::vec;

use ticketing::embed::Here;
use ticketing::{AcquireOptions, TicketBroker};

use crate::call_table::CallTable;
use crate::outcome::Outcome;
use crate::settings::duration;

/// A batch of submissions and their concatenated keys. Submissions that never start because the client
/// thread has exited still receive an outcome.
pub(crate) struct Submissions {
    submissions: vec::IntoIter<Submission>,
    keys: String,
    calls: Arc<CallTable>,
}

/// An operation on the call with the given number.
enum Submission {
    /// The key length is in UTF-16 code units.
    Acquire { number: u32, key_length: u32, options: AcquireOptions },
    /// A multi-lock acquire. These are rare, so they are not encoded as numbers.
    AcquireAll { number: u32, keys: Vec<String>, options: AcquireOptions },
    /// Releases the ticket stored under this number, which then identifies the release.
    Release { number: u32 },
    /// The cancelled call still receives an outcome.
    Cancel { number: u32 },
}

const ACQUIRE: u32 = 0;
const RELEASE: u32 = 1;

impl Submission {
    /// Decodes the operation code and call number, and for an acquire the key length, then the wait,
    /// lease and minimum remaining lease in seconds (negative means unset).
    fn read(&[what, number, key_length, wait, lease, min_remaining]: &[f64; 6]) -> Self {
        #[allow(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "they are small and whole"
        )]
        let [what, number, key_length] = [what, number, key_length].map(|number| number as u32);
        match what {
            ACQUIRE => Self::Acquire { number, key_length, options: options(wait, lease, min_remaining) },
            RELEASE => Self::Release { number },
            _ => Self::Cancel { number },
        }
    }
}

impl Submissions {
    pub(crate) fn new(numbers: &[f64], count: usize, keys: String, calls: Arc<CallTable>) -> Self {
        let submissions: Vec<Submission> =
            numbers.as_chunks().0.iter().take(count).map(Submission::read).collect();
        Self { submissions: submissions.into_iter(), keys, calls }
    }

    /// A batch with a single multi-lock acquire.
    pub(crate) fn of_several(
        number: u32,
        keys: Vec<String>,
        options: AcquireOptions,
        calls: Arc<CallTable>,
    ) -> Self {
        let submissions = vec![Submission::AcquireAll { number, keys, options }];
        Self { submissions: submissions.into_iter(), keys: String::new(), calls }
    }

    /// Starts the submissions. Runs on the client thread.
    pub(crate) fn begin(mut self, here: &Here, broker: &TicketBroker) {
        let keys = std::mem::take(&mut self.keys);
        let mut keys = keys.as_str();
        for submission in self.submissions.by_ref() {
            let calls = Arc::clone(&self.calls);
            match submission {
                Submission::Acquire { number, key_length, options } => {
                    let key;
                    (key, keys) = keys.split_at(bytes(keys, key_length as usize));
                    let acquire = broker.acquire_with(key, options);
                    let placement = acquire.placement();
                    calls.acquire(here, number, acquire, Some(placement));
                }
                Submission::AcquireAll { number, keys, options } => {
                    calls.acquire(here, number, broker.acquire_all_with(keys, options), None);
                }
                Submission::Release { number } => match calls.take(number) {
                    Some(locks) => {
                        here.begin(locks.release(), move |outcome| calls.end(number, outcome));
                    }
                    // The caller must always receive an outcome.
                    None => calls.end(number, None::<Outcome>),
                },
                Submission::Cancel { number } => calls.cancel(number),
            }
        }
    }
}

impl Drop for Submissions {
    fn drop(&mut self) {
        for submission in self.submissions.by_ref() {
            match submission {
                Submission::Acquire { number, .. }
                | Submission::AcquireAll { number, .. }
                | Submission::Release { number } => {
                    // This also releases its ticket, if any.
                    self.calls.end(number, None::<Outcome>);
                }
                Submission::Cancel { .. } => {}
            }
        }
    }
}

/// Times are in seconds; a negative `min_remaining` means unset.
pub(crate) fn options(wait: f64, lease: f64, min_remaining: f64) -> AcquireOptions {
    let min_remaining = (min_remaining >= 0.0).then(|| duration(min_remaining));
    AcquireOptions { wait: duration(wait), lease: duration(lease), min_remaining }
}

/// Returns the byte length of the first `units` UTF-16 code units of `text`.
fn bytes(text: &str, units: usize) -> usize {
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
