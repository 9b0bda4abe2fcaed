//! Programs that some tests need and Cargo does not bring.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Result, ensure};

use crate::cargo;
use crate::report::Report;

/// What is looked for, the Debian package that has it, and what is not tested without it.
const TOOLS: [(&str, &str, &str); 27] = [
    ("ip", "iproute2", "cut networks"),
    ("tc", "iproute2", "slow lines"),
    ("nft", "nftables", "lost packets"),
    ("strace", "strace", "slow disks"),
    (FAKETIME, "libfaketime", "wall clocks that jump"),
    ("gcc", "gcc", C),
    ("g++", "g++", C),
    ("make", "make", C),
    ("nm", "binutils", C),
    ("pkg-config", "pkg-config", C),
    ("valgrind", "valgrind", C),
    ("cmake", "cmake", C),
    (DATABASES[0], "postgresql", FENCES),
    (DATABASES[1], "mariadb-server-core", FENCES),
    (DATABASES[2], "redis-tools", FENCES),
    ("etcd", "etcd-server", "its lock beside ours"),
    (LIBPQ, "libpq-dev", "the example in C"),
    ("ruby", "ruby", RUBY),
    (FFI, "ruby-ffi", RUBY),
    ("chromium", "chromium", "the status page"),
    ("promtool", "prometheus", "alert rules"),
    ("help2man", "help2man", DEPLOY),
    ("lintian", "lintian", DEPLOY),
    ("shellcheck", "shellcheck", DEPLOY),
    ("systemd-analyze", "systemd", DEPLOY),
    ("systemd-nspawn", "systemd-container", DEPLOY),
    ("mmdebstrap", "mmdebstrap", DEPLOY),
];

const C: &str = "the C library";

const FENCES: &str = "fences in databases";

/// What the servers of databases are known by. That of Redis is one program under several names.
pub(crate) const DATABASES: [&str; 3] = ["initdb", "mariadbd", "redis-check-rdb"];

/// What a program in C speaks to PostgreSQL with.
pub(crate) const LIBPQ: &str = "libpq.so";

const DEPLOY: &str = "the Debian package";

const RUBY: &str = "the gem for Ruby";

/// A library, not a program.
const FAKETIME: &str = "faketime/libfaketimeMT.so.1";

/// A library that Ruby alone knows the place of.
const FFI: &str = "ffi for Ruby";

/// Installs what is missing, where this process may; notes what stays untested.
pub(crate) fn provide(report: &mut Report) {
    if !rustix::process::geteuid().is_root() {
        report.skip(
            "tools",
            "not root: networks that are cut, disks that are full, slow or read-only are not tested",
        );
        return;
    }
    let missing = missing();
    // Nothing can be installed.
    if !missing.is_empty() && !is_there("apt-get") {
        let without: Vec<_> = missing.iter().map(|(tool, _, what)| format!("{what} ({tool})")).collect();
        report.skip("tools", &format!("not tested, for want of a program: {}", without.join(", ")));
        return;
    }
    report.step("tools", || install(&missing));
}

fn missing() -> Vec<(&'static str, &'static str, &'static str)> {
    TOOLS.into_iter().filter(|(tool, ..)| if *tool == FFI { !has_ffi() } else { !is_there(tool) }).collect()
}

fn has_ffi() -> bool {
    let mut probe = Command::new("ruby");
    probe.args(["-e", "require 'ffi'"]).stdin(Stdio::null()).stderr(Stdio::null());
    probe.status().is_ok_and(|status| status.success())
}

fn install(tools: &[(&str, &str, &str)]) -> Result<()> {
    if tools.is_empty() {
        return Ok(());
    }
    let apt = || {
        let mut apt = Command::new("apt-get");
        apt.env("DEBIAN_FRONTEND", "noninteractive").stdin(Stdio::null());
        apt
    };
    cargo::run(apt().args(["update", "--quiet"]))?;
    let packages = tools.iter().map(|(_, package, _)| package);
    let _quiet = NoServices::begin()?;
    cargo::run(apt().args(["install", "--quiet", "--yes", "--no-install-recommends"]).args(packages))?;
    let missing = missing();
    ensure!(missing.is_empty(), "still missing after its package was installed: {missing:?}");
    Ok(())
}

/// Keeps what is installed from being started as a service: tests start their own.
struct NoServices(Option<&'static Path>);

impl NoServices {
    /// Debian asks this file. One that is there already is somebody's will.
    fn begin() -> Result<Self> {
        let policy = Path::new("/usr/sbin/policy-rc.d");
        if policy.exists() {
            return Ok(Self(None));
        }
        fs::write(policy, "#!/bin/sh\nexit 101\n")?;
        let own = Self(Some(policy));
        fs::set_permissions(policy, fs::Permissions::from_mode(0o755))?;
        Ok(own)
    }
}

impl Drop for NoServices {
    fn drop(&mut self) {
        if let Some(policy) = self.0 {
            // Whatever came meanwhile has been installed; a file that stays is only too quiet.
            let _ = fs::remove_file(policy);
        }
    }
}

/// Whether a program, or a library, stands where those of the system do.
pub(crate) fn is_there(tool: &str) -> bool {
    let within = |folder| fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let versions = within("/usr/lib/postgresql").map(|version| version.join("bin"));
    let folders =
        ["/usr/bin", "/usr/sbin", "/bin", "/sbin", "/usr/local/bin", "/usr/local/sbin", "/usr/local/lib"];
    folders
        .map(|folder| Path::new(folder).to_owned())
        .into_iter()
        .chain(within("/usr/lib"))
        .chain(versions)
        .any(|folder| folder.join(tool).is_file())
}
