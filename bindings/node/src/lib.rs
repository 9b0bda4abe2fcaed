//! The native layer of the Ticketing client for Node.js.
//!
//! It converts between JavaScript and [`ticketing::bridge`]. JavaScript names each call, and the bridge
//! stores the call, then its ticket, under that name. Acquires and releases arrive in batches
//! (`packets`). Promises, signals, error classes and disposal are implemented in `lib/`.
//!
//! Each Node environment (the main thread and each worker) has its own objects. When one exits, Node
//! finalizes them, so requests are cancelled, tickets are released, and the client closes.

#![allow(unsafe_code, reason = "the napi macros expand to unsafe code")]
#![allow(clippy::needless_pass_by_value, reason = "napi passes arguments by value")]
#![allow(unreachable_pub, reason = "the napi macros require exported items to be public")]

mod client;
mod elector;
mod event_loop;
mod failure;
#[cfg(feature = "seeded-faults")]
mod faults;
mod fencing;
mod grant;
mod local_server;
mod options;
mod packets;
mod settings;
mod telemetry;
mod waker;
mod warnings;

use napi_derive::napi;
use ticketing::ErrorKind;
use ticketing::bridge::{AcquireArgs, CampaignArgs, LEASE_SECS, MAX_KEY_LIST, check_schedule};

use crate::failure::Failure;

/// Most allocations are made on the JavaScript thread and freed on the client thread, or the reverse, which is
/// slow with the C library's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Constants that JavaScript shares with the core.
#[napi(object, object_from_js = false)]
pub struct Constants {
    /// The version of this addon.
    pub version: &'static str,
    /// The name and the type of each option of an acquire.
    pub acquire_options: Vec<(String, &'static str)>,
    /// The same for a campaign.
    pub campaign_options: Vec<(String, &'static str)>,
    /// The longest lease, in seconds.
    pub max_lease: u8,
    /// The length limit of a key list, including duplicates.
    pub max_key_list: u32,
    /// The language-independent name of every error kind.
    pub kinds: Vec<&'static str>,
    /// The names of the transient kinds.
    pub transient_kinds: Vec<&'static str>,
}

/// Returns the constants that JavaScript shares with the core.
#[napi(catch_unwind)]
#[must_use]
pub fn constants() -> Constants {
    let kinds = ErrorKind::ALL.into_iter();
    Constants {
        version: env!("CARGO_PKG_VERSION"),
        acquire_options: options::table(AcquireArgs::OPTIONS),
        campaign_options: options::table(CampaignArgs::OPTIONS),
        max_lease: *LEASE_SECS.end(),
        max_key_list: u32::try_from(MAX_KEY_LIST).unwrap_or(u32::MAX),
        kinds: kinds.clone().map(ErrorKind::as_str).collect(),
        transient_kinds: kinds.filter(|kind| kind.is_transient()).map(ErrorKind::as_str).collect(),
    }
}

/// Validates an acquire.
#[napi(catch_unwind)]
#[must_use]
pub fn check_acquire(key: String, options: Vec<f64>) -> Option<Failure> {
    options::acquire_args(&options).validate(&key).err().map(Into::into)
}

/// Checks that the minimum hold, whose option is `name`, is below a schedule's interval. Both are in seconds.
#[napi(catch_unwind)]
#[must_use]
pub fn check_min_hold(name: String, hold: f64, interval: f64) -> Option<Failure> {
    check_schedule(&name, hold, interval).err().map(Into::into)
}

/// Maps any name to a valid key.
#[napi(catch_unwind)]
#[must_use]
pub fn key_for(name: &[u8]) -> String {
    ticketing::key_for(name)
}
