//! Checks the relative links in all Markdown files, and that the docs site lists every page.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Directories with third-party or generated files.
const SKIPPED_DIRS: [&str; 3] = ["target", "node_modules", "dist"];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").canonicalize().unwrap()
}

/// Collects all Markdown files under a directory.
fn pages(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap();
        if path.is_dir() && !name.starts_with('.') && !SKIPPED_DIRS.contains(&name) {
            pages(&path, found);
        } else if name.ends_with(".md") {
            found.push(path);
        }
    }
}

/// The lines of a page outside code blocks.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    let mut inside = false;
    text.lines().filter(move |line| {
        let fence = line.trim_start().starts_with("```");
        inside ^= fence;
        !inside && !fence
    })
}

/// The heading anchors of a page, by GitHub's rules.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut counts = BTreeMap::<String, usize>::new();
    let headings = prose(text).filter(|line| line.starts_with('#'));
    let anchors = headings.map(|line| {
        let title = line.trim_start_matches('#').trim().to_lowercase();
        let kept = title.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
        let anchor = kept.collect::<String>().replace(' ', "-");
        let before = counts.entry(anchor.clone()).or_default();
        *before += 1;
        if *before == 1 { anchor } else { format!("{anchor}-{}", *before - 1) }
    });
    anchors.collect()
}

/// The link targets of a page, excluding code.
fn links(text: &str) -> Vec<String> {
    // A link may span two lines.
    let joined = prose(text).collect::<Vec<_>>().join("\n");
    // Text between backticks is inline code.
    let prose = joined.split('`').step_by(2).collect::<Vec<_>>().join("code");
    let targets = prose.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0.to_owned()));
    targets.collect()
}

#[test]
fn every_relative_link_resolves() {
    let mut found = Vec::new();
    pages(&root(), &mut found);
    let mut broken = Vec::new();
    let mut checked = 0;
    for page in &found {
        let text = fs::read_to_string(page).unwrap();
        for link in links(&text).iter().filter(|link| !link.contains("://")) {
            checked += 1;
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { page.clone() } else { page.parent().unwrap().join(file) };
            let resolves = target.exists()
                && (anchor.is_empty()
                    || target.is_file() && anchors(&fs::read_to_string(&target).unwrap()).contains(anchor));
            if !resolves {
                broken.push(format!("{}: {link}", page.strip_prefix(root()).unwrap().display()));
            }
        }
    }
    assert!(checked > 100, "only {checked} links were found");
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

#[test]
fn summary_lists_every_docs_page() {
    let docs = root().join("docs");
    let contents = links(&fs::read_to_string(docs.join("SUMMARY.md")).unwrap());
    let mut all_pages = Vec::new();
    pages(&docs, &mut all_pages);
    let names = all_pages.iter().map(|page| page.strip_prefix(&docs).unwrap().to_str().unwrap());
    let missing = names.filter(|name| *name != "SUMMARY.md" && !contents.iter().any(|link| link == name));
    let missing = missing.collect::<Vec<_>>();
    assert!(missing.is_empty(), "docs/SUMMARY.md does not list {}", missing.join(", "));
}
