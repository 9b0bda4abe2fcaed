//! System packages that some tests need.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::{env, fs};

use anyhow::{Context as _, Result, ensure};

use crate::cargo;

/// The programs and libraries whose Debian package has another name.
const PACKAGES: &[(&str, &str)] = &[
    ("cc", "gcc"),
    ("dpkg-shlibdeps", "dpkg-dev"),
    ("etcd", "etcd-server"),
    ("ip", "iproute2"),
    ("libpq.so", "libpq-dev"),
    ("musl-gcc", "musl-tools"),
    ("nft", "nftables"),
    ("nm", "binutils"),
    ("pgbouncer", "pgbouncer"),
    ("pip3", "python3-pip"),
    ("promtool", "prometheus"),
    ("systemd-analyze", "systemd"),
    ("systemd-nspawn", "systemd-container"),
    ("systemd-sysusers", "systemd"),
    ("tc", "iproute2"),
    ("unshare", "util-linux"),
    ("x86_64-w64-mingw32-gcc", "gcc-mingw-w64-x86-64-win32"),
    ("xz", "xz-utils"),
    (RAILS[0], "ruby-activerecord"),
    (RAILS[1], "ruby-activejob"),
    (RAILS[2], "ruby-sidekiq"),
    (RAILS[3], "ruby-pg"),
    (RAILS[4], "ruby-mysql2"),
    (RAILS[5], "ruby-sqlite3"),
    (DATABASES[0], "postgresql"),
    (DATABASES[1], "mariadb-server-core"),
    (DATABASES[2], "redis-tools"),
    (FAKETIME, "libfaketime"),
    (RUBY_FFI, "ruby-ffi"),
];

/// Programs that indicate PostgreSQL, MariaDB and Redis. The Redis server is one binary with several names.
pub(crate) const DATABASES: [&str; 3] = ["initdb", "mariadbd", "redis-check-rdb"];

/// The library that makes wall clocks jump.
pub(crate) const FAKETIME: &str = "faketime/libfaketimeMT.so.1";

/// `ActiveRecord`, the job queues of the Ruby guide, and the database drivers.
pub(crate) const RAILS: [&str; 6] = [
    "the Ruby gem activerecord",
    "the Ruby gem activejob",
    "the Ruby gem sidekiq",
    "the Ruby gem pg",
    "the Ruby gem mysql2",
    "the Ruby gem sqlite3",
];

pub(crate) const RUBY_FFI: &str = "the Ruby gem ffi";

/// Installs the missing tools as root on Debian. Elsewhere, fails if one is missing.
pub(crate) fn install(tools: &[&str]) -> Result<()> {
    let (_, packages) = missing(tools);
    if packages.is_empty() || require_root().is_err() || !is_installed("apt-get") {
        return require(tools);
    }
    let apt = |subcommand| {
        let mut apt = Command::new("apt-get");
        apt.args([subcommand, "--quiet"]).env("DEBIAN_FRONTEND", "noninteractive").stdin(Stdio::null());
        apt
    };
    cargo::run(&mut apt("update"))?;
    let _policy = NoServices::enforce()?;
    cargo::run(apt("install").args(["--yes", "--no-install-recommends"]).args(packages))
}

/// Fails with the names of the missing tools, and the command that installs them.
pub(crate) fn require(tools: &[&str]) -> Result<()> {
    let (names, packages) = missing(tools);
    ensure!(names.is_empty(), "requires {} (Debian: apt install {})", names.join(", "), packages.join(" "));
    Ok(())
}

/// Fails unless `command` prints a version of at least `minimum`, which is a major and a minor version.
/// `required` names that version, and says where to get it.
pub(crate) fn require_version(command: &[&str], minimum: (u32, u32), required: &str) -> Result<()> {
    let (program, args) = command.split_first().context("the command is empty")?;
    let output = cargo::output(Command::new(program).args(args).stdin(Stdio::null()));
    let output =
        String::from_utf8(output.with_context(|| format!("requires {required}: cannot run {program}"))?)?;
    let found = output.lines().next().unwrap_or_default();
    ensure!(major_and_minor(found) >= Some(minimum), "requires {required}: found {found}");
    Ok(())
}

/// Parses the first version in text such as `go version go1.27.5 linux/amd64` or `javac 25`.
fn major_and_minor(text: &str) -> Option<(u32, u32)> {
    let mut numbers = text.split(|it: char| !it.is_ascii_digit()).filter_map(|digits| digits.parse().ok());
    Some((numbers.next()?, numbers.next().unwrap_or(0)))
}

/// The tools that are not installed, and their Debian packages.
fn missing<'a>(tools: &[&'a str]) -> (Vec<&'a str>, Vec<&'a str>) {
    let package =
        |tool: &'a str| PACKAGES.iter().find(|(name, _)| *name == tool).map_or(tool, |(_, package)| package);
    BTreeSet::from_iter(tools)
        .into_iter()
        .filter(|tool| !is_installed(tool))
        .map(|&it| (it, package(it)))
        .unzip()
}

/// Fails unless this process runs as root.
pub(crate) fn require_root() -> Result<()> {
    ensure!(
        rustix::process::geteuid().is_root(),
        r#"requires root (sudo --preserve-env env "PATH=$PATH" cargo xtask …)"#
    );
    Ok(())
}

/// Whether a program or library is in `PATH` or in one of the system directories.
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
        .chain(env::split_paths(&env::var_os("PATH").unwrap_or_default()))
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
