//! The committed files that can affect each suite. The gate repeats a suite only if one of them has changed.
//!
//! A pattern is a file, a directory with its contents, or `*` and the end of a path.

/// The paths that affect only some suites. Every other path is an input of all suites, so a new directory is safe.
#[rustfmt::skip]
const SELECTIVE: &[&str] = &[
    ".github", "ARCHITECTURE.md", "CHANGELOG.md", "CONTRIBUTING.md", "README.md", "RELEASING.md", "SECURITY.md",
    "UPGRADING.md", "bench", "deploy", "docs", "examples", "packages", "tests/README.md",
    "bindings/c", "bindings/go", "bindings/java", "bindings/node", "bindings/python", "bindings/uniffi",
    "cli/tests", "client-core/tests", "protocol/tests",
    "server/cluster/tests", "server/engine/tests", "server/peer/tests", "server/tests",
    "tests/release/examples", "tests/release/manual", "tests/release/musl", "tests/release/packages",
    "tests/release/publication", "tests/release/windows",
    "tests/sdk/application", "tests/sdk/conformance", "tests/sdk/fencing", "tests/sdk/frameworks", "tests/sdk/jobs",
    "tests/sdk/lifecycle",
    "tests/server/admin-api", "tests/server/adversary", "tests/server/chaos", "tests/server/status-page",
    "tests/simulation",
];

/// A build of the workspace unifies the features of all its members, so any manifest can change any binary.
const MANIFESTS: &str = "*Cargo.toml";

type Patterns = &'static [&'static str];

const PYTHON: Patterns = &["bindings/python"];
const NODE: Patterns = &["bindings/node"];
/// The Go SDK links the C library.
const GO: Patterns = &["bindings/go", "bindings/c"];
const JAVA: Patterns = &["bindings/java"];
const CONFORMANCE: Patterns = &["tests/sdk/conformance"];
/// What the release files are built from.
const PACKAGED: Patterns = &["bindings", "packages", "deploy"];
/// The Go modules outside the SDK's directory are in these.
const PROGRAMS: Patterns = &["bench/compare", "examples", "tests/release/examples", "tests/sdk"];

#[rustfmt::skip]
const MANUAL: Patterns = &[
    "README.md", "docs/alerts.md", "docs/install.md", "docs/troubleshooting.md", "docs/tutorial.md",
    "docs/concepts", "docs/operations", "docs/reference", "docs/sdks",
];

/// The paths of [`SELECTIVE`] that each suite builds or reads, including the pages whose programs its tests run.
/// Every file is an input of the other suites.
#[rustfmt::skip]
const INPUTS: &[(&str, &[Patterns])] = &[
    ("rust-slow", &[CONFORMANCE, MANUAL, &["*.rs", "deploy", "protocol", "cli", "client-core", "server", "tests/server/adversary"]]),
    ("simulation", &[&["tests/simulation"]]),
    ("simulation-long", &[&["tests/simulation"]]),
    ("seeded-faults", &[&["tests/simulation", "server"]]),
    ("chaos", &[&["tests/server/chaos", "deploy/monitoring", "docs/operations/load-balancer.md"]]),
    ("admin-api", &[&["tests/server/admin-api", "docs/openapi.yaml"]]),
    ("status-page", &[&["tests/server/status-page"]]),
    ("instructions", &[&["bench/instructions", "tests/simulation/kernel"]]),
    ("wire-variants", &[CONFORMANCE, MANUAL, &["bindings", "CONTRIBUTING.md", "examples"]]),
    ("application", &[&["bindings", "tests/sdk/application"]]),
    ("fencing", &[PYTHON, NODE, GO, JAVA, &[
        "tests/sdk/fencing", "docs/concepts/fencing.md", "docs/reference/fence-table.md",
        "docs/sdks/go-integrations.md", "docs/sdks/java.md", "docs/sdks/node.md", "docs/sdks/python-frameworks.md",
    ]]),
    ("python-frameworks", &[PYTHON, &["examples/frameworks", "docs/sdks/python-frameworks.md"]]),
    ("node-frameworks", &[NODE, &["tests/sdk/frameworks", "examples/frameworks", "docs/sdks/node-frameworks.md"]]),
    ("jobs", &[PYTHON, NODE, &["tests/sdk/frameworks", "tests/sdk/jobs", "examples/jobs", "docs/sdks/recipes.md"]]),
    ("go-integrations", &[GO, PROGRAMS, &["CONTRIBUTING.md", "docs/sdks/go.md"]]),
    ("spring", &[JAVA, &["docs/sdks/java-integrations.md", "examples/shop/spring/pom.xml"]]),
    ("active-record", &[&["bindings/uniffi", "docs/sdks/ruby.md"]]),
    ("release", &[PACKAGED, CONFORMANCE, MANUAL, &[
        "examples/jobs", "examples/testing", "tests/release/packages", "tests/sdk/application", "tests/sdk/lifecycle",
    ]]),
    ("packages", &[PACKAGED, MANUAL, &["CHANGELOG.md", "UPGRADING.md", "tests/release/manual", "tests/release/packages"]]),
    ("swift", &[&["bindings/uniffi/src", "bindings/uniffi/generator", "bindings/uniffi/swift",
        "bindings/uniffi/uniffi.toml", "tests/release/manual", "docs/sdks/swift.md"]]),
    ("upgrade", &[&["tests/server/chaos", "deploy/monitoring"]]),
    ("rustdoc", &[&["*.rs", "tests/simulation/README.md"]]),
    ("examples", &[PYTHON, NODE, GO, &[
        "bench", "examples", "tests/release/examples", "tests/sdk/fencing", "tests/server/status-page", "docs/concepts",
    ]]),
    ("shops", &[PYTHON, NODE, GO, JAVA, &["packages", "deploy", "examples/shop", "tests/release/examples"]]),
    ("deploy", &[&["deploy", ".github", "CHANGELOG.md", "UPGRADING.md", "tests/release/manual"]]),
];

/// Whether a change of `path`, which is relative to the repository, can change the result of `suite`.
pub(super) fn affects(path: &str, suite: &str) -> bool {
    let Some((_, inputs)) = INPUTS.iter().find(|(name, _)| *name == suite) else { return true };
    let is_in = |patterns: &[&str]| patterns.iter().any(|pattern| matches(path, pattern));
    !is_in(SELECTIVE) || matches(path, MANIFESTS) || inputs.iter().any(|patterns| is_in(patterns))
}

fn matches(path: &str, pattern: &str) -> bool {
    match pattern.strip_prefix('*') {
        Some(end) => path.ends_with(end),
        None => std::path::Path::new(path).starts_with(pattern),
    }
}

#[cfg(test)]
mod tests {
    use super::super::table::{SUITES, gate};
    use super::*;
    use crate::paths;

    /// The suites of the gate that a change of `path` repeats.
    fn repeated(path: &str) -> Vec<&'static str> {
        gate().iter().map(|suite| suite.name).filter(|suite| affects(path, suite)).collect()
    }

    #[test]
    fn a_change_repeats_only_the_suites_that_use_the_file() {
        for (path, suites) in [
            ("SECURITY.md", ""),
            (
                "bindings/uniffi/ruby/lib/ticketing.rb",
                "active-record application wire-variants packages release",
            ),
            ("docs/operations/load-balancer.md", "rust-slow wire-variants packages chaos release"),
            ("docs/sdks/c.md", "rust-slow wire-variants packages release"),
            (
                "docs/sdks/python-frameworks.md",
                "fencing python-frameworks rust-slow wire-variants packages release",
            ),
            ("tests/server/chaos/tests/upgrade.rs", "rustdoc upgrade rust-slow chaos"),
        ] {
            assert_eq!(repeated(path).join(" "), suites, "{path}");
        }
    }

    #[test]
    fn the_core_a_manifest_and_an_unknown_path_repeat_every_suite() {
        let shared =
            ["server/src/lib.rs", "client-core/src/lib.rs", "Cargo.lock", "bindings/uniffi/Cargo.toml"];
        for path in shared.into_iter().chain(["new/a", "bindings/cobol/a", "tests/sdk/new/a", "docs.toml"]) {
            assert!(SUITES.iter().all(|suite| affects(path, suite.name)), "{path}");
        }
    }

    /// After a rename, an outdated pattern would hide an input.
    #[test]
    fn every_suite_and_path_exists() {
        for (name, inputs) in INPUTS {
            assert!(SUITES.iter().any(|suite| suite.name == *name), "{name}");
            for pattern in inputs.concat().iter().chain(SELECTIVE).filter(|it| !it.starts_with('*')) {
                assert!(paths::root().join(pattern).exists(), "update {pattern} in {}", file!());
            }
        }
    }
}
