//! Rolling upgrades from the releases that every later one must stay compatible with.

use std::env::{self, consts::EXE_SUFFIX};
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};

use crate::cargo;

/// A release, built from the history of this repository.
struct Release {
    commit: &'static str,
    /// The environment variable that gives the tests the path of its server.
    variable: &'static str,
    /// Its fastest Cargo profile, and the directory of that profile's output.
    profile: (&'static str, &'static str),
}

const RELEASES: [Release; 2] = [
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
];

/// Checks that this clone has the releases in its history.
pub(crate) fn find() -> Result<()> {
    for Release { commit, .. } in RELEASES {
        let mut git = git(&["cat-file", "-e", commit]);
        let found = git.stderr(Stdio::null()).status().is_ok_and(|status| status.success());
        ensure!(found, "{commit} is not in this clone (git fetch --unshallow)");
    }
    Ok(())
}

/// Builds their servers, which takes longer than the tests do.
pub(crate) fn build() -> Result<()> {
    RELEASES.iter().try_for_each(Release::build)
}

/// Upgrades clusters under load.
pub(crate) fn test() -> Result<()> {
    build()?;
    let mut test =
        cargo::command(["test", "--workspace", "--test", "cluster", "chaos::upgrade::", "--", "--ignored"]);
    for release in &RELEASES {
        test.env(release.variable, release.server()?);
    }
    cargo::run(&mut test)
}

impl Release {
    fn build(&self) -> Result<()> {
        if self.server()?.is_file() {
            return Ok(());
        }
        let source = self.directory()?.join("source");
        fs::create_dir_all(&source)?;
        let mut archive = git(&["archive", self.commit]).stdout(Stdio::piped()).spawn()?;
        let files = archive.stdout.take().context("git has no standard output")?;
        cargo::run(Command::new("tar").arg("-x").current_dir(&source).stdin(files))?;
        ensure!(archive.wait()?.success(), "git could not export {}", self.commit);
        let mut build = cargo::command(["build", "--quiet", "--locked", "--package", "ticketing-server"]);
        build.args(["--profile", self.profile.0]);
        cargo::reuse_allocator(&mut build)?;
        cargo::run(build.current_dir(source).arg("--target-dir").arg(self.directory()?))
    }

    fn server(&self) -> Result<PathBuf> {
        Ok(self.directory()?.join(self.profile.1).join(format!("ticketing-server{EXE_SUFFIX}")))
    }

    /// Inside the workspace's target directory.
    fn directory(&self) -> Result<PathBuf> {
        let program = env::current_exe()?;
        let profile = program.parent().context("this program has no parent directory")?;
        Ok(profile.with_file_name("released").join(self.commit))
    }
}

fn git(args: &[&str]) -> Command {
    let mut git = Command::new("git");
    git.args(args).current_dir(cargo::root()).stdin(Stdio::null());
    git
}
