//! Formatters and linters.

use std::ffi::OsStr;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::report::{Report, Unavailable};
use crate::{cargo, conda, deploy, node, paths, python, simulation, tools, version};

const OXLINT: &str = "oxlint@1.99.0";

pub(crate) const FENCING_FEATURES: &str =
    "ticketing/fencing-mysql,ticketing/fencing-postgres,ticketing/fencing-sqlite";

/// The checks that compile nothing.
pub(crate) fn quick(report: &mut Report) {
    report.step("lock-files", lock_files);
    report.step_if("version", version::require(), version::check);
    report.step_if("rustfmt", cargo::require_component("fmt", "rustfmt"), || {
        cargo::run(&mut cargo::command(["fmt", "--all", "--check"]))
    });
    report.step_if("typos", python::require(), || cargo::run(&mut python::tool("typos")?));
    report.step_if("ruff", python::require(), || {
        cargo::run(python::tool("ruff")?.args(["check", "--no-cache"]))
    });
    report.step_if("oxlint", node::require(), || run("npx", &["--yes", OXLINT, "--deny-warnings"]));
    report.step_if("rubocop", tools::require(&["rubocop"]), || {
        let sources = ["bindings/uniffi/ruby", "tests/sdk/application/ruby", "tests/sdk/lifecycle/ruby"];
        run("rubocop", &[&["--lint", "--cache=false"][..], &sources].concat())
    });
    report.step_if("links", python::require(), || {
        let flags = ["--offline", "--include-fragments", "--no-progress", "--extensions", "md"];
        cargo::run(python::tool("lychee")?.args(flags).args([".", ".github"]))
    });
    report.step_if("shellcheck", tools::require(&["shellcheck"]), || {
        let script = "shellcheck .ci/run tests/release/manual/*.sh tests/sdk/application/cli/*.sh tests/sdk/lifecycle/*/*.sh \
                      tests/release/musl/*.sh tests/release/windows/*.sh bindings/go/scripts/*.sh \
                      deploy/*/*.sh deploy/debian/post* deploy/debian/prerm";
        run("sh", &["-c", script])
    });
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

/// The commands that lint all Rust code, including tests and the code behind the `seeded-faults` and `fencing-*`
/// features. They have their own target directory, so that they can run alongside other builds.
pub(crate) fn clippy() -> Result<Vec<Command>> {
    cargo::require_component("clippy", "clippy").context(Unavailable("requires Clippy"))?;
    let workspace = ["--workspace", "--features", simulation::SEEDED_FAULTS];
    // `--all-targets` omits the targets with `test = false`.
    let other_tests = ["--test", "chaos", "--test", "c", "--test", "checker", "--test", "kernel"];
    let selections = [
        [&workspace[..], &["--all-targets"]].concat(),
        [&workspace[..], &other_tests].concat(),
        vec!["--package", "ticketing", "--features", FENCING_FEATURES],
    ];
    let command = |selection| {
        let mut clippy = cargo::command(["clippy", "--target-dir"]);
        clippy.arg(paths::target("clippy")?).args(selection).args(["--", "-D", "warnings"]);
        cargo::reuse_allocator(&mut clippy)?;
        Ok(clippy)
    };
    selections.into_iter().map(command).collect()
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
