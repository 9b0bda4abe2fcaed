//! Lists the processes of this host.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(not(target_os = "linux"))]
mod portable;
mod process;

#[cfg(target_os = "linux")]
pub(crate) use linux::{
    ProcessTable, adopt_orphans, has_exited, has_orphans, name, program, set_mark, start_time, state, users,
};
#[cfg(not(target_os = "linux"))]
pub(crate) use portable::{
    ProcessTable, adopt_orphans, has_exited, has_orphans, name, program, set_mark, start_time, state, users,
};
pub(crate) use process::{Mark, Process, SHELLS, exists, own_group};
