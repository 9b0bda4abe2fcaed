//! Unix process supervision: signals, process groups and terminals.

pub(crate) mod exec;
mod group;
pub(crate) mod guard;
mod shebang;
pub(crate) mod signals;
pub(crate) mod stdout;
pub(crate) mod supervise;
mod terminal;
