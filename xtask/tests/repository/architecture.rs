//! Checks that the diagram in ARCHITECTURE.md shows every workspace crate above its dependencies.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

/// Tools that depend on no workspace crate. The text below the diagram names them.
const TOOLS: [&str; 2] = ["xtask", "generator"];

#[test]
fn the_diagram_shows_every_crate_above_its_dependencies() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let page = fs::read_to_string(root.join("ARCHITECTURE.md")).unwrap();
    let lines = lines(&page);
    let crates = crates();

    let shown: BTreeSet<&str> = lines.keys().copied().chain(TOOLS).collect();
    let there: BTreeSet<&str> = crates.values().map(|(name, _)| name.as_str()).collect();
    assert_eq!(shown, there, "left: the crates in the diagram, right: those in the workspace");

    for (name, uses) in crates.values() {
        for used in uses.iter().filter_map(|package| crates.get(package)).map(|(used, _)| used) {
            let is_above = lines.get(name.as_str()).is_some_and(|line| Some(line) < lines.get(used.as_str()));
            assert!(is_above, "{name} uses {used}, which must be on a lower line of the diagram");
        }
    }
}

/// Maps each crate in the diagram to its line number.
fn lines(page: &str) -> BTreeMap<&str, usize> {
    let (_, diagram) = page.split_once("```text\n").unwrap();
    let (diagram, _) = diagram.split_once("```").unwrap();
    // The first line names the columns.
    let crates = diagram.lines().enumerate().skip(1);
    crates
        .flat_map(|(number, line)| line.split_whitespace().map(move |name| (name, number)))
        .filter(|(name, _)| name.starts_with(char::is_alphabetic))
        .collect()
}

/// Maps each workspace package to its name in the diagram and its non-dev dependencies.
fn crates() -> BTreeMap<String, (String, Vec<String>)> {
    let mut metadata = Command::new(env!("CARGO"));
    metadata.args(["metadata", "--no-deps", "--offline", "--format-version", "1"]);
    let output = metadata.current_dir(env!("CARGO_MANIFEST_DIR")).output().unwrap();
    let metadata: Value = serde_json::from_slice(&output.stdout).unwrap();

    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let package = |package: &Value| {
        let uses = package["dependencies"].as_array().unwrap().iter();
        let uses = uses.filter(|used| used["kind"] != "dev").map(|used| text(&used["name"]));
        (text(&package["name"]), (shown_name(package), uses.collect()))
    };
    metadata["packages"].as_array().unwrap().iter().map(package).collect()
}

/// The directory name, or the package name if the directory is only named after the language.
fn shown_name(package: &Value) -> String {
    let directory = Path::new(package["manifest_path"].as_str().unwrap()).parent().unwrap();
    let directory = directory.file_name().unwrap().to_str().unwrap();
    let name = package["name"].as_str().unwrap();
    if directory == "rust" { name.trim_start_matches("ticketing-") } else { directory }.to_owned()
}
