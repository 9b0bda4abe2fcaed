//! Unix process supervision: signals, process groups and terminals.

mod caller;
mod children;
mod descendants;
pub(crate) mod exec;
pub(crate) mod guard;
mod helper;
mod process_table;
pub(crate) mod relay;
mod shebang;
pub(crate) mod signals;
pub(crate) mod stdout;
mod stop;
pub(crate) mod supervise;
mod terminal;
