//! Runs the previous release's own tests against this build.
//!
//! A copy of the workspace receives that release's tests from git, and the SDKs that have just been built.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::Value;

use super::releases::LATEST;
use crate::python::{self, Venv};
use crate::report::Report;
use crate::{cargo, go, java, node, paths};

/// Git pathspecs of the release's tests, their harness, and the pages whose programs they run.
const OVERLAY: [&str; 12] = [
    "bindings/python/tests",
    "bindings/node/test",
    "bindings/go/*_test.go",
    "bindings/go/internal/testproxy",
    "bindings/java/*/src/test/*",
    "cli/tests",
    "tests/sdk/conformance/scenarios",
    "tests/sdk/frameworks/node/*.mjs",
    "tests/support/Cargo.toml",
    "tests/support/src",
    "*.md",
    "*/overview.html",
];

/// The native libraries in the SDKs' directories, which git ignores.
const LIBRARIES: [&str; 4] =
    ["--others", "bindings/go/internal/native", ":(glob)bindings/node/*.node", ":!*_test.go"];

const EXCEPTIONS: &str = "tests/release/compatibility-exceptions.txt";

/// The only reasons for which a released test may fail.
const KINDS: [&str; 4] = ["internals", "reworded message", "newly accepted input", "corrected result"];

/// A released test that does not run. `test` is `*` for a whole file.
#[derive(Debug, PartialEq, Eq)]
struct Exception<'a> {
    file: &'a str,
    test: &'a str,
}

pub(super) fn test() -> Result<()> {
    let text = fs::read_to_string(paths::root().join(EXCEPTIONS))?;
    let exceptions = parse(&text)?;
    let tree = &paths::target("compatibility")?.join("source");
    overlay(tree, &exceptions)?;
    let skipped = |directory: &'static str| {
        exceptions.iter().filter(move |it| it.file.starts_with(directory) && it.test != "*")
    };
    let names = |directory| skipped(directory).map(|it| escape(it.test)).collect::<Vec<_>>().join("|");
    // Node.js 20 has no `--test-skip-pattern`. Later releases also match the root, and then run every test.
    let node_filter = |directory| format!("--test-name-pattern=^(?!(<root>||{})$)", names(directory));
    let go_filter = format!("-test.skip=^({})$", names("bindings/go"));
    Report::run(|report| {
        report.step("python", || run(tree, &mut Venv::new(python::TEST_VENV)?.sdk_tests()?));
        // The released tests are typed programs that use the package.
        report.step("python-types", || {
            run(tree, python::pytest()?.args(["tests/test_types.py", "-k", "its_users"]))
        });
        report.step("python-frameworks", || {
            python::install_frameworks()?;
            run(tree, &mut Venv::new(python::TEST_VENV)?.framework_tests()?)
        });
        report.step("node", || cargo::run(&mut node::released_tests(tree, &node_filter("bindings/node"))?));
        report.step("node-frameworks", || {
            let directory = tree.join(node::FRAMEWORKS);
            let mut install = node::install_command(Path::new("node"))?;
            cargo::run(install.arg("--ignore-scripts").current_dir(&directory))?;
            cargo::run(node::framework_tests(&directory)?.args(["--", &node_filter(node::FRAMEWORKS)]))
        });
        report.step("go", || {
            go::test_builds(tree)?.iter_mut().try_for_each(|build| run(tree, build))?;
            go::sdk_tests(tree)?.iter_mut().try_for_each(|tests| run(tree, tests.arg(&go_filter)))
        });
        report.step("go-adapters", || {
            go::ADAPTERS.iter().try_for_each(|module| run(tree, go::module_tests(module)?.arg(&go_filter)))
        });
        report.step("java", || {
            let exclude = |it: &Exception| format!(",!{}#{}", stem(it.file), it.test);
            let tests = format!("-Dtest=*Test{}", skipped("bindings/java").map(exclude).collect::<String>());
            // A released program may use an item that is deprecated by now.
            let build = ["--quiet", "package", "-DskipTests", "-Dmaven.compiler.failOnWarning=false"];
            run(tree, java::maven()?.args(build).arg("-Pspring"))?;
            run(
                tree,
                java::maven()?.args(java::TEST_GOALS).args([
                    "-Pspring",
                    &tests,
                    "-Dsurefire.failIfNoSpecifiedTests=false",
                ]),
            )
        });
        report.step("cli", || {
            let mut tests = cargo::command(["test", "--package", "ticketing-cli", "--test", "cli", "--"]);
            tests.args(skipped("cli").map(|it| format!("--skip={}::{}", stem(it.file), it.test)));
            tests.env("TICKETING_SERVER_BIN", paths::program("ticketing-server")?);
            // `--version` names a commit only in a checkout.
            tests.env("GIT_DIR", paths::root().join(".git")).env("GIT_WORK_TREE", tree);
            run(tree, tests.env("CARGO_TARGET_DIR", tree.with_file_name("target")))
        });
    })
}

fn overlay(tree: &Path, exceptions: &[Exception]) -> Result<()> {
    paths::remove(tree)?;
    let mut sources = ["--cached", "--others", "--exclude-standard"].map(str::to_owned).to_vec();
    sources.extend(OVERLAY.map(|pathspec| format!(":!{pathspec}")));
    cargo::copy_files(&sources, tree)?;
    cargo::copy_files(&LIBRARIES, tree)?;
    symlink(paths::root().join("bindings/node/node_modules"), tree.join("bindings/node/node_modules"))?;
    LATEST.export(&OVERLAY, tree)?;
    for Exception { file, test } in exceptions {
        let source = fs::read_to_string(tree.join(file))
            .with_context(|| format!("{EXCEPTIONS}: cannot read {file}"))?;
        if *test == "*" {
            // An empty Rust module still compiles.
            if file.starts_with("cli") {
                fs::write(tree.join(file), "")
            } else {
                fs::remove_file(tree.join(file))
            }?;
        } else {
            ensure!(source.contains(test), "{EXCEPTIONS}: {file} has no test {test:?}");
            if file.starts_with("tests/sdk/conformance") {
                fs::write(tree.join(file), without_scenario(&source, test)?)?;
            } else if file.starts_with("bindings/python") {
                // Removed instead of deselected, because the type checker reads it too.
                let others = source.split("\n\n\n").filter(|item| !item.contains(&format!("def {test}(")));
                fs::write(tree.join(file), others.collect::<Vec<_>>().join("\n\n\n"))?;
            }
        }
    }
    Ok(())
}

/// The conformance runners play every scenario that they find.
fn without_scenario(source: &str, name: &str) -> Result<String> {
    let mut file: Value = serde_json::from_str(source)?;
    let scenarios = file.get_mut("scenarios").and_then(Value::as_array_mut).context("not a scenario file")?;
    scenarios.retain(|scenario| scenario.get("name").is_none_or(|it| it != name));
    Ok(file.to_string())
}

/// Runs a command in the same directory of the copy.
fn run(tree: &Path, command: &mut Command) -> Result<()> {
    let directory = command.get_current_dir().context("the command has no directory")?;
    let directory = tree.join(directory.strip_prefix(paths::root())?);
    cargo::run(command.current_dir(directory))
}

fn parse(text: &str) -> Result<Vec<Exception<'_>>> {
    let lines = (1..).zip(text.trim_start_matches('\u{feff}').lines());
    let lines = lines.filter(|(_, line)| !line.trim().is_empty() && !line.starts_with('#'));
    lines
        .map(|(number, line)| match line.splitn(4, '|').map(str::trim).collect::<Vec<_>>()[..] {
            [file, test, kind, reason] if KINDS.contains(&kind) && ![file, test, reason].contains(&"") => {
                Ok(Exception { file, test })
            }
            _ => bail!(
                "{EXCEPTIONS}:{number}: expected FILE | TEST | KIND | REASON, with one of the kinds {KINDS:?}"
            ),
        })
        .collect()
}

fn stem(file: &str) -> std::ffi::os_str::Display<'_> {
    Path::new(file).file_stem().unwrap_or_default().display()
}

/// A regular expression that matches a test's name.
fn escape(name: &str) -> String {
    name.replace(|letter: char| letter.is_ascii_punctuation(), ".")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exception_needs_a_permitted_kind_and_a_reason() {
        let parsed = parse("# comment\r\n\r\na.py | test_a | internals | Reads `_b`.\r\n").unwrap();
        assert_eq!(parsed, [Exception { file: "a.py", test: "test_a" }]);
        for line in [
            "a.py | test_a | removed API | Unused.",
            "a.py | test_a | internals |",
            "a.py | | internals | Why.",
        ] {
            assert!(parse(line).unwrap_err().to_string().contains(".txt:1: expected"), "{line}");
        }
    }
}
