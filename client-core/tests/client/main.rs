//! Tests of the client's public API that a conformance scenario cannot express: exact timing, futures
//! dropped between polls, thread races, and methods that only the Rust client has.
//!
//! Behaviour that is visible on the wire belongs in `tests/sdk/conformance`, which every SDK runs.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::wildcard_enum_match_arm)]

mod adapters;
mod adoption;
mod blocking;
mod blocks;
mod bridge;
mod call_order;
mod cleanup;
mod clones;
mod close;
mod common;
mod connections;
mod credentials;
mod diagnostics;
mod drops;
mod elections;
mod event_loops;
mod hold;
mod hosts;
mod indeterminate;
mod leaders;
mod loans;
mod long_waits;
mod multi_lock;
mod outages;
mod outcomes;
mod overload;
mod recovery;
mod releases;
mod renewals;
mod sections;
mod shares;
mod slots;
mod stalls;
mod telemetry;
mod timeouts;
mod tls;
