//! The Ticketing client for C.
//!
//! This crate maps names, errors and handles. The protocol, retries and timers are all in the
//! `ticketing` crate. The user documentation, `include/ticketing.h`, is generated from the doc comments
//! here.
//!
//! * A handle is a number that is looked up in `registry`, so a handle that is freed,
//!   stale or forged yields an error code, never a dangling pointer.
//! * Each exported function runs inside `guard::guarded`, which catches panics.
//! * Only `raw` and `sized` read and write raw memory.

#![allow(unreachable_pub, reason = "exported to C")]
#![allow(clippy::missing_safety_doc, reason = "the head of ticketing.h says once what every pointer must be")]

mod acquire;
mod acquire_all;
mod broker;
mod call;
mod failure;
mod guard;
mod last;
mod options;
mod raw;
mod registry;
mod release;
mod renewal;
mod sized;
mod status;
mod ticket;
mod verify;
