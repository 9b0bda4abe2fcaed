//! Tests of the server process: settings, signals, restarts, credential rotation and the admin API.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod admin;
mod banner;
mod certificates;
mod cluster;
mod deferrals;
mod diagnosis;
mod history;
mod holders;
mod limits;
mod locks;
mod log;
mod monitoring;
mod package;
mod password;
mod paths;
mod primitives;
mod reload;
mod restart;
mod rotation;
mod settings;
mod signals;
mod tenants;
mod threads;
