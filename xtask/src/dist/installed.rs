//! Runs the SDKs' own tests and the lifecycle test against the installed release files.
//!
//! A temporary directory has the layout of the checkout, so the tests run unchanged. It receives only tests and
//! documents. The installed packages take the place of the SDKs' sources and of the debug builds.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use serde_json::Value;

use super::consumer::Consumer;
use super::target::VERSION;
use super::{c, files, gem, go, maven, npm};
use crate::python::{self, Venv};
use crate::report::Report;
use crate::test::conformance;
use crate::{cargo, java, node, paths, tools, uniffi};

/// Git pathspecs. The Go module contains its other tests.
const TESTS: &[&str] = &[
    "*.md",
    "Cargo.toml",
    "bindings/go/internal/conformance",
    "bindings/java/*/pom.xml",
    "bindings/java/client/src/main/javadoc",
    "bindings/java/kotlin/src/test",
    "bindings/java/tests",
    "bindings/node/test",
    "bindings/python/pyproject.toml",
    "bindings/python/tests",
    "bindings/uniffi/ruby/test",
    "examples/jobs",
    "examples/testing",
    "tests/sdk/conformance/scenarios",
    "tests/sdk/lifecycle",
    // These need the sources.
    ":!bindings/python/tests/test_package.py",
    ":!bindings/python/tests/test_types.py",
    ":!tests/sdk/lifecycle/rust",
];

/// Where the tests look for programs.
const BIN: &str = "target/debug";

/// The only debug builds in the directory. Neither is part of a release.
const HARNESSES: [&str; 2] = ["ticketing-scripted-server", "ticketing-lifecycle"];

/// `name` is the client's name in the registries.
pub(super) fn steps(report: &mut Report, dist: &Path, name: &str) {
    let mut installed = None;
    report.step("release/install", || Installed::create(dist, name).map(|it| installed = Some(it)));
    let Some(it) = installed else { return };
    report.step("release/python", || it.test_python());
    report.step("release/node", || it.test_node());
    report.step("release/nextjs", || npm::check_nextjs(&Consumer::start(dist)?, dist, name, "ticketing"));
    report.step("release/go", || it.test_go());
    report.step("release/jvm", || it.conforms(&["java"], || it.test_jvm()));
    report.step("release/ruby", || it.conforms(&["ruby"], || it.run(&uniffi::gem_tests()?)));
    report.step_if("release/c", tools::require(&["g++", "valgrind"]), || {
        it.conforms(&["c", "c-blocking", "c-queue"], || it.test_c())
    });
    report.step_if("release/lifecycle", tools::require_root(), || it.test_lifecycle());
}

struct Installed {
    consumer: Consumer,
    c_prefix: PathBuf,
    venv: Venv,
}

impl Installed {
    fn create(dist: &Path, name: &str) -> Result<Self> {
        let consumer = Consumer::start(dist)?;
        let (root, bin) = (&consumer.directory, consumer.directory.join(BIN));
        let copy = |from: &Path, to| cargo::run(consumer.command("cp").arg("-R").arg(from.join(".")).arg(to));
        copy(&files::sources(TESTS)?, ".")?;

        cargo::build_all(&[])?;
        HARNESSES.iter().try_for_each(|name| files::copy(&paths::program(name)?, &bin.join(name)))?;
        copy(&consumer.prefix.path().join("bin"), BIN)?;

        let c_prefix = c::install(&consumer, dist)?;
        copy(&c_prefix.join("include"), "bindings/c/include")?;
        symlink(c_prefix.join("lib/libticketing.so"), bin.join("libticketing_c.so"))?;

        let venv = Venv::at(root.join("target/python"));
        venv.install(python::TEST_REQUIREMENTS)?;
        cargo::run(venv.pip_install().args([name, "--no-index", "--find-links"]).arg(dist))?;

        let manifest: Value = serde_json::from_str(&files::read("bindings/node/package.json")?)?;
        npm::install(&consumer, dist, &[(name, "ticketing")], Some(&manifest["devDependencies"]))?;
        copy(&root.join("node_modules/ticketing"), "bindings/node")?;

        copy(&go::download(&consumer, &dist.join("go"))?, "bindings/go")?;
        gem::install(&consumer, dist, name, &root.join("target/uniffi/home"))?;
        install_jars(&consumer, &dist.join("maven"))?;
        Ok(Self { consumer, c_prefix, venv })
    }

    /// Runs `tests`, and fails if a runner missed a conformance case.
    fn conforms(&self, runners: &[&str], tests: impl FnOnce() -> Result<()>) -> Result<()> {
        conformance::check_in(&self.consumer.directory.join("target/conformance"), runners, tests)
    }

    fn test_python(&self) -> Result<()> {
        let mut pytest = self.venv.command("python");
        pytest.args(["-m", "pytest", "--quiet", "--numprocesses=4", "--ignore=tests/frameworks"]);
        self.run(pytest.current_dir(paths::root().join("bindings/python")))
    }

    fn test_node(&self) -> Result<()> {
        // A released addon has no injected faults.
        self.run(node::sdk_tests()?.env_remove("TICKETING_FAULTY_ADDON"))
    }

    fn test_go(&self) -> Result<()> {
        let directory = paths::target("go")?;
        let commands = [crate::go::test_builds(&directory)?, crate::go::sdk_tests(&directory)?];
        commands.iter().flatten().try_for_each(|command| self.run(command))
    }

    fn test_jvm(&self) -> Result<()> {
        // That test reads the comments in the sources.
        let tests =
            ["-Dtest=*Test,!DocsTest#plainAcquiresLeadToHold", "-Dsurefire.failIfNoSpecifiedTests=false"];
        self.run(java::maven()?.args(["test", "--fail-at-end"]).args(tests))
    }

    /// The harness is a Rust test, which compiles the C programs in the prefix.
    fn test_c(&self) -> Result<()> {
        let mut tests = cargo::command(["test", "--workspace", "--test", "c", "--"]);
        tests.args(["--include-ignored", "--test-threads=2", "--skip=package::"]);
        cargo::run(self.configure(tests.env("TICKETING_C_PREFIX", &self.c_prefix)))
    }

    /// Omits the framework adapters, which contain no native code.
    fn test_lifecycle(&self) -> Result<()> {
        let directory = self.consumer.directory.join("tests/sdk/lifecycle");
        let mut test = Command::new(paths::program("ticketing-lifecycle")?);
        for entry in fs::read_dir(&directory)? {
            let Ok(text) = fs::read(entry?.path().join("subjects.json")) else { continue };
            for subject in serde_json::from_slice::<Vec<Value>>(&text)? {
                let name = subject["name"].as_str().filter(|_| subject["form"] != "adapter");
                test.args(name.map(|name| format!("--subjects={name}")));
            }
        }
        self.run(test.arg("--directory").arg(directory))
    }

    /// Runs a command that was built for the checkout, with all of its paths moved to the temporary directory.
    fn run(&self, original: &Command) -> Result<()> {
        let root = &self.consumer.directory;
        let moves = [(paths::target("")?, root.join("target/")), (paths::root(), root.clone())];
        let relocate = |text: &OsStr| -> OsString {
            let replace = |text: String, (from, to): &(PathBuf, PathBuf)| {
                text.replace(&*from.to_string_lossy(), &to.to_string_lossy())
            };
            moves.iter().fold(text.to_string_lossy().into_owned(), replace).into()
        };
        let mut command = self.consumer.command(&relocate(original.get_program()).to_string_lossy());
        command.args(original.get_args().map(relocate));
        command.envs(original.get_envs().filter_map(|(name, value)| Some((name, relocate(value?)))));
        if let Some(directory) = original.get_current_dir() {
            command.current_dir(relocate(directory.as_os_str()));
        }
        cargo::run(self.configure(&mut command))
    }

    fn configure<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        let bin = self.consumer.directory.join(BIN);
        command
            .env_remove("TICKETING_SERVERS")
            .env("TICKETING_SERVER_BIN", bin.join("ticketing-server"))
            .env("TICKETING_SCRIPTED_SERVER_BIN", bin.join("ticketing-scripted-server"))
            .env("CONFORMANCE_WIRE_VARIANTS", "skip")
    }
}

/// Makes Maven resolve the client and the JUnit extension from the release.
fn install_jars(consumer: &Consumer, repository: &Path) -> Result<()> {
    let cache = maven::cache()?;
    cargo::run(consumer.command("cp").arg("-R").arg(repository.join(".")).arg(&cache))?;
    consumer.write(".mvn/maven.config", &format!("-Dmaven.repo.local={}", cache.display()))?;
    let parent = files::read("bindings/java/pom.xml")?;
    let parent = parent.replace("<module>client</module>", "").replace("<module>junit</module>", "");
    consumer.write("bindings/java/pom.xml", &parent)?;

    let jar = |name| cache.join(format!("{}/{name}/{VERSION}/{name}-{VERSION}.jar", maven::GROUP));
    // The Java subjects of the lifecycle test read this file.
    consumer.write("tests/sdk/application/java/target/classpath", &jar("ticketing").to_string_lossy())?;
    // The Kotlin tests are in the SDK's own module, which cannot depend on its jar.
    let classes = files::empty(consumer.directory.join("bindings/java/kotlin/target/classes"))?;
    cargo::run(files::command("jar", &classes).arg("xf").arg(jar("ticketing-kotlin")))
}
