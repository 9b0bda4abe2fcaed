//! A Maven repository with the JVM artifacts. The client's jar holds the libraries of all platforms.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;

use super::consumer::Consumer;
use super::files;
use super::target::{Native, VERSION};
use crate::{cargo, paths};

pub(super) const GROUP: &str = "io/github/ticketing-lock";
const QUIET: [&str; 2] = ["--batch-mode", "--quiet"];

pub(super) fn package(natives: &[Native], repository: &Path) -> Result<()> {
    let project = files::sources(&["bindings/java"])?.join("bindings/java");
    // Unlike resources, these files stay out of the source jar.
    let classes = project.join("client/target/classes/io/github/ticketinglock");
    for native in natives {
        let resource = classes.join(native.target.jar()).join(native.target.library("ticketing_jni"));
        files::copy(&native.library("ticketing_jni"), &resource)?;
    }
    let mut deploy = files::command("mvn", &project);
    deploy.args(QUIET).args(["deploy", "--activate-profiles", "spring,documentation", "--also-make"]);
    deploy.args(["--projects", "client,junit,kotlin,spring-boot-starter"]);
    deploy.args(["-Dticketing.prebuilt=none", "-Dmaven.test.skip", "-Dmaven.install.skip"]);
    cargo::run(deploy.arg(format!("-DaltDeploymentRepository=dist::file://{}", repository.display())))
}

/// A local repository without earlier builds of this version, which Maven would prefer.
pub(super) fn cache() -> Result<PathBuf> {
    let cache = paths::target("dist")?.join("maven-cache");
    files::empty(cache.join(GROUP))?;
    Ok(cache)
}

pub(super) fn check(consumer: &Consumer, repository: &Path) -> Result<()> {
    consumer.write("pom.xml", &files::read("tests/release/packages/pom.xml")?)?;
    consumer.write("Main.java", &consumer.quick_start("java")?)?;
    consumer.write("Spring.java", &files::read("tests/release/packages/Spring.java")?)?;
    consumer.write(
        "src/Main.kt",
        &(files::read("tests/release/packages/Main.kt")? + &consumer.quick_start("kotlin")?),
    )?;

    let mut compile = consumer.command("mvn");
    compile.args(QUIET).args(["kotlin:compile", "dependency:build-classpath"]);
    compile.arg(format!("-Dmaven.repo.local={}", cache()?.display()));
    compile.arg(format!("-Dticketing.repository=file://{}", repository.display()));
    cargo::run(compile.arg(format!("-Dticketing.version={VERSION}")))?;

    let classpath = fs::read_to_string(consumer.directory.join("classpath"))? + ":target/classes";
    ["Main.java", "MainKt", "Spring.java"].into_iter().try_for_each(|main| {
        consumer.acquires(
            consumer
                .command("java")
                .args(["--enable-native-access=ALL-UNNAMED", main])
                .env("CLASSPATH", &classpath),
        )
    })
}
