//! The fuzz targets of the wire protocol.

use anyhow::{Result, ensure};

use crate::{cargo, paths};

const TARGETS: [&str; 3] = ["decode_client", "decode_server", "handshake"];

/// Runs every target for `secs` seconds, starting from the seeds and the corpus of earlier runs.
pub(crate) fn run(secs: u32) -> Result<()> {
    ensure!(cargo::has("fuzz"), "cargo-fuzz is not installed (cargo install cargo-fuzz)");
    // The default location of cargo-fuzz.
    let corpus = paths::root().join("protocol/fuzz/corpus");
    let mut seed = cargo::command(["test", "--package", "ticketing-protocol", "--test", "protocol"]);
    cargo::run(seed.arg("fuzz_bounded").env("FUZZ_CORPUS", &corpus))?;
    for target in TARGETS {
        println!("\n==> {target}, {secs} s");
        ensure!(corpus.join(target).is_dir(), "the fuzz_bounded tests wrote no seeds for {target}");
        let time = format!("-max_total_time={secs}");
        let mut fuzz = cargo::command(["fuzz", "run", target, "--", &time]);
        // The sanitizer flags are unstable; this variable enables them on a stable compiler.
        cargo::run(fuzz.current_dir(paths::root().join("protocol")).env("RUSTC_BOOTSTRAP", "1"))?;
    }
    Ok(())
}
