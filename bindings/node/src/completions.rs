//! What has ended, on its way to the thread of JavaScript.
//!
//! To wake that thread costs a system call, so one is paid for each batch and
//! not for each outcome: only what comes into an empty list rings. Neither side
//! waits for the other.

use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use napi::bindgen_prelude::{Array, BigUint64ArraySlice, Env, Function};
use napi::threadsafe_function::{ThreadsafeFunction, ThreadsafeFunctionCallMode};
use napi::{Status, check_status, sys};
use ticketing::Domain;
use ticketing::embed::after_batch;

use crate::outcome::{Facts, Outcome};

/// Calls a function of JavaScript, from any thread. One call may wait: another
/// one would find nothing that the first does not.
type Bell = ThreadsafeFunction<(), (), (), Status, false, true, 1>;

/// What JavaScript has not been told yet.
pub(crate) struct Completions {
    queue: Mutex<Queue>,
    /// Until nobody is to be told anything any more: it is a handle that Node counts as open.
    bell: Arc<Mutex<Option<Bell>>>,
}

/// Outcomes as JavaScript reads them, without a call for each: a record of numbers, and for the
/// few that say more, what that is.
#[derive(Default)]
struct Queue {
    records: Vec<u64>,
    more: Vec<Outcome<Facts>>,
}

const DONE: f64 = 0.0;
const HELD: f64 = 1.0;
const HELD_IN_A_DOMAIN: f64 = 2.0;
/// Its failure and its value are the next two things behind the records.
const MORE: f64 = 3.0;
const LOST: f64 = 4.0;

/// What `lib/outcomes.js` reads: the number of the call and the kind of its outcome, both as
/// floating-point numbers; then token, owner and the two halves of the domain of a ticket.
fn record(number: u32, outcome: &Outcome<Facts>) -> [u64; 6] {
    let (kind, [token, owner, high, low]) = match *outcome {
        Outcome::Done => (DONE, [0; 4]),
        Outcome::Held(Facts { token, owner, domain: None }) => (HELD, [token, owner, 0, 0]),
        Outcome::Held(Facts { token, owner, domain: Some(Domain(domain)) }) => {
            let [high, low] = [0, 1].map(|half| u64::from_be_bytes(domain.as_chunks().0[half]));
            (HELD_IN_A_DOMAIN, [token, owner, high, low])
        }
        Outcome::Lost(token) => (LOST, [token, 0, 0, 0]),
        Outcome::Place(_) | Outcome::Failed(_) | Outcome::Dropped | Outcome::Panicked => (MORE, [0; 4]),
    };
    [f64::from(number).to_bits(), kind.to_bits(), token, owner, high, low]
}

impl Completions {
    /// `deliver` is called when there is something to take. It does not keep the
    /// process alive, unless that is [asked for](Completions::keep_alive).
    pub(crate) fn new(deliver: &Function<'_, (), ()>) -> napi::Result<Self> {
        let bell = deliver.build_threadsafe_function::<()>();
        let bell = bell.callee_handled::<false>().weak::<true>().max_queue_size::<1>().build()?;
        Ok(Self { queue: Mutex::default(), bell: Arc::new(Mutex::new(Some(bell))) })
    }

    /// Brings what a call came to.
    pub(crate) fn push(&self, number: u32, outcome: Outcome<Facts>) {
        let was_empty = {
            let mut queue = lock(&self.queue);
            let was_empty = queue.records.is_empty();
            queue.records.extend(record(number, &outcome));
            if !matches!(outcome, Outcome::Done | Outcome::Held(_) | Outcome::Lost(_)) {
                queue.more.push(outcome);
            }
            was_empty
        };
        if was_empty {
            let bell = Arc::clone(&self.bell);
            after_batch(move || {
                if let Some(bell) = &*lock(&bell) {
                    // It fails if it has been rung already, or if nobody is there any more.
                    bell.call((), ThreadsafeFunctionCallMode::NonBlocking);
                }
            });
        }
    }

    /// What there is to tell: the records, then whatever else they say.
    pub(crate) fn take<'env>(&self, env: &'env Env) -> napi::Result<Array<'env>> {
        let Queue { records, more } = {
            let mut queue = lock(&self.queue);
            // The next batch will probably be as long.
            let next = Queue { records: Vec::with_capacity(queue.records.len()), more: Vec::new() };
            mem::replace(&mut *queue, next)
        };
        let mut batch = env.create_array(0)?;
        batch.insert(BigUint64ArraySlice::copy_from(env, records)?)?;
        for outcome in more {
            outcome.write(env, &mut batch)?;
        }
        Ok(batch)
    }

    /// Whether the process must go on for what is still to come. On the thread of
    /// JavaScript only.
    pub(crate) fn keep_alive(&self, env: &Env, alive: bool) -> napi::Result<()> {
        let bell = lock(&self.bell);
        let Some(bell) = &*bell else { return Ok(()) };
        bell.handle.with_read_aborted(|aborted| {
            if aborted {
                return Ok(());
            }
            let bell = bell.raw();
            // SAFETY: it was not aborted, and cannot be while the lock is held; the
            // environment is the one in which it was made, and this is its thread.
            check_status!(unsafe {
                if alive {
                    sys::napi_ref_threadsafe_function(env.raw(), bell)
                } else {
                    sys::napi_unref_threadsafe_function(env.raw(), bell)
                }
            })
        })
    }

    /// Closes the way to JavaScript.
    pub(crate) fn hang_up(&self) {
        drop(lock(&self.bell).take());
    }
}

/// Nothing here is left half done by a panic.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
