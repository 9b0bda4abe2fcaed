//! From a blank process to the end of a node.

pub(crate) mod alone;
mod blank;
mod enter;
pub(crate) mod init;
mod leaving;
mod live;
mod member;
mod quarantine;
mod regression;
pub(crate) mod start;
