//! The real process: settings, signals, restarts, rotation, admin pages.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod admin;
mod cluster;
mod locks;
mod log;
mod package;
mod paths;
mod released_names;
mod restart;
mod rotation;
mod settings;
mod signals;
mod threads;
