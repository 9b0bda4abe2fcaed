//! Delivery of outcomes to the JavaScript thread.
//!
//! Waking that thread costs a system call, so it is paid once per batch: only a push to an empty queue
//! wakes it. Neither side blocks on the other.

use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use napi::bindgen_prelude::{Array, BigUint64ArraySlice, Env, Function};
use napi::threadsafe_function::{ThreadsafeFunction, ThreadsafeFunctionCallMode};
use napi::{Status, check_status, sys};
use ticketing::Domain;
use ticketing::embed::after_batch;

use crate::outcome::{Facts, Outcome};

/// Calls a JavaScript function from any thread. At most one call is queued, because the first one drains
/// all outcomes.
type Bell = ThreadsafeFunction<(), (), (), Status, false, true, 1>;

/// Outcomes not yet delivered to JavaScript.
pub(crate) struct Completions {
    queue: Mutex<Queue>,
    /// Cleared at shutdown, because Node counts it as an open handle.
    bell: Arc<Mutex<Option<Bell>>>,
}

/// Outcomes in a form that JavaScript reads without a call for each: numeric records, plus extra data
/// for the few that need it.
#[derive(Default)]
struct Queue {
    records: Vec<u64>,
    more: Vec<Outcome<Facts>>,
}

const DONE: f64 = 0.0;
const HELD: f64 = 1.0;
const HELD_IN_A_DOMAIN: f64 = 2.0;
/// The failure and the value are the next two elements after the records.
const MORE: f64 = 3.0;
const LOST: f64 = 4.0;

/// The record that `lib/outcomes.js` reads: the call number and outcome kind as floats, then a ticket's
/// token, owner and the two halves of its domain.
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
    /// `deliver` is called when outcomes are available. It does not keep the process alive unless
    /// [requested](Completions::keep_alive).
    pub(crate) fn new(deliver: &Function<'_, (), ()>) -> napi::Result<Self> {
        let bell = deliver.build_threadsafe_function::<()>();
        let bell = bell.callee_handled::<false>().weak::<true>().max_queue_size::<1>().build()?;
        Ok(Self { queue: Mutex::default(), bell: Arc::new(Mutex::new(Some(bell))) })
    }

    /// Enqueues the outcome of a call.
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
                    // Fails if a wake-up is already pending or the environment has exited.
                    bell.call((), ThreadsafeFunctionCallMode::NonBlocking);
                }
            });
        }
    }

    /// Takes the pending outcomes: the records, then their extra data.
    pub(crate) fn take<'env>(&self, env: &'env Env) -> napi::Result<Array<'env>> {
        let Queue { records, more } = {
            let mut queue = lock(&self.queue);
            // The next batch is likely to be the same size.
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

    /// Sets whether pending outcomes keep the process alive. Call only on the JavaScript thread.
    pub(crate) fn keep_alive(&self, env: &Env, alive: bool) -> napi::Result<()> {
        let bell = lock(&self.bell);
        let Some(bell) = &*bell else { return Ok(()) };
        bell.handle.with_read_aborted(|aborted| {
            if aborted {
                return Ok(());
            }
            let bell = bell.raw();
            // SAFETY: the function was not aborted, and cannot be while the mutex is held. The
            // environment is the one that created it, and this is that environment's thread.
            check_status!(unsafe {
                if alive {
                    sys::napi_ref_threadsafe_function(env.raw(), bell)
                } else {
                    sys::napi_unref_threadsafe_function(env.raw(), bell)
                }
            })
        })
    }

    /// Closes the channel to JavaScript.
    pub(crate) fn hang_up(&self) {
        drop(lock(&self.bell).take());
    }
}

/// Ignores poisoning: a panic cannot leave this state inconsistent.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
