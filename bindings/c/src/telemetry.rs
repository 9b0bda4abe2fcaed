//! Telemetry subscriptions.

use std::ffi::{CString, c_char, c_int};
use std::sync::{Arc, Mutex, PoisonError};

use ticketing::bridge::{self, seconds};

use crate::callback::check_may_block;
use crate::failure::{Failure, c_string, guarded};
use crate::handles::{BROKERS, BrokerHandle, Registry};
use crate::raw::Out;
use crate::sized::{Extensible, Structs};
use crate::status::{TICKETING_CLOSED, TICKETING_TIMEOUT};

/// A queue of one client's telemetry records.
#[repr(C)]
#[derive(Clone, Copy, Default)]
pub struct SubscriptionHandle {
    /// 0 is the null handle.
    pub id: u64,
}

/// A telemetry record. Initialize with TICKETING_RECORD_INIT. Fields that do not apply are empty or
/// zero. The strings are valid until the subscription's next take, or until it is freed.
#[repr(C)]
pub struct Record {
    /// sizeof(ticketing_record).
    pub size: usize,
    /// "acquire", "release", "loss", "connection" or "dropped". Ignore other kinds.
    pub kind: *const c_char,
    /// The key, or the keys of a set separated by spaces. A NUL in a key is replaced by U+FFFD.
    pub keys: *const c_char,
    /// "exclusive", "shared", "multi", "election" or "adopted".
    pub mode: *const c_char,
    /// For an acquire: "acquired", "cancelled" or an error kind. For a loss: its reason. For the
    /// connection: "connected" or "disconnected".
    pub outcome: *const c_char,
    /// The context of the acquire's ticketing_request.
    pub context: *const c_char,
    /// The fencing token of the first key.
    pub token: u64,
    /// The start of the wait, hold or connection state, in nanoseconds since the Unix epoch.
    pub start_ns: u64,
    /// The length of the wait or hold, in seconds.
    pub duration: f64,
    /// The number of dropped records.
    pub count: u64,
}

// SAFETY: `repr(C)`, the size is the first field, and every bit pattern is valid.
unsafe impl Extensible for Record {}

static SUBSCRIPTIONS: Registry<Arc<Subscription>> = Registry::new("subscription");

struct Subscription {
    events: bridge::Subscription,
    /// Those of the latest record.
    strings: Mutex<[CString; 5]>,
}

/// Subscribes to the waits, holds, losses and connection state of a client. Up to 8,192 records wait
/// for the reader; further ones are dropped and counted, so a slow reader never delays a lock. Free
/// the subscription with ticketing_subscription_free. A forked child must subscribe again.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_subscribe(
    broker: BrokerHandle,
    subscription: *mut SubscriptionHandle,
) -> c_int {
    guarded(|| {
        let out = Out::new(subscription, "subscription")?;
        let subscription =
            Subscription { events: BROKERS.get(broker.id)?.subscribe()?, strings: Mutex::default() };
        out.set(SubscriptionHandle { id: SUBSCRIPTIONS.insert(Arc::new(subscription)) });
        Ok(())
    })
}

/// Waits up to wait seconds for the oldest record. A wait of 0 never blocks. Read a subscription on
/// one thread at a time.
///
/// TICKETING_TIMEOUT: there is no record yet.
/// TICKETING_CLOSED: the subscription or its client is closed, and no record remains.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_subscription_take(
    subscription: SubscriptionHandle,
    wait: f64,
    record: *mut Record,
) -> c_int {
    guarded(|| {
        let (out, wait) = (Structs::new(record, "record")?, seconds("wait", wait)?);
        let Subscription { events, strings } = &*SUBSCRIPTIONS.get(subscription.id)?;
        if !wait.is_zero() {
            check_may_block()?;
            events.wait(Some(wait));
        }
        let next = match events.pop() {
            Some(next) => next,
            None if events.is_finished() => {
                return Err(Failure::new(TICKETING_CLOSED, "the subscription is closed"));
            }
            None => return Err(Failure::new(TICKETING_TIMEOUT, "no telemetry record within the wait")),
        };
        let mut strings = strings.lock().unwrap_or_else(PoisonError::into_inner);
        *strings = [next.kind, &next.keys.join(" "), next.mode, next.outcome, &next.context].map(c_string);
        let [kind, keys, mode, outcome, context] = strings.each_ref().map(|string| string.as_ptr());
        let bridge::Record { token, start_ns, count, .. } = next;
        let duration = next.duration.as_secs_f64();
        out.write(
            0,
            &Record { size: 0, kind, keys, mode, outcome, context, token, start_ns, duration, count },
        );
        Ok(())
    })
}

/// Unsubscribes from any thread, and wakes the reader. Queued records remain readable.
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_subscription_close(subscription: SubscriptionHandle) -> c_int {
    guarded(|| SUBSCRIPTIONS.get(subscription.id).map(|subscription| subscription.events.close()))
}

/// Closes and frees a subscription, once its reader has finished. A zero handle is ignored.
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_subscription_free(subscription: SubscriptionHandle) -> c_int {
    SUBSCRIPTIONS.free(subscription.id, |subscription| subscription.events.close())
}
