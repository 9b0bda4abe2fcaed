//! What all operations share: argument validation, deadlines, retries and the error type.

pub(crate) mod deadline;
pub(crate) mod error;
pub(crate) mod input;
pub(crate) mod retry;
