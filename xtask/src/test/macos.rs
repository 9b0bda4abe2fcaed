//! Type-checks `cargo test` and `cargo demo` for macOS on Linux. Linking would need Apple's SDK.

use anyhow::Result;

use crate::{cargo, dist, paths};

pub(super) const TARGET: &str = "aarch64-apple-darwin";

/// What `cargo test` and `cargo demo` compile.
const SELECTIONS: [&[&str]; 2] =
    [&["--workspace", "--all-targets"], &["--package", "ticketing-demo", "--features", "workspace-features"]];

pub(super) fn check() -> Result<()> {
    // mimalloc needs headers from Apple's SDK. This setting replaces its build script.
    let mimalloc = format!("target.{TARGET}.mimalloc.rustc-link-lib=[]");

    for selection in SELECTIONS {
        let mut check = dist::zigbuild("check", TARGET)?;
        // Zig cannot compile jemalloc for this target.
        cargo::omit_allocator(check.env("CARGO_TARGET_DIR", paths::target("macos")?))?;
        cargo::run(check.args(["--locked", "--keep-going", "--config", &mimalloc]).args(selection))?;
    }
    Ok(())
}
