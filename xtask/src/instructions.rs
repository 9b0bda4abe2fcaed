//! Counts the server's instructions per lock cycle. Unlike a timing, the count does not depend on
//! machine load.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, bail, ensure};

use crate::{cargo, paths, tools};

const PACKAGE: &str = "ticketing-instructions";

/// The baseline: the compiler version, then one count per part.
const EXPECTED: &str = "bench/instructions/expected.txt";

/// The allowed deviation from the baseline, in percent.
const TOLERANCE: u64 = 3;

/// The parts and their iteration counts. Each also runs with three times as many iterations; the
/// difference excludes process startup.
const PARTS: [(&str, u64); 4] = [("codec", 20_000), ("engine", 20_000), ("session", 100), ("turn", 20_000)];

/// Compares the counts with the baseline.
pub(crate) fn compare() -> Result<()> {
    require()?;
    let (expected, found) = (fs::read_to_string(expected())?, count()?);
    print!("{found}");
    ensure!(expected.lines().count() == found.lines().count(), "{EXPECTED} must have one line per part");
    let mut changes = String::new();
    for (before, now) in expected.lines().zip(found.lines()).skip(1) {
        let ((part, before), (_, now)) = (figure(before)?, figure(now)?);
        if now.abs_diff(before) * 100 > before * TOLERANCE {
            writeln!(changes, "{part}: {now} instead of {before}")?;
        }
    }
    ensure!(
        changes.is_empty(),
        "the instructions per cycle changed by more than {TOLERANCE} %:\n{changes}\
         If this is intended, run `cargo xtask record-instructions` and explain why in the commit message."
    );
    Ok(())
}

/// Records the counts as the baseline.
pub(crate) fn write() -> Result<()> {
    let found = count()?;
    print!("{found}");
    Ok(fs::write(expected(), found)?)
}

/// Fails on unsupported platforms, without valgrind, and with another compiler than the baseline's.
fn require() -> Result<()> {
    ensure!(cfg!(all(target_os = "linux", target_arch = "x86_64")), "requires Linux on x86-64");
    let baseline = fs::read_to_string(expected())?;
    ensure!(
        baseline.starts_with(&compiler()?),
        "requires {}, or a new baseline (cargo xtask record-instructions)",
        baseline.lines().next().unwrap_or(EXPECTED)
    );
    tools::require(&["valgrind"])
}

fn compiler() -> Result<String> {
    Ok(String::from_utf8(cargo::output(Command::new("rustc").arg("--version"))?)?)
}

fn expected() -> PathBuf {
    paths::root().join(EXPECTED)
}

/// Returns the compiler version and one line per part.
fn count() -> Result<String> {
    let mut build = cargo::command(["build", "--quiet", "--profile", "instructions", "--package", PACKAGE]);
    // The variable overrides the profile, and an incremental build inlines less.
    cargo::run(build.env("CARGO_INCREMENTAL", "0"))?;
    let program = paths::target("instructions")?.join(PACKAGE);
    let mut text = compiler()?;
    for (part, times) in PARTS {
        let once = instructions(&program, part, times)?;
        let thrice = instructions(&program, part, 3 * times)?;
        writeln!(text, "{part} {}", thrice.saturating_sub(once) / (2 * times))?;
    }
    Ok(text)
}

/// Counts the instructions of one process.
fn instructions(program: &Path, part: &str, times: u64) -> Result<u64> {
    let mut valgrind = Command::new("valgrind");
    valgrind.args(["--tool=cachegrind", "--cache-sim=no", "--cachegrind-out-file=/dev/null"]);
    let output = valgrind.arg(program).args([part, &times.to_string()]).output()?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{part} ended with {}:\n{stderr}", output.status);
    let counted =
        stderr.lines().find_map(|line| line.split_once("refs:")).context("valgrind counted nothing")?;
    Ok(counted.1.trim().replace(',', "").parse()?)
}

fn figure(line: &str) -> Result<(&str, u64)> {
    let Some((part, figure)) = line.split_once(' ') else {
        bail!("{EXPECTED} has a malformed line: {line:?}")
    };
    Ok((part, figure.parse()?))
}
