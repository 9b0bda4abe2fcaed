//! Formatters and linters.

use std::process::Command;

use anyhow::{Result, ensure};

use crate::report::Report;
use crate::{cargo, fencing, paths, python, simulation, tools};

/// Packages outside the workspace that depend on the client.
const EXTERNAL_MANIFESTS: [&str; 3] =
    ["examples/seat-sale/shops/rust/Cargo.toml", "protocol/fuzz/Cargo.toml", fencing::RUST];

/// The checks that compile nothing.
pub(crate) fn quick(report: &mut Report) {
    report.step("lock-files", lock_files);
    report.step_if("rustfmt", cargo::require_component("fmt", "rustfmt"), || {
        cargo::run(&mut cargo::command(["fmt", "--all", "--check"]))
    });
    report.step_if("typos", python::require(), || cargo::run(&mut python::tool("typos")?));
    report.step_if("ruff", python::require(), || {
        cargo::run(python::tool("ruff")?.args(["check", "--no-cache"]))
    });
    report.step_if("links", python::require(), || {
        let flags = ["--offline", "--include-fragments", "--no-progress", "--extensions", "md"];
        cargo::run(python::tool("lychee")?.args(flags).args([".", ".github"]))
    });
    report.step_if("shellcheck", tools::require(&["shellcheck"]), || {
        let script = "shellcheck .ci/run tests/manual/*.sh tests/application/cli/*.sh \
                      deploy/*/*.sh deploy/debian/post* deploy/debian/prerm";
        cargo::run(Command::new("sh").args(["-c", script]).current_dir(paths::root()))
    });
}

/// Lints all Rust code, including tests and the code behind the `seeded-faults` features.
pub(crate) fn clippy(report: &mut Report) {
    report.step_if("clippy", cargo::require_component("clippy", "clippy"), || {
        // `--all-targets` omits the targets with `test = false`.
        for targets in [&["--all-targets"][..], &["--test", "chaos", "--test", "c"]] {
            let mut clippy =
                cargo::command(["clippy", "--workspace", "--features", simulation::SEEDED_FAULTS]);
            cargo::run(clippy.args(targets).args(["--", "-D", "warnings"]))?;
        }
        Ok(())
    });
}

/// Builds the API documentation, which checks its links.
pub(crate) fn rustdoc() -> Result<()> {
    cargo::run(cargo::command(["doc", "--workspace", "--no-deps"]).env("RUSTDOCFLAGS", "-D warnings"))
}

/// A new dependency of the client must also appear in the lock files of these packages.
fn lock_files() -> Result<()> {
    for manifest in EXTERNAL_MANIFESTS {
        let update = ["update", "--quiet", "--workspace", "--locked", "--manifest-path", manifest];
        ensure!(
            cargo::run(&mut cargo::command(update)).is_ok(),
            "stale lock file: run `cargo update --workspace --manifest-path {manifest}`"
        );
    }
    Ok(())
}
