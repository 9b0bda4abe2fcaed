//! Lists the processes of this session. A process leaves it only by calling `setsid`.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(not(target_os = "linux"))]
mod portable;
mod process;

#[cfg(target_os = "linux")]
pub(crate) use linux::{ProcessTable, adopt_orphans, has_orphans, set_mark, start_time};
#[cfg(not(target_os = "linux"))]
pub(crate) use portable::{ProcessTable, adopt_orphans, has_orphans, set_mark, start_time};
pub(crate) use process::{Mark, Process, exists};
