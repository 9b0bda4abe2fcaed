//! The prerequisites of the suites.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

use super::{macos, releases};
use crate::{cargo, conda, go, java, node, python, tools, uniffi};

type Step = fn() -> Result<()>;

pub(super) struct Need {
    /// Empty if `tools` describes it.
    pub(super) name: &'static str,
    /// What `cargo xtask setup` installs for it.
    pub(super) tools: &'static [&'static str],
    /// Fails with the remedy. Without it, `tools` must be installed.
    check: Option<Step>,
    /// Runs after the workspace has been built, and alongside the other builds.
    pub(super) build: Option<Step>,
}

impl Need {
    /// Only the language's tools, without a build of its SDK.
    pub(super) const fn toolchain(self) -> Self {
        Self { build: None, ..self }
    }

    pub(super) fn check(&self) -> Result<()> {
        self.check.map_or_else(|| tools::require(self.tools), |check| check())
    }
}

pub(super) const fn tools(tools: &'static [&'static str]) -> Need {
    Need { name: "", tools, check: None, build: None }
}

const fn named(name: &'static str, tools: &'static [&'static str], check: Step) -> Need {
    Need { name, tools, check: Some(check), build: None }
}

pub(super) const WORKSPACE: Need = Need { build: Some(|| Ok(())), ..tools(&[]) };
pub(super) const RUST_TESTS: Need = Need {
    name: "Rust",
    build: Some(|| cargo::run(&mut cargo::command(["test", "--no-run"]))),
    ..tools(&[])
};
pub(super) const PYTHON: Need =
    Need { build: Some(python::prepare), ..named("Python", &[], python::require) };
pub(super) const NODE: Need = Need { build: Some(node::prepare), ..named("Node.js", &[], node::require) };
pub(super) const GO: Need =
    Need { build: Some(go::prepare), ..named("Go", &["gcc", "make", "git"], go::require) };
pub(super) const JAVA: Need = Need { build: Some(java::prepare), ..named("Java", &[], java::require) };
pub(super) const RUBY: Need = Need {
    build: Some(uniffi::install_gem),
    ..named("Ruby", &["ruby", tools::RUBY_FFI], uniffi::require_ruby)
};
pub(super) const C_COMPILERS: Need = named("GCC, CMake", &[], || {
    for compiler in ["gcc", "g++"] {
        tools::require_version(
            &[compiler, "-dumpfullversion"],
            (16, 0),
            "GCC 16 or newer (https://gcc.gnu.org)",
        )?;
    }
    tools::require_version(&["cmake", "--version"], (4, 4), "CMake 4.4 or newer (https://cmake.org/download)")
});
pub(super) const C_TOOLS: Need = tools(&["nm", "pkg-config", "valgrind"]);
pub(super) const PACKAGING: Need =
    named("every SDK's toolchain, help2man", &["ruby", tools::RUBY_FFI, "help2man"], || {
        [PYTHON, NODE, GO, JAVA, RUBY, tools(&["help2man"])].iter().try_for_each(Need::check)
    });

/// The suites share one release build, which includes the Debian package only if this plugin is installed first.
pub(super) const CARGO_DEB: Need =
    Need { name: "cargo-deb", build: Some(|| cargo::install_plugin("deb")), ..tools(&[]) };

pub(super) const ROOT: Need = named("root", &[], tools::require_root);
/// The nightly workflow finds this name in `--list`, and runs those suites outside its own container.
pub(super) const CONTAINER_HOST: Need = Need { name: "a container host", ..tools(&[]) };
pub(super) const HISTORY: Need = named("the git history", &[], releases::require);
pub(super) const CONDA: Need = named("micromamba", &[], conda::require);
pub(super) const POSTGRES: Need = Need { name: "PostgreSQL", ..tools(&[tools::DATABASES[0]]) };
pub(super) const REDIS: Need = Need { name: "Redis", ..tools(&[tools::DATABASES[2]]) };
pub(super) const DATABASES: Need = Need { name: "PostgreSQL, MariaDB, Redis", ..tools(&tools::DATABASES) };
pub(super) const CHROMIUM: Need = tools(&["chromium"]);
pub(super) const DEBIAN: Need = tools(&["mmdebstrap", "systemd-nspawn"]);
pub(super) const WINE: Need =
    Need { name: "Wine 10, MinGW-w64", ..tools(&["wine", "x86_64-w64-mingw32-gcc"]) };
pub(super) const MUSL_TARGET: Need = named("Rust's musl target", &[], || {
    require_target(&format!("{}-unknown-linux-musl", std::env::consts::ARCH))
});
pub(super) const MACOS_TARGET: Need = named("Rust's macOS target", &[], || require_target(macos::TARGET));
pub(super) const WINDOWS_TARGET: Need =
    named("Rust's MinGW target", &[], || require_target("x86_64-pc-windows-gnu"));

fn require_target(triple: &str) -> Result<()> {
    let directory = cargo::output(Command::new("rustc").args(["--print=target-libdir", "--target", triple]))?;
    let is_installed = Path::new(String::from_utf8(directory)?.trim()).is_dir();
    ensure!(is_installed, "requires another Rust target (rustup target add {triple})");
    Ok(())
}
