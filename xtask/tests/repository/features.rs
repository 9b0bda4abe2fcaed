//! Checks of the features that Cargo resolves for each kind of build.

use std::collections::BTreeSet;
use std::process::Command;

/// Each package of a build, with its features.
fn packages(selection: &[&str]) -> BTreeSet<String> {
    let mut tree = Command::new(env!("CARGO"));
    tree.args(["tree", "--locked", "--color=never", "--prefix=none", "--format={p} {f}"]).args(selection);
    let output = tree.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().lines().map(|line| line.replace(" (*)", "")).collect()
}

#[test]
fn the_tests_reuse_the_dependencies_of_the_demo() {
    let demo = packages(&["--package=ticketing-demo", "--features=workspace-features", "--edges=no-dev"]);
    let tests = packages(&["--workspace"]);
    let rebuilt: Vec<_> = demo.difference(&tests).filter_map(|package| package.split(' ').next()).collect();
    // The demo's server omits jemalloc.
    assert_eq!(
        rebuilt,
        ["ticketing-demo", "ticketing-server"],
        "update `workspace-features` in examples/demo/Cargo.toml"
    );
}

#[test]
fn no_program_has_the_test_clock_by_default() {
    let programs = packages(&["--workspace", "--edges=no-dev"]);
    let tokio: Vec<_> = programs.iter().filter(|package| package.starts_with("tokio ")).collect();
    assert!(!tokio.is_empty() && tokio.iter().all(|package| !package.contains("test-util")), "{tokio:?}");
}
