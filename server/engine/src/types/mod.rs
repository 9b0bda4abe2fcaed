//! The engine's inputs and outputs.

mod answers;
mod effects;
mod inputs;
mod values;

pub use answers::{Answer, Rejection};
pub use effects::Effect;
pub use inputs::{Input, Operation, Request};
pub(crate) use values::MILLISECOND;
pub use values::{ConnId, ExpiredLease, Nanos, SECOND, Seq, Share};
