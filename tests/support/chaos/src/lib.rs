//! Fault injection for real server processes, with real clients that record a history.
//!
//! * [`Network`]: hosts in network namespaces ([`Lab`]) or, without the privileges for those, on loopback
//!   addresses behind proxies ([`Proxy`]).
//! * [`Partition`]: a network partition.
//! * [`Node`] and [`Cluster`]: server processes that can be killed, paused and restarted.
//! * [`Load`]: many clients contending for a few keys. They record a history for
//!   [`ticketing_history::check`].
//! * [`FaultyDisk`]: fsyncs that become slow or hang.
//! * [`Scrapes`]: the shipped alert rules, evaluated on real metrics.
//!
//! This crate is for tests only: its functions panic on failure.
// Panics fail the calling test.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::missing_panics_doc)]

mod alerts;
mod clock;
mod cluster;
mod lab;
mod load;
mod loopback;
mod network;
mod node;
mod partition;
mod proxy;

pub use alerts::{ALERT_RULES, Scrapes};
pub use clock::now;
pub use cluster::{Cluster, ClusterBuilder, Member, Status};
pub use lab::Lab;
pub use load::{Load, Running};
pub use loopback::Loopback;
pub use network::{Host, Location, Network};
pub use node::Node;
pub use partition::Partition;
pub use proxy::{Direction, Proxy};
pub use ticketing_test_support::FaultyDisk;
