//! Tests the simulated kernel with ordinary std and tokio programs.

#![cfg(test)]
#![cfg(all(target_os = "linux", target_env = "gnu", target_pointer_width = "64"))]

mod disks;
mod names;
mod network;
mod processes;
mod replay;
mod support;

#[global_allocator]
static ALLOCATOR: ticketing_kernel::Allocator = ticketing_kernel::Allocator;
