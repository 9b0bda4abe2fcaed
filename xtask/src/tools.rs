//! System packages that some tests need.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Result, ensure};

use crate::cargo;
use crate::report::Report;

/// Programs or libraries, each with the Debian package that provides it.
type Tools = &'static [(&'static str, &'static str)];

/// For fault injection, the SDK suites and the application test.
pub(crate) const FOR_CI: Tools = &[
    ("ip", "iproute2"),
    ("nft", "nftables"),
    ("gcc", "gcc"),
    ("g++", "g++"),
    ("make", "make"),
    ("nm", "binutils"),
    ("pkg-config", "pkg-config"),
    ("valgrind", "valgrind"),
    ("cmake", "cmake"),
    ("ruby", "ruby"),
    (RUBY_FFI, "ruby-ffi"),
    ("javac", "default-jdk-headless"),
    ("mvn", "maven"),
    (DATABASES[0], "postgresql"),
    ("shellcheck", "shellcheck"),
    ("rubocop", "rubocop"),
];

/// For the remaining faults, databases, examples, the status page and packaging.
pub(crate) const FOR_ALL: Tools = &[
    ("tc", "iproute2"),
    ("openssl", "openssl"),
    (FAKETIME, "libfaketime"),
    (DATABASES[1], "mariadb-server-core"),
    (DATABASES[2], "redis-tools"),
    ("etcd", "etcd-server"),
    (LIBPQ, "libpq-dev"),
    (ACTIVE_RECORD[0], "ruby-activerecord"),
    (ACTIVE_RECORD[1], "ruby-pg"),
    ("chromium", "chromium"),
    ("promtool", "prometheus"),
    ("haproxy", "haproxy"),
    ("help2man", "help2man"),
    ("lintian", "lintian"),
    ("systemd-analyze", "systemd"),
    ("systemd-nspawn", "systemd-container"),
    ("mmdebstrap", "mmdebstrap"),
];

/// Programs that indicate PostgreSQL, MariaDB and Redis. The Redis server is one binary with several names.
pub(crate) const DATABASES: [&str; 3] = ["initdb", "mariadbd", "redis-check-rdb"];

/// PostgreSQL's C client library.
pub(crate) const LIBPQ: &str = "libpq.so";

/// The library that makes wall clocks jump.
pub(crate) const FAKETIME: &str = "faketime/libfaketimeMT.so.1";

/// `ActiveRecord` and its PostgreSQL driver.
pub(crate) const ACTIVE_RECORD: [&str; 2] = ["the Ruby gem activerecord", "the Ruby gem pg"];

const RUBY_FFI: &str = "the Ruby gem ffi";

/// As root on Debian, installs the missing tools. Elsewhere, the steps that need them are skipped.
pub(crate) fn install(report: &mut Report, tools: &[Tools]) {
    let mut missing = tools.concat();
    missing.retain(|(tool, _)| !is_installed(tool));
    if missing.is_empty() || require_root().is_err() || !is_installed("apt-get") {
        return;
    }
    report.step("system-packages", || {
        let apt = |subcommand| {
            let mut apt = Command::new("apt-get");
            apt.args([subcommand, "--quiet"]).env("DEBIAN_FRONTEND", "noninteractive").stdin(Stdio::null());
            apt
        };
        cargo::run(&mut apt("update"))?;
        let _policy = NoServices::enforce()?;
        let packages = missing.iter().map(|(_, package)| package);
        cargo::run(apt("install").args(["--yes", "--no-install-recommends"]).args(packages))
    });
}

/// Fails with the names of the missing tools and of their Debian packages.
pub(crate) fn require(tools: &[&str]) -> Result<()> {
    let describe = |tool: &&str| match FOR_CI.iter().chain(FOR_ALL).find(|(known, _)| known == tool) {
        Some((_, package)) => format!("{tool} (Debian package {package})"),
        None => (*tool).to_owned(),
    };
    let missing: Vec<_> = tools.iter().filter(|tool| !is_installed(tool)).map(describe).collect();
    ensure!(missing.is_empty(), "requires {}", missing.join(", "));
    Ok(())
}

/// Fails unless this process runs as root.
pub(crate) fn require_root() -> Result<()> {
    ensure!(rustix::process::geteuid().is_root(), "requires root");
    Ok(())
}

/// Whether a program or library is in one of the system directories.
pub(crate) fn is_installed(tool: &str) -> bool {
    if let Some(gem) = tool.strip_prefix("the Ruby gem ") {
        return cargo::succeeds(Command::new("ruby").args(["-e", "gem ARGV[0]", gem]));
    }
    let within = |parent| fs::read_dir(parent).into_iter().flatten().flatten().map(|entry| entry.path());
    let postgres = within("/usr/lib/postgresql").map(|version| version.join("bin"));
    ["/usr/bin", "/usr/sbin", "/bin", "/sbin", "/usr/local/bin", "/usr/local/sbin", "/usr/local/lib"]
        .map(|directory| Path::new(directory).to_owned())
        .into_iter()
        .chain(within("/usr/lib"))
        .chain(postgres)
        .any(|directory| directory.join(tool).is_file())
}

/// Prevents apt from starting services, because the tests start their own servers.
struct NoServices(Option<&'static Path>);

impl NoServices {
    /// Installs Debian's policy hook, unless the administrator already has one.
    fn enforce() -> Result<Self> {
        let policy = Path::new("/usr/sbin/policy-rc.d");
        if policy.exists() {
            return Ok(Self(None));
        }
        fs::write(policy, "#!/bin/sh\nexit 101\n")?;
        let guard = Self(Some(policy));
        fs::set_permissions(policy, fs::Permissions::from_mode(0o755))?;
        Ok(guard)
    }
}

impl Drop for NoServices {
    fn drop(&mut self) {
        if let Some(policy) = self.0 {
            // The packages are installed by now, and a leftover hook only keeps services from starting.
            let _ = fs::remove_file(policy);
        }
    }
}
