//! Checks of the manual that the link checker cannot make.

use std::fs;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// The guides, each with the file in tests/application that it shows. The application test runs those files.
const SERVICES: [(&str, &str); 10] = [
    ("docs/c.md", "c/service.c"),
    ("docs/cli.md", "cli/service.sh"),
    ("docs/go.md", "go/service.go"),
    ("docs/java.md", "java/Service.java"),
    ("docs/kotlin.md", "kotlin/Service.kt"),
    ("docs/ruby.md", "ruby/service.rb"),
    ("docs/node.md", "node/service.mjs"),
    ("docs/python.md", "python-asyncio/service.py"),
    ("docs/python.md", "python-threads/service.py"),
    ("docs/rust.md", "rust/service.rs"),
];

fn read(file: &str) -> String {
    fs::read_to_string(format!("{ROOT}/{file}")).unwrap_or_else(|error| panic!("{file}: {error}"))
}

#[test]
fn every_guide_shows_its_service_verbatim() {
    for (page, file) in SERVICES {
        let (text, source) = (read(page), read(&format!("tests/application/{file}")));
        let mut blocks = text.split("```").filter_map(|block| block.split_once('\n'));
        assert!(blocks.any(|(_, code)| code == source), "copy tests/application/{file} into {page}");
    }
}

#[test]
fn summary_lists_every_page() {
    let summary = read("docs/SUMMARY.md");
    for entry in fs::read_dir(format!("{ROOT}/docs")).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        let is_page = name.ends_with(".md") && name != "SUMMARY.md";
        assert!(!is_page || summary.contains(&format!("]({name})")), "docs/SUMMARY.md does not list {name}");
    }
}
