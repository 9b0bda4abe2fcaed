//! Hooks for simulations that supply their own network, clock and randomness.
//!
//! Not part of the stable API: any release may change it.

pub use crate::system::environment::{ByteStream, Connecting, Environment, Task};
