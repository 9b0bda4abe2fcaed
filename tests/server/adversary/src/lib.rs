//! Tests of a real server against misbehaving clients.
//!
//! The tests are in `tests/attack`, one file per category. This library has their shared tools:
//!
//! * [`Recorder`]: records one connection's requests and responses as a history for
//!   [`ticketing_history`].
//! * [`Load`]: a random workload of well-behaved and misbehaving clients.

mod load;
mod record;

pub use load::Load;
pub use record::Recorder;
