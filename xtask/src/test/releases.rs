//! Checks compatibility with earlier releases, which are built from the git history.

use std::env::consts::EXE_SUFFIX;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};

use super::nextest;
use crate::{cargo, paths};

/// The chaos tests that need the servers of [`RELEASES`], as a nextest filterset.
pub(crate) const UPGRADE_TESTS: &str = "binary(=chaos) & test(upgrade::)";

/// The crates with a stable Rust API, and the optional features that are part of it.
const PUBLIC_CRATES: [(&str, &[&str]); 3] = [
    ("ticketing", &["fencing-mysql", "fencing-postgres", "fencing-sqlite"]),
    ("ticketing-protocol", &[]),
    ("ticketing-server", &[]),
];

/// The types of internal crates that the API of `ticketing-server` exposes, directly or through each other.
/// cargo-semver-checks does not follow a type into another crate.
const EXPOSED_TYPES: [(&str, &str); 4] = [
    (
        "ticketing-cluster",
        "BadRoundTrip BadSlots DataDirError NodeId Slot Slots StartError StateDirError Timing",
    ),
    ("ticketing-engine", "Limits"),
    ("ticketing-inputs", "Invisible"),
    (
        "ticketing-peer",
        "ClusterId Config FileError Limits PairError PeerCertificates PeerTls PeerTlsError PeerTlsFiles \
         Secret SecretTooShort",
    ),
];

pub(super) struct Release {
    commit: &'static str,
    /// The environment variable that gives the tests the path of its server.
    variable: &'static str,
    /// Its fastest Cargo profile, and the directory of that profile's output.
    profile: (&'static str, &'static str),
}

/// The previous release.
pub(super) const LATEST: Release = Release {
    commit: "4af68761d20dfd6df84194f706f3952b34af2666",
    variable: "TICKETING_LATEST_SERVER",
    profile: ("dev", "debug"),
};

/// Oldest first.
const RELEASES: [Release; 9] = [
    Release {
        commit: "a623301d9a28e57dd01942ae0f23d382ea1c5391",
        variable: "TICKETING_LEVEL_1_SERVER",
        profile: ("quick", "quick"),
    },
    Release {
        commit: "b8d98caa4e3464ca26a14ea0634f7126b5e48257",
        variable: "TICKETING_LEVEL_2_SERVER",
        profile: ("dev", "debug"),
    },
    Release {
        commit: "efcf43e9058ad77931a60bce530d798343374b2b",
        variable: "TICKETING_LEVEL_4_SERVER",
        profile: ("dev", "debug"),
    },
    Release {
        commit: "ed81651a0eabb1b00d3b9fb274f4b37ef8aa7003",
        variable: "TICKETING_LEVEL_5_SERVER",
        profile: ("dev", "debug"),
    },
    Release {
        commit: "cae7385e889656da0ef8e56f9fa44c59b7d8cf75",
        variable: "TICKETING_0_4_SERVER",
        profile: ("dev", "debug"),
    },
    Release {
        commit: "6c62af6980521eca02e504ae4d34b2934504aa7b",
        variable: "TICKETING_0_5_SERVER",
        profile: ("dev", "debug"),
    },
    Release {
        commit: "b48823f8ea55f5c11ebbed2d96b7a5ab6e5ede36",
        variable: "TICKETING_0_6_SERVER",
        profile: ("dev", "debug"),
    },
    Release {
        commit: "3292a725e4456dd7f1bc421b9bedac19a78aa6d5",
        variable: "TICKETING_0_7_SERVER",
        profile: ("dev", "debug"),
    },
    LATEST,
];

/// Fails unless this clone has the releases in its history.
pub(crate) fn require() -> Result<()> {
    for Release { commit, .. } in RELEASES {
        let is_known = cargo::succeeds(&mut git(&["cat-file", "-e", commit]));
        ensure!(is_known, "requires commit {commit} (git fetch --unshallow)");
    }
    Ok(())
}

/// Upgrades each release's clusters under load, and opens the data directories that it wrote.
pub(crate) fn upgrade() -> Result<()> {
    let mut tests = nextest::command(&["--test", "chaos"], "all", UPGRADE_TESTS)?;
    for release in &RELEASES {
        tests.env(release.variable, release.build_server()?);
    }
    cargo::run(&mut tests)
}

/// Compares the public Rust APIs with those of the latest release.
pub(crate) fn semver() -> Result<()> {
    cargo::install_plugin("semver-checks")?;
    let baseline = LATEST.source()?;
    let check = |name: &str| -> Result<Command> {
        // By default, 0.1 to 0.2 counts as a major release, which would allow every change.
        let mut check = cargo::plugin("semver-checks", &["--release-type", "minor", "--default-features"])?;
        check.args(["--package", name]).arg("--baseline-root").arg(&baseline);
        cargo::reuse_allocator(&mut check)?;
        Ok(check)
    };
    for (name, features) in PUBLIC_CRATES {
        cargo::run(check(name)?.args(features.iter().flat_map(|feature| ["--features", feature])))?;
    }
    for (name, types) in EXPOSED_TYPES {
        let output = check(name)?.args(["--color", "never"]).stderr(Stdio::inherit()).output()?;
        let report = String::from_utf8_lossy(&output.stdout);
        ensure!(
            output.status.success() || changes(&report).next().is_some(),
            "cannot check {name}:\n{report}"
        );
        let breaking = changes(&report).filter(|change| mentions(change, types)).collect::<Vec<_>>();
        ensure!(breaking.is_empty(), "{name} changed a type that is exposed: {breaking:#?}\n{report}");
    }
    Ok(())
}

/// The lines of a cargo-semver-checks report that each describe one breaking change.
fn changes(report: &str) -> impl Iterator<Item = &str> {
    report.split("Failed in:\n").skip(1).flat_map(|list| list.lines().take_while(|line| !line.is_empty()))
}

fn mentions(change: &str, types: &str) -> bool {
    change
        .split(|letter: char| !letter.is_alphanumeric())
        .any(|word| types.split(' ').any(|name| name == word))
}

impl Release {
    /// Returns the path of its server, building it on first use.
    fn build_server(&self) -> Result<PathBuf> {
        let name = format!("ticketing-server{EXE_SUFFIX}");
        let server = self.directory()?.join(&name);
        if !server.is_file() {
            // The releases have most of their dependencies in common.
            let target = paths::target("released")?.join("target");
            let mut build = cargo::command(["build", "--quiet", "--locked", "--package", "ticketing-server"]);
            cargo::reuse_allocator(build.args(["--profile", self.profile.0]))?;
            cargo::run(build.current_dir(self.source()?).arg("--target-dir").arg(&target))?;
            fs::copy(target.join(self.profile.1).join(name), &server)?;
        }
        Ok(server)
    }

    /// Extracts its source and returns the directory.
    fn source(&self) -> Result<PathBuf> {
        let source = self.directory()?.join("source");
        self.export(&[], &source).map(|()| source)
    }

    /// Extracts the files of these pathspecs, or all files. They get the current time, because Cargo would otherwise
    /// reuse the build of another release.
    pub(super) fn export(&self, pathspecs: &[&str], directory: &Path) -> Result<()> {
        fs::create_dir_all(directory)?;
        let mut archive = git(&["archive", self.commit]).args(pathspecs).stdout(Stdio::piped()).spawn()?;
        let files = archive.stdout.take().context("git has no standard output")?;
        cargo::run(Command::new("tar").arg("-xm").current_dir(directory).stdin(files))?;
        ensure!(archive.wait()?.success(), "git could not export {}", self.commit);
        Ok(())
    }

    fn directory(&self) -> Result<PathBuf> {
        Ok(paths::target("released")?.join(self.commit))
    }
}

fn git(args: &[&str]) -> Command {
    let mut git = Command::new("git");
    git.args(args).current_dir(paths::root()).stdin(Stdio::null());
    git
}
