//! The fuzz targets of the wire protocol.

use std::fs;

use anyhow::{Context as _, Result, ensure};

use crate::{cargo, paths};

const TARGETS: [&str; 3] = ["decode_client", "decode_server", "handshake"];

/// Runs every target for `secs` seconds, starting from the seeds and the corpus of earlier runs.
pub(crate) fn run(secs: u32) -> Result<()> {
    ensure!(cargo::has("fuzz"), "cargo-fuzz is not installed (cargo install cargo-fuzz)");
    for target in TARGETS {
        println!("\n==> {target}, {secs} s");
        let corpus = format!("fuzz/corpus/{target}");
        let directory = paths::root().join("protocol").join(&corpus);
        fs::create_dir_all(&directory).with_context(|| format!("cannot create {}", directory.display()))?;
        let seeds = format!("fuzz/seeds/{target}");
        let time = format!("-max_total_time={secs}");
        let mut fuzz = cargo::command(["fuzz", "run", target, &corpus, &seeds, "--", &time]);
        // The sanitizer flags are unstable; this variable enables them on a stable compiler.
        cargo::run(fuzz.current_dir(paths::root().join("protocol")).env("RUSTC_BOOTSTRAP", "1"))?;
    }
    Ok(())
}
