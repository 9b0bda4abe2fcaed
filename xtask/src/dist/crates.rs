//! The crates of the client, the server and the CLI, as `cargo publish` would upload them.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::consumer::Consumer;
use super::files;
use super::target::VERSION;
use crate::{cargo, paths};

/// The crates without `publish = false`.
fn names() -> Result<Vec<String>> {
    let metadata = cargo::output(&mut cargo::command(["metadata", "--no-deps", "--format-version", "1"]))?;
    let metadata: Value = serde_json::from_slice(&metadata)?;
    let packages = metadata["packages"].as_array().context("cargo metadata lists no packages")?;
    let published = packages.iter().filter(|package| package["publish"].is_null());
    Ok(published.filter_map(|package| package["name"].as_str().map(str::to_owned)).collect())
}

pub(super) fn package(dist: &Path) -> Result<()> {
    let names = names()?;
    // `check` compiles them.
    let mut package = cargo::command(["package", "--quiet", "--locked", "--no-verify", "--allow-dirty"]);
    cargo::run(package.args(names.iter().flat_map(|name| ["--package", name])))?;
    names.iter().try_for_each(|name| {
        let file = format!("{name}-{VERSION}.crate");
        files::copy(&paths::target("package")?.join(&file), &dist.join(file))
    })
}

pub(super) fn check(consumer: &Consumer, dist: &Path) -> Result<()> {
    let mut manifest = format!(
        r#"package = {{ name = "consumer", edition = "2024" }}
        workspace.members = ["ticketing-server-{VERSION}", "ticketing-cli-{VERSION}"]
        profile.dev = {{ debug = false, incremental = false }}
        dependencies.ticketing = "={VERSION}"
        dependencies.tokio = {{ version = "1", features = ["macros", "rt-multi-thread"] }}
        [patch.crates-io]
        "#
    );
    for name in names()? {
        consumer.extract(&dist.join(format!("{name}-{VERSION}.crate")))?;
        let license = consumer.directory.join(format!("{name}-{VERSION}/LICENSE"));
        ensure!(license.is_file(), "{name} has no LICENSE: add a symbolic link to the repository's");
        if name != "ticketing-cli" {
            manifest += &format!("{name}.path = \"{name}-{VERSION}\"\n");
        }
    }
    consumer.write("Cargo.toml", &manifest)?;
    consumer.write("src/main.rs", &consumer.quick_start("rust")?)?;
    let mut build = cargo::command(["build", "--quiet", "--workspace", "--target-dir", "target"]);
    cargo::reuse_allocator(&mut build)?;
    cargo::run(build.current_dir(&consumer.directory))?;
    consumer.has_programs("target/debug")?;
    consumer.acquires(&mut consumer.command("target/debug/consumer"))
}
