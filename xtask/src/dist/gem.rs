//! The Ruby SDK: one gem per platform.

use std::path::Path;

use anyhow::Result;

use super::consumer::Consumer;
use super::files;
use super::target::{Native, System, Target, VERSION};
use crate::cargo;

const SOURCES: &str = "bindings/uniffi/ruby";
const LIBRARY: &str = "ticketing_uniffi";

fn name(target: Target) -> String {
    format!("ticketing-{VERSION}-{}", target.gem())
}

pub(super) fn package(native: &Native, dist: &Path) -> Result<()> {
    // The Ruby SDK does not support Windows.
    if native.target.system == System::Windows {
        return Ok(());
    }
    let root = files::sources(&[SOURCES, "Cargo.toml", "LICENSE"])?;
    let gem = root.join(SOURCES);
    let lib = gem.join("lib/ticketing");
    files::copy(&root.join("LICENSE"), &gem.join("LICENSE"))?;
    files::copy(&native.directory.join("ruby/ticketing_uniffi.rb"), &lib.join("ticketing_uniffi.rb"))?;
    files::copy(&native.library(LIBRARY), &lib.join(native.target.library(LIBRARY)))?;

    let mut build = files::command("gem", &gem);
    build.args(["build", "ticketing.gemspec", "--output"]).arg(dist.join(name(native.target) + ".gem"));
    cargo::run(build.env("TICKETING_GEM_PLATFORM", native.target.gem()))
}

pub(super) fn install(consumer: &Consumer, dist: &Path, home: &Path) -> Result<()> {
    let mut install = consumer.command("gem");
    install.args(["install", "--local", "--no-document"]).arg(dist.join(name(Target::host()?) + ".gem"));
    cargo::run(install.env("GEM_HOME", home))
}

pub(super) fn check(consumer: &Consumer, dist: &Path) -> Result<()> {
    let (target, home) = (Target::host()?, consumer.directory.join("home"));
    install(consumer, dist, &home)?;

    let mut program = consumer.command("ruby");
    consumer.acquires(program.args(["-e", &consumer.quick_start("ruby")?]).env("GEM_HOME", &home))?;

    let lib = home.join("gems").join(name(target)).join("lib/ticketing");
    consumer.rejects_library(&mut program, &lib.join("library.rb"), &lib.join(target.library(LIBRARY)))
}
