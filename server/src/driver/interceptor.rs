//! Hooks between the driver and the decider, for checkers in tests and simulations.

use std::fmt::Debug;

use ticketing_engine::{Answer, Batch, ConnId, Decider, Epoch, Input, Nanos};

/// Observes the decider's inputs and outputs.
pub trait Interceptor: Debug + Send + 'static {
    /// Called for each input. Returning `false` drops it, which simulates a bug in the driver.
    fn input(&mut self, _decider: &Decider, _input: Input<'_>) -> bool {
        true
    }

    /// A batch is about to be proposed.
    fn batch(&mut self, _epoch: Epoch, _batch: &Batch) {}

    /// A response is about to be sent.
    fn answer(&mut self, _now: Nanos, _to: ConnId, _answer: Answer<'_>) {}

    /// Called at the end of each loop iteration. `waits` is whether the log is at its in-flight
    /// limit, so that some decisions may not have been proposed yet.
    fn turn(&mut self, _decider: &Decider, _waits: bool) {}
}

/// The no-op interceptor of a real server.
impl Interceptor for () {}
