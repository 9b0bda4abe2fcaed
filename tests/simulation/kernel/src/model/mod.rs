//! The state of the simulated system, in safe code that never blocks.

pub(crate) mod disks;
mod epoll;
mod file;
pub(crate) mod kernel;
mod links;
mod machine;
mod names;
mod network;
pub(crate) mod scheduler;
mod sockets;
pub(crate) mod tcp;
