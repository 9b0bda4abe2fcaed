//! Runs a range of seeds, or replays one.

#[cfg(all(target_os = "linux", target_env = "gnu"))]
fn main() -> std::process::ExitCode {
    #[global_allocator]
    static ALLOCATOR: ticketing_kernel::Allocator = ticketing_kernel::Allocator;

    ticketing_simulation::main()
}

#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
fn main() -> Result<(), &'static str> {
    Err("the simulation requires Linux with glibc")
}
