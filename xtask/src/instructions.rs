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

/// The iteration count of the part `commit`, which has one count for the leader and one for a follower.
const COMMITS: u64 = 1_000;

/// The system calls of a commit. The simulated kernel implements them in the process, so they must be excluded.
/// None of them may call another, because that would turn counting on again.
const SYSTEM_CALLS: [&str; 5] = ["clock_gettime", "epoll_wait", "getsockopt", "recv", "send"];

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
    let (once, thrice) = (node_instructions(&program, COMMITS)?, node_instructions(&program, 3 * COMMITS)?);
    for ((role, once), thrice) in ["leader", "follower"].into_iter().zip(once).zip(thrice) {
        writeln!(text, "{role} {}", thrice.saturating_sub(once) / (2 * COMMITS))?;
    }
    Ok(text)
}

/// Counts the instructions of the leader, and the average of the two followers.
fn node_instructions(program: &Path, commits: u64) -> Result<[u64; 2]> {
    let directory = tempfile::tempdir()?;
    let mut valgrind = Command::new("valgrind");
    valgrind.args(["--tool=callgrind", "--separate-threads=yes"]);
    valgrind.arg(format!("--callgrind-out-file={}", directory.path().join("thread").display()));
    // In this order, because each toggle resets the initial state.
    valgrind.args(SYSTEM_CALLS.map(|name| format!("--toggle-collect={name}"))).arg("--collect-atstart=yes");
    run(valgrind, program, "commit", commits)?;
    let mut threads = Vec::new();
    for file in fs::read_dir(directory.path())? {
        let profile = fs::read_to_string(file?.path())?;
        if let Some(total) = profile.lines().find_map(|line| line.strip_prefix("totals: ")) {
            threads.push(total.parse::<u64>()?);
        }
    }
    // Each node has one busy thread, and the leader's is the busiest.
    threads.sort_unstable();
    let [.., first, second, leader] = threads[..] else { bail!("valgrind counted fewer than three threads") };
    Ok([leader, first.midpoint(second)])
}

/// Counts the instructions of one process.
fn instructions(program: &Path, part: &str, times: u64) -> Result<u64> {
    let mut valgrind = Command::new("valgrind");
    valgrind.args(["--tool=cachegrind", "--cache-sim=no", "--cachegrind-out-file=/dev/null"]);
    let stderr = run(valgrind, program, part, times)?;
    let counted =
        stderr.lines().find_map(|line| line.split_once("refs:")).context("valgrind counted nothing")?;
    Ok(counted.1.trim().replace(',', "").parse()?)
}

/// Runs a part under valgrind, and returns its standard error.
fn run(mut valgrind: Command, program: &Path, part: &str, times: u64) -> Result<String> {
    let output = valgrind.arg(program).args([part, &times.to_string()]).output()?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{part} ended with {}:\n{stderr}", output.status);
    Ok(stderr.into_owned())
}

fn figure(line: &str) -> Result<(&str, u64)> {
    let Some((part, figure)) = line.split_once(' ') else {
        bail!("{EXPECTED} has a malformed line: {line:?}")
    };
    Ok((part, figure.parse()?))
}
