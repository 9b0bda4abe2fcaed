//! The platforms of a release.

use std::env::consts::{ARCH, OS};
use std::path::PathBuf;

use anyhow::{Context as _, Result};

/// The version of every package.
pub(super) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The oldest supported glibc is 2.28, as in RHEL 8 and Debian 10.
pub(super) const GLIBC_MINOR: u32 = 28;

/// The oldest supported macOS.
pub(super) const MACOS_MAJOR: u32 = 11;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Arch {
    X86_64,
    Aarch64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum System {
    Glibc,
    Musl,
    MacOs,
    Windows,
}

/// A platform, and its name in each ecosystem.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Target {
    pub(super) triple: &'static str,
    pub(super) arch: Arch,
    pub(super) system: System,
}

impl Target {
    pub(super) const ALL: [Self; 7] = [
        Self { triple: "x86_64-unknown-linux-gnu", arch: Arch::X86_64, system: System::Glibc },
        Self { triple: "aarch64-unknown-linux-gnu", arch: Arch::Aarch64, system: System::Glibc },
        Self { triple: "x86_64-unknown-linux-musl", arch: Arch::X86_64, system: System::Musl },
        Self { triple: "aarch64-unknown-linux-musl", arch: Arch::Aarch64, system: System::Musl },
        Self { triple: "x86_64-apple-darwin", arch: Arch::X86_64, system: System::MacOs },
        Self { triple: "aarch64-apple-darwin", arch: Arch::Aarch64, system: System::MacOs },
        Self { triple: "x86_64-pc-windows-gnu", arch: Arch::X86_64, system: System::Windows },
    ];

    pub(super) fn parse(triple: &str) -> Result<Self> {
        Self::ALL.into_iter().find(|target| target.triple == triple).with_context(|| {
            format!("unsupported target {triple}: expected {}", Self::ALL.map(|it| it.triple).join(", "))
        })
    }

    pub(super) fn host() -> Result<Self> {
        let system = match OS {
            "macos" => "apple-darwin",
            "linux" if cfg!(target_env = "musl") => "unknown-linux-musl",
            "linux" => "unknown-linux-gnu",
            other => other,
        };
        Self::parse(&format!("{ARCH}-{system}"))
    }

    /// The file name of a shared library.
    pub(super) fn library(self, name: &str) -> String {
        match self.system {
            System::Glibc | System::Musl => format!("lib{name}.so"),
            System::MacOs => format!("lib{name}.dylib"),
            System::Windows => format!("{name}.dll"),
        }
    }

    pub(super) fn wheel(self) -> String {
        match self.system {
            System::Glibc => format!("manylinux_2_{GLIBC_MINOR}_{}", self.cpu("x86_64", "aarch64")),
            System::Musl => format!("musllinux_1_2_{}", self.cpu("x86_64", "aarch64")),
            System::MacOs => format!("macosx_{MACOS_MAJOR}_0_{}", self.cpu("x86_64", "arm64")),
            System::Windows => format!("win_{}", self.cpu("amd64", "arm64")),
        }
    }

    /// As in `bindings/node/lib/platforms.js`.
    pub(super) fn npm(self) -> String {
        let cpu = self.cpu("x64", "arm64");
        match self.system {
            System::Glibc => format!("linux-{cpu}-gnu"),
            System::Musl => format!("linux-{cpu}-musl"),
            System::MacOs => format!("darwin-{cpu}"),
            System::Windows => format!("win32-{cpu}"),
        }
    }

    /// As in `NativeLibrary.java`.
    pub(super) fn jar(self) -> String {
        match self.system {
            System::Glibc => format!("Linux-{}", self.cpu("amd64", "aarch64")),
            System::Musl => format!("Linux-{}-musl", self.cpu("amd64", "aarch64")),
            System::MacOs => format!("Mac OS X-{}", self.cpu("x86_64", "aarch64")),
            System::Windows => format!("Windows-{}", self.cpu("amd64", "aarch64")),
        }
    }

    pub(super) fn gem(self) -> String {
        match self.system {
            // The suffix `-gnu` requires a newer RubyGems than Debian 12 has.
            System::Glibc => format!("{}-linux", self.cpu("x86_64", "aarch64")),
            System::Musl => format!("{}-linux-musl", self.cpu("x86_64", "aarch64")),
            System::MacOs => format!("{}-darwin", self.cpu("x86_64", "arm64")),
            System::Windows => format!("{}-mingw-ucrt", self.cpu("x64", "aarch64")),
        }
    }

    pub(super) const fn debian(self) -> &'static str {
        self.cpu("amd64", "arm64")
    }

    const fn cpu(self, x86_64: &'static str, aarch64: &'static str) -> &'static str {
        match self.arch {
            Arch::X86_64 => x86_64,
            Arch::Aarch64 => aarch64,
        }
    }
}

/// The stripped binaries and libraries of one target.
pub(super) struct Native {
    pub(super) target: Target,
    pub(super) directory: PathBuf,
}

impl Native {
    /// The path of a shared library.
    pub(super) fn library(&self, name: &str) -> PathBuf {
        self.directory.join(self.target.library(name))
    }
}
