//! Sets and checks the release version in every file that repeats it.

use std::fs;
use std::ops::Range;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::{cargo, fencing, paths};

/// Packages outside the workspace that depend on the client.
pub(crate) const EXTERNAL_MANIFESTS: [&str; 2] = ["protocol/fuzz/Cargo.toml", fencing::RUST];

/// Git pathspecs, each with the text that precedes a version in those files. `…` skips any text.
const LOCATIONS: &[(&str, &str)] = &[
    ("Cargo.toml", "[workspace.package]…version = \""),
    ("Cargo.toml", "{ path = \"…\", version = \""),
    ("*pyproject.toml", "ticketing-server=="),
    ("package.json", "\"version\": \""),
    ("bindings/node/*package.json", "\"version\": \""),
    ("packages/node/*package.json", "\"version\": \""),
    ("*package-lock.json", "\"name\": \"ticketing\",…\"version\": \""),
    ("*/Chart.yaml", "\nversion: "),
    ("*pom.xml", "<artifactId>ticketing-parent<…<version>"),
    ("*/NativeLibrary.java", " VERSION = \""),
    ("bindings/python/python/ticketing/_load.py", "VERSION = \""),
    ("bindings/uniffi/ruby/lib/ticketing/library.rb", "VERSION = '"),
    ("bindings/c/include/ticketing.h", "#define TICKETING_VERSION \""),
    ("bindings/go/internal/native/require_library.h", "#define TICKETING_GO_VERSION \""),
    // The adapters, and their users. Other modules in this repository require the placeholder v0.0.0.
    ("*/gocron/go.mod", "\tgithub.com/ticketing-lock/… v"),
    ("*/goose/go.mod", "\tgithub.com/ticketing-lock/… v"),
    ("*/otel/go.mod", "\tgithub.com/ticketing-lock/… v"),
    ("examples/shop/go/go.mod", "\tgithub.com/ticketing-lock/… v"),
    ("examples/shop/spring/pom.xml", "<artifactId>ticketing…<version>"),
    ("docs/*.md", "<artifactId>ticketing…<version>"),
    ("docs/*.md", "io.github.ticketing-lock:…:"),
    ("CONTRIBUTING.md", "ticketing-go-"),
    ("docs/*.md", "ticketing-"),
    ("docs/*.md", "ticketing_"),
];

/// Writes `version` to every location and to the lock files.
pub(crate) fn set(version: &str) -> Result<()> {
    ensure!(
        leading_version(version) == Some(version),
        "invalid version {version:?}: use X.Y.Z, such as 1.2.3"
    );
    ensure!(
        version.starts_with("0.") || version.starts_with("1."),
        "version {version} needs a major version suffix in the Go module paths, which this command cannot add"
    );
    for (file, pattern) in locations()? {
        let old = read(&file)?;
        let mut new = old.clone();
        for range in find(&old, pattern).into_iter().rev() {
            new.replace_range(range, version);
        }
        if new != old {
            fs::write(paths::root().join(&file), new).with_context(|| format!("cannot write {file}"))?;
        }
    }
    for manifest in ["Cargo.toml"].into_iter().chain(EXTERNAL_MANIFESTS) {
        cargo::run(&mut cargo::command(["update", "--quiet", "--workspace", "--manifest-path", manifest]))?;
    }
    Ok(())
}

/// Fails with every location that differs from the workspace's version.
pub(crate) fn check() -> Result<()> {
    let expected = env!("CARGO_PKG_VERSION");
    let mut mismatches = Vec::new();
    for (file, pattern) in locations()? {
        let text = read(&file)?;
        for range in find(&text, pattern).into_iter().filter(|range| text[range.clone()] != *expected) {
            mismatches.push(format!("{file}:{}: {}", text[..range.end].lines().count(), &text[range]));
        }
    }
    ensure!(
        mismatches.is_empty(),
        "versions differ from Cargo.toml; run `cargo xtask version {expected}`:\n{}",
        mismatches.join("\n")
    );
    Ok(())
}

/// Fails outside a Git checkout.
pub(crate) fn require() -> Result<()> {
    ensure!(cargo::succeeds(tracked_files("Cargo.toml").arg("--error-unmatch")), "requires a Git checkout");
    Ok(())
}

/// Expands [`LOCATIONS`] to files. Fails if an entry is obsolete, because its version may only have moved.
fn locations() -> Result<Vec<(String, &'static str)>> {
    let mut found = Vec::new();
    for &(pathspec, pattern) in LOCATIONS {
        let before = found.len();
        for file in String::from_utf8(cargo::output(&mut tracked_files(pathspec))?)?.lines() {
            if !find(&read(file)?, pattern).is_empty() {
                found.push((file.to_owned(), pattern));
            }
        }
        ensure!(
            found.len() > before || pathspec.starts_with("docs/"),
            "{pathspec} has no version after {pattern:?}: restore it, or update {}",
            file!()
        );
    }
    Ok(found)
}

fn tracked_files(pathspec: &str) -> Command {
    let mut git = Command::new("git");
    git.args(["ls-files", pathspec]).current_dir(paths::root());
    git
}

fn read(file: &str) -> Result<String> {
    fs::read_to_string(paths::root().join(file)).with_context(|| format!("cannot read {file}"))
}

/// The positions of the versions that directly follow `pattern`, in ascending order.
fn find(text: &str, pattern: &str) -> Vec<Range<usize>> {
    let (first, last) = pattern.split_once('…').unwrap_or((pattern, ""));
    let version_after = |(at, _): (usize, &str)| {
        let (_, rest) = text[at + first.len()..].split_once(last)?;
        let start = text.len() - rest.len();
        Some(start..start + leading_version(rest)?.len())
    };
    let mut ranges: Vec<_> = text.match_indices(first).filter_map(version_after).collect();
    ranges.dedup();
    ranges
}

/// The `X.Y.Z` at the start of `text`. Prereleases are unsupported, because each ecosystem spells them differently.
fn leading_version(text: &str) -> Option<&str> {
    let version = text.split(|c: char| !c.is_ascii_digit() && c != '.').next()?.trim_end_matches('.');
    let is_number = |part: &str| part.parse::<u32>().is_ok_and(|number| number.to_string() == part);
    (version.split('.').count() == 3 && version.split('.').all(is_number)).then_some(version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_each_version_once_and_no_other_package() {
        let text = "ours ours v1.2.3.tar other v4.5.6 ours v0.10.0 ours v${version}";
        let found: Vec<_> = find(text, "ours… v").into_iter().map(|range| &text[range]).collect();
        assert_eq!(found, ["1.2.3", "0.10.0"]);
    }

    #[test]
    fn rejects_malformed_versions() {
        for version in ["", "1.2", "v1.2.3", "1.2.3.", "1.2.3.4", "1.02.3", "1..3", "1.2.3-rc1"] {
            assert_ne!(leading_version(version), Some(version));
        }
    }
}
