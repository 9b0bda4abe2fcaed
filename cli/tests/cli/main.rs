//! End-to-end tests of the `ticketing` binary, in one executable to save link time.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod acquire;
mod admin;
mod bench;
mod command;
mod common;
mod credentials;
mod deadline;
mod descendants;
mod domain;
mod election;
mod exit_codes;
mod failover;
mod flock;
mod history;
mod hold;
mod lease;
mod manual;
mod min_hold;
mod mistakes;
mod multi_lock;
mod output;
mod ping;
mod renew;
mod renewal;
mod service;
mod shared;
mod shortage;
mod signals;
mod socket_options;
mod terminal;
mod usage;
