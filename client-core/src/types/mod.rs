//! Plain values that every layer uses.

pub(crate) mod connection_error;
pub(crate) mod error_kind;
pub(crate) mod holder;
pub(crate) mod key;
pub(crate) mod key_status;
pub(crate) mod log_topic;
pub(crate) mod loss_reason;
pub(crate) mod message;
pub(crate) mod share;
