//! The suites. CI, the release gate, the workflows, `--list` and `cargo xtask setup` all read this table.

use anyhow::Result;

use super::needs::*;
use super::{admin_api, conformance, examples, lint, macos, manual, releases, rust, status_page};
use crate::report::Report;
use crate::{
    application, deploy, dist, fencing, go, instructions, java, lifecycle, node, python, seat_sale, uniffi,
};

/// When a suite runs, in addition to every night.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Schedule {
    /// In CI.
    Ci,
    /// In CI, on the CPU time that the other suites leave idle. Nothing in it may depend on real time.
    Background,
    /// In the release gate. A release must also pass CI.
    Release,
    /// On request.
    Periodic,
}
use Schedule::{Background, Ci, Periodic, Release};

pub(super) struct Suite {
    pub(super) name: &'static str,
    pub(super) schedule: Schedule,
    /// The approximate duration on two cores, after its build.
    pub(super) minutes: u8,
    pub(super) purpose: &'static str,
    pub(super) needs: &'static [Need],
    pub(super) run: fn() -> Result<()>,
}

/// The suites of the release gate. The quickest run first, so that a failure is reported early.
pub(super) fn gate() -> Vec<&'static Suite> {
    let mut suites: Vec<_> = SUITES.iter().filter(|suite| suite.schedule == Release).collect();
    suites.sort_by_key(|suite| suite.minutes);
    suites
}

const fn suite(
    name: &'static str,
    schedule: Schedule,
    minutes: u8,
    purpose: &'static str,
    needs: &'static [Need],
    run: fn() -> Result<()>,
) -> Suite {
    assert!(minutes < 30, "split the suite");
    Suite { name, schedule, minutes, purpose, needs, run }
}

const APPLICATION: &[Need] = &[PYTHON, NODE, GO, JAVA, RUBY, POSTGRES];
const CHAOS: &[Need] = &[ROOT, tools(&["ip", "tc", "nft", "promtool", "haproxy", crate::tools::FAKETIME])];
const KUBERNETES: &[Need] =
    &[ROOT, CONTAINER_HOST, PYTHON.toolchain(), CONDA, MUSL_TARGET, tools(&["mmdebstrap", "ip"])];

#[rustfmt::skip]
pub(super) const SUITES: &[Suite] = &[
    suite("lint", Background, 4, "Clippy, rustfmt, the scripts' linters, spelling, links and versions",
        &[PYTHON.toolchain(), NODE.toolchain(), tools(&["rubocop", "shellcheck"])], || Report::run(lint::steps)),
    suite("sdk-lint", Background, 4, "mypy, pyright, tsc, go vet, staticcheck and Spotless",
        &[PYTHON, NODE, GO, JAVA], || Report::run(lint::sdk_steps)),
    suite("simulation-scripts", Background, 5, "Every light script of the simulation, on one seed",
        &[WORKSPACE], rust::simulate_scripts),
    suite("rust", Ci, 5, "`cargo test`, every conformance case, and the generated files",
        &[RUST_TESTS], || Report::run(rust::steps)),
    suite("c", Ci, 3, "The C SDK",
        &[C_COMPILERS, C_TOOLS], || conformance::check(&["c", "c-blocking", "c-queue"], rust::test_c)),
    suite("python", Ci, 3, "The Python SDK",
        &[PYTHON], || conformance::check(&["python", "python-blocking"], python::test)),
    suite("node", Ci, 2, "The Node.js SDK", &[NODE], || conformance::check(&["node"], node::test)),
    suite("go", Ci, 1, "The Go SDK", &[GO], || conformance::check(&["go"], go::test)),
    suite("java", Ci, 2, "The Java and Kotlin SDKs", &[JAVA], || conformance::check(&["java"], java::test)),
    suite("ruby", Ci, 1, "The Ruby SDK", &[RUBY], || conformance::check(&["ruby"], uniffi::test_gem)),

    suite("rust-slow", Release, 8, "The Rust tests that `cargo test` ignores, and the tests of the test tools",
        &[ROOT, tools(&["openssl", "less", "sudo"])], rust::test_slow),
    suite("simulation", Release, 8, "Fixed seeds of the cluster in virtual time",
        &[], || rust::simulate("simulation", &["--skip", "many_seeds"])),
    suite("simulation-long", Release, 12, "200 seeds of the simulation",
        &[], || rust::simulate("simulation", &["many_seeds"])),
    suite("seeded-faults", Release, 25, "The simulation and the checkers detect injected bugs",
        &[], rust::test_seeded_faults),
    suite("chaos", Release, 18, "Real clusters under process, network and disk faults", CHAOS, rust::test_chaos),
    suite("admin-api", Release, 1, "The server against its OpenAPI document",
        &[WORKSPACE, PYTHON.toolchain()], admin_api::test),
    suite("status-page", Release, 1, "The status page in Chromium",
        &[WORKSPACE, NODE.toolchain(), CHROMIUM], status_page::test),
    suite("instructions", Release, 1, "The server's instructions per lock cycle stay within 3% of the baseline",
        &[tools(&["valgrind"])], instructions::compare),

    suite("wire-variants", Release, 10, "The SDK suites with every byte cut and malformed frame",
        &[C_COMPILERS, C_TOOLS, PYTHON, NODE, GO, JAVA, RUBY], conformance::test_wire_variants),
    suite("lifecycle", Periodic, 15, "Every SDK and adapter through the same endings and host events",
        &[ROOT, PYTHON, NODE, GO, JAVA, RUBY, REDIS], lifecycle::test),
    suite("application", Release, 4, "A service in each language against one cluster, with injected faults",
        APPLICATION, || application::test(None).and(application::test_hold(false))),
    suite("application-long", Periodic, 20, "The same with every fault, membership changes and frameworks",
        APPLICATION, || application::test(Some(application::LONG_FORM_EVENTS))),
    suite("hold-long", Periodic, 6, "`hold` with no options in each language, through long outages",
        APPLICATION, || application::test_hold(true)),
    suite("fencing", Release, 6, "The fencing helpers against real databases",
        &[PYTHON, NODE, GO, JAVA, DATABASES, CONDA, tools(&["pgbouncer"])], fencing::test),
    suite("python-frameworks", Release, 7, "Celery, Django, APScheduler and tooz",
        &[PYTHON, POSTGRES, REDIS], python::test_frameworks),
    suite("node-frameworks", Release, 4, "NestJS, node-cron, BullMQ and OpenTelemetry",
        &[NODE, PYTHON.toolchain(), REDIS], node::test_frameworks),
    suite("jobs", Release, 6, "The daily and queued recipes finish their work on Celery, BullMQ and cron, under faults",
        &[ROOT, PYTHON, NODE, REDIS, tools(&["cron"])], examples::test_jobs),
    suite("go-integrations", Release, 6, "The Go adapters, each way to install the SDK, and Porcupine",
        &[GO], go::test_integrations),
    suite("spring", Release, 6, "The Spring Boot starter", &[JAVA], java::test_spring),
    suite("active-record", Release, 2, "The Ruby SDK and the guide's recipes on Rails 6.1 and 7.2",
        &[ROOT, RUBY, PYTHON.toolchain(), DATABASES, tools(&crate::tools::RAILS), tools(&["mmdebstrap"])],
        uniffi::test_active_record),
    suite("ruby-versions", Periodic, 2, "The Ruby SDK on the newest Ruby", &[RUBY, CONDA], uniffi::test_newest_ruby),

    suite("release", Release, 22, "The SDKs' tests and the lifecycle test against the installed release files",
        &[ROOT, PACKAGING, C_COMPILERS, C_TOOLS], || Report::run(dist::release_steps)),
    suite("packages", Release, 10, "Each release file installs without Rust, and acquires a lock",
        &[ROOT, PACKAGING, C_COMPILERS, C_TOOLS, CONDA, DEBIAN, CARGO_DEB], || Report::run(dist::steps)),
    suite("publication", Periodic, 10, "The uploads of RELEASING.md to loopback registries, and installation by name",
        &[ROOT, PACKAGING, tools(&["curl", "ip"])], dist::rehearse),
    suite("macos", Periodic, 5, "The workspace, its tests and the demo compile for macOS",
        &[MACOS_TARGET, PYTHON.toolchain()], macos::check),
    suite("musl", Periodic, 10, "The musl packages in a root without glibc",
        &[ROOT, PACKAGING, MUSL_TARGET, DEBIAN, tools(&["musl-gcc", "ip", "pip3"])], || manual::run("musl")),
    suite("wine", Periodic, 20, "The Windows packages under Wine",
        &[PACKAGING, C_COMPILERS, C_TOOLS, CONDA, WINDOWS_TARGET, WINE], || manual::run("windows")),
    suite("upgrade", Release, 4, "A rolling upgrade from the latest release, and the stored data of every release",
        &[ROOT, HISTORY, tools(&["promtool", "ip", "tc", "nft", "unshare", "xz"])], releases::upgrade),
    suite("rustdoc", Release, 2, "Links in the Rust API documentation", &[], lint::rustdoc),
    suite("examples", Release, 7, "The examples that need databases or other languages",
        &[PYTHON, NODE, GO, DATABASES, CHROMIUM, tools(&["pkg-config", "libpq.so", "etcd", "ip"])], examples::test),
    suite("shops", Release, 6, "The four example shops, installed from the release files, under load and faults",
        &[PYTHON, PACKAGING, DATABASES], examples::test_shops),
    suite("seat-sale", Periodic, 2, "Small seat sales, with and without fencing",
        &[PYTHON, POSTGRES], seat_sale::test),
    suite("deploy", Release, 2, "Alert rules, the Debian package, the chart, Compose and the workflows",
        &[CONDA, tools(&["dpkg-shlibdeps", "help2man", "lintian", "promtool", "shellcheck", "systemd-analyze"])],
        || Report::run(lint::configuration).and(deploy::check())),

    suite("psql-prometheus", Periodic, 1, "The manual's commands for psql and Prometheus",
        &[ROOT, POSTGRES, tools(&["ip", "promtool"])], || manual::with_programs("integrations")),
    suite("production-example", Periodic, 15, "The production example, with Prometheus",
        &[ROOT, HISTORY, tools(&["curl", "git", "ip", "jq", "openssl", "prometheus", "promtool", "sqlite3", "systemd-sysusers"])],
        || manual::with_programs("production")),
    suite("git-install", Periodic, 10, "Installation from a git URL with cargo, pip and npm",
        &[PYTHON.toolchain(), NODE.toolchain()], || manual::with_programs("install")),
    suite("rust-guide", Periodic, 4, "The Rust guide in a new project", &[POSTGRES], || manual::with_programs("rust")),
    suite("swift", Release, 3, "The Swift guide's programs, and Swift's `hold`",
        &[ROOT, CONTAINER_HOST, tools(&["mmdebstrap"])], manual::swift),
    suite("source-build", Periodic, 5, "Builds from a clone, with an empty home directory",
        &[PACKAGING, C_COMPILERS, C_TOOLS], || manual::run("from-source")),
    suite("server-builds", Periodic, 10, "Each package of the server, built on a minimal Debian",
        &[ROOT, CONTAINER_HOST, DEBIAN], || manual::run("packages")),
    suite("docker", Periodic, 5, "The image and Compose",
        &[ROOT, CONTAINER_HOST, PYTHON.toolchain(), MUSL_TARGET, tools(&["mmdebstrap", "ip"])],
        || manual::in_machine("containers", "")),
    suite("helm-runbooks", Periodic, 25, "The chart's runbooks on Kubernetes", KUBERNETES, || manual::in_machine(
        "kubernetes", "install bad_values resize rotation drain deleted_volume dns_outage dead_machine")),
    suite("helm-setup", Periodic, 20, "The chart's initialization and options",
        KUBERNETES, || manual::in_machine("kubernetes", "bootstrap options")),
    suite("helm-pods", Periodic, 15, "Two deleted pods, the released chart's upgrade, and IPv6", KUBERNETES,
        || manual::in_machine("kubernetes", "two_pods chart_upgrade").and(manual::in_machine("kubernetes", "ipv6"))),
    suite("k8s-manifests", Periodic, 20, "The Kubernetes manifests, and their upgrade to the chart",
        KUBERNETES, || manual::in_machine("kubernetes", "upgrade manifests")),
];

#[test]
fn the_readme_lists_the_suites_of_the_gate_in_order() {
    let (_, text) = include_str!("../../../tests/README.md").split_once("A release must pass").unwrap();
    let listed: Vec<_> = text.split_once('.').unwrap().0.split('`').skip(1).step_by(2).collect();
    assert_eq!(listed, gate().iter().map(|suite| suite.name).collect::<Vec<_>>());
}
