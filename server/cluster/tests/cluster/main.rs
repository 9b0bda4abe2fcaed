//! Tests of in-process clusters. Each node has its own runtime, and dropping that runtime kills the node.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::print_stdout)]

mod durable;
mod fitness;
mod forced;
mod full;
mod grace;
mod harness;
mod in_memory;
mod killed;
mod leases;
mod link;
mod marker;
mod membership;
mod messages;
mod regression;
mod round_trip;
mod slow;
mod standalone;
