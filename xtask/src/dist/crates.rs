//! The crates of the client, the server and the CLI, as `cargo publish` would upload them.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::consumer::Consumer;
use super::files;
use super::target::VERSION;
use crate::{cargo, paths, python};

/// The crates without `publish = false`. `client` is the published name of `ticketing`.
fn names(client: &str) -> Result<Vec<String>> {
    let metadata = cargo::output(&mut cargo::command(["metadata", "--no-deps", "--format-version", "1"]))?;
    let metadata: Value = serde_json::from_slice(&metadata)?;
    let packages = metadata["packages"].as_array().context("cargo metadata lists no packages")?;
    let published = packages.iter().filter(|package| package["publish"].is_null());
    let names = published.filter_map(|package| package["name"].as_str());
    Ok(names.map(|name| if name == "ticketing" { client } else { name }.to_owned()).collect())
}

/// Packages the last commit, in the same kind of export as `deploy/release/publish.py` uploads.
pub(super) fn package(dist: &Path, client: &str) -> Result<()> {
    files::remove_packages(dist, ".crate")?;
    let (names, source) = (names(client)?, tempfile::tempdir()?);
    let mut export = files::command(python::interpreter()?, &paths::root());
    cargo::run(export.args(["deploy/release/export.py", "HEAD", client]).arg(source.path()))?;
    // `check` compiles them.
    let mut package = cargo::command(["package", "--quiet", "--locked", "--no-verify", "--allow-dirty"]);
    package.current_dir(&source).arg("--target-dir=target");
    cargo::run(package.args(names.iter().flat_map(|name| ["--package", name])))?;
    names.iter().try_for_each(|name| {
        let file = format!("{name}-{VERSION}.crate");
        files::copy(&source.path().join("target/package").join(&file), &dist.join(file))
    })
}

pub(super) fn check(consumer: &Consumer, dist: &Path, client: &str) -> Result<()> {
    let mut manifest = format!(
        r#"package = {{ name = "consumer", edition = "2024" }}
        profile.dev = {{ debug = false, incremental = false }}
        dependencies.{client} = "={VERSION}"
        dependencies.tokio = {{ version = "1", features = ["macros", "rt-multi-thread"] }}
        [patch.crates-io]
        "#
    );
    for name in names(client)? {
        consumer.extract(&dist.join(format!("{name}-{VERSION}.crate")))?;
        let license = consumer.directory.join(format!("{name}-{VERSION}/LICENSE"));
        ensure!(license.is_file(), "{name} has no LICENSE: add a symbolic link to the repository's");
        if name != "ticketing-cli" {
            manifest += &format!("{name}.path = \"{name}-{VERSION}\"\n");
        }
    }
    let programs =
        format!(r#"workspace.members = ["ticketing-server-{VERSION}", "ticketing-cli-{VERSION}"]"#);
    consumer.write("Cargo.toml", &format!("{programs}\n{manifest}"))?;
    consumer.write("src/main.rs", &consumer.quick_start("rust")?)?;
    // Cargo's registry can be inside an unrelated repository, such as a home directory under Git.
    let commit =
        "git init --quiet && git -c user.name=test -c user.email= commit --quiet --allow-empty -m test";
    cargo::run(files::command("sh", &consumer.directory).args(["-c", commit]))?;
    cargo::run(&mut in_project(consumer, &["build", "--workspace"]))?;
    consumer.has_programs("target/debug")?;
    for name in ["ticketing", "ticketing-server"] {
        let mut program = Command::new(consumer.directory.join("target/debug").join(name));
        let version = String::from_utf8(cargo::output(program.arg("--version"))?)?;
        ensure!(version == format!("{name} {VERSION}\n"), "an untracked copy reports a commit: {version}");
    }

    consumer.write("Cargo.toml", &manifest)?;
    check_client(consumer, client)
}

/// The client must work, and compile without warnings, with the newest dependencies that it allows.
fn check_client(consumer: &Consumer, name: &str) -> Result<()> {
    // By default, Cargo skips releases that require a newer Rust than the installed one.
    let newest = |args: &[&str]| {
        let mut command = in_project(consumer, args);
        command.env("CARGO_RESOLVER_INCOMPATIBLE_RUST_VERSIONS", "allow");
        command
    };
    cargo::run(&mut newest(&["update"]))?;
    consumer.acquires(newest(&["run"]).env("TICKETING_SERVERS", &consumer.address))?;

    // Cargo reports the warnings of path dependencies. It would hide those of a registry dependency.
    let features = cargo::FENCING_FEATURES.replace("ticketing/", &format!("{name}/"));
    let check = ["check", "--message-format", "json", "--features", &features];
    let mut warnings = String::new();
    for message in
        serde_json::Deserializer::from_slice(&cargo::output(&mut newest(&check))?).into_iter::<Value>()
    {
        warnings += message?["message"]["rendered"].as_str().unwrap_or_default();
    }
    ensure!(warnings.is_empty(), "the client has warnings with the newest dependencies:\n{warnings}");
    Ok(())
}

fn in_project(consumer: &Consumer, args: &[&str]) -> Command {
    let mut command = cargo::command(args);
    command.arg("--quiet").current_dir(&consumer.directory).env("CARGO_TARGET_DIR", "target");
    command
}
