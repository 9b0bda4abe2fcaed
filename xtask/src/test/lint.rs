//! Formatters and linters.

use std::ffi::OsStr;
use std::process::Command;

use anyhow::{Result, ensure};

use super::rust::SEEDED_FAULTS;
use crate::cargo::{self, FENCING_FEATURES};
use crate::report::Report;
use crate::{conda, deploy, go, java, node, paths, python, version};

const OXLINT: &str = "oxlint@1.101.0";

pub(super) fn steps(report: &mut Report) {
    report.step("lock-files", lock_files);
    report.step_if("version", version::require(), version::check);
    report.step_if("rustfmt", cargo::require_component("fmt", "rustfmt"), || {
        cargo::run(&mut cargo::command(["fmt", "--all", "--check"]))
    });
    report.step("typos", || cargo::run(&mut python::tool("typos")?));
    report.step("ruff", || cargo::run(python::tool("ruff")?.args(["check", "--no-cache"])));
    report.step("oxlint", || run("npx", &["--yes", OXLINT, "--deny-warnings"]));
    report.step("rubocop", || {
        let sources = ["bindings/uniffi/ruby", "tests/sdk/application/ruby", "tests/sdk/lifecycle/ruby"];
        run("rubocop", &[&["--lint", "--cache=false"][..], &sources].concat())
    });
    report.step("links", || {
        let flags = ["--offline", "--include-fragments", "--no-progress", "--extensions", "md"];
        cargo::run(python::tool("lychee")?.args(flags).args([".", ".github"]))
    });
    report.step("shellcheck", || {
        let script = "shellcheck .ci/run tests/release/manual/*.sh tests/sdk/application/cli/*.sh tests/sdk/lifecycle/*/*.sh \
                      tests/release/musl/*.sh tests/release/publication/*.sh tests/release/windows/*.sh \
                      bindings/go/scripts/*.sh \
                      deploy/*/*.sh deploy/debian/post* deploy/debian/prerm examples/shop/*/run";
        run("sh", &["-c", script])
    });
    report.step_if("clippy", cargo::require_component("clippy", "clippy"), clippy);
}

pub(super) fn sdk_steps(report: &mut Report) {
    report.step("python", python::check);
    report.step("node", node::check);
    report.step("go", go::check);
    report.step("java", java::check);
}

/// Validates the GitHub workflows and the Compose file, and checks that the Kubernetes manifests match the chart.
pub(crate) fn configuration(report: &mut Report) {
    let compose = ["--file", "deploy/docker/compose.yaml", "--profile", "init", "config", "--quiet"];
    for (name, args) in [("actionlint", &[][..]), ("docker-compose", &compose)] {
        let program = conda::Program { name, package: name, probe: &["--version"] };
        report.step_if(name, program.require(), || run(program.install()?, args));
    }
    report.step_if("helm", deploy::HELM.require(), || {
        cargo::run(
            deploy::script("deploy/helm/render.sh")?.arg("--check").env("HELM", deploy::HELM.install()?),
        )
    });
}

fn run(program: impl AsRef<OsStr>, args: &[&str]) -> Result<()> {
    cargo::run(Command::new(program).args(args).current_dir(paths::root()))
}

/// Lints all Rust code, including tests and the code behind the `seeded-faults` and `fencing-*`
/// features. It has its own target directory, so that it can run alongside other builds.
fn clippy() -> Result<()> {
    let workspace = ["--workspace", "--features", SEEDED_FAULTS];
    // `--all-targets` omits the targets with `test = false`.
    let other_tests = ["--test", "chaos", "--test", "c", "--test", "checker", "--test", "kernel"];
    let selections = [
        [&workspace[..], &["--all-targets"]].concat(),
        [&workspace[..], &other_tests].concat(),
        vec!["--package", "ticketing", "--features", FENCING_FEATURES],
        // The SDKs embed the server without its default features.
        vec!["--package", "ticketing-server", "--no-default-features"],
    ];
    selections.into_iter().try_for_each(|selection| {
        let mut clippy = cargo::command(["clippy", "--target-dir"]);
        clippy.arg(paths::target("clippy")?).args(selection).args(["--", "-D", "warnings"]);
        cargo::run(cargo::omit_allocator(&mut clippy)?)
    })
}

/// Builds the API documentation, which checks its links.
pub(crate) fn rustdoc() -> Result<()> {
    let mut doc = cargo::command(["doc", "--workspace", "--no-deps", "--features", FENCING_FEATURES]);
    cargo::run(doc.env("RUSTDOCFLAGS", "-D warnings"))
}

/// A new dependency of the client must also appear in the lock files of these packages.
fn lock_files() -> Result<()> {
    for manifest in version::EXTERNAL_MANIFESTS {
        let update = ["update", "--quiet", "--workspace", "--locked", "--manifest-path", manifest];
        ensure!(
            cargo::run(&mut cargo::command(update)).is_ok(),
            "stale lock file: run `cargo update --workspace --manifest-path {manifest}`"
        );
    }
    Ok(())
}
