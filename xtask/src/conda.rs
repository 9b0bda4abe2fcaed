//! Programs that Debian lacks. Unless they are in `PATH`, micromamba installs them into the target directory.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Result, ensure};

use crate::{cargo, paths};

/// Fails unless micromamba is installed.
pub(crate) fn require() -> Result<()> {
    ensure!(
        cargo::succeeds(Command::new("micromamba").arg("--version")),
        "requires micromamba (https://mamba.readthedocs.io)"
    );
    Ok(())
}

/// Installs a package, such as `mdbook=0.5`, into a new environment. Returns the directory of its programs.
pub(crate) fn install(package: &str, prefix: &Path) -> Result<PathBuf> {
    let mut create = Command::new("micromamba");
    create.args(["create", "--quiet", "--yes", "--channel", "conda-forge"]).arg(package);
    cargo::run(create.arg("--prefix").arg(prefix).stdin(Stdio::null()))?;
    Ok(prefix.join("bin"))
}

/// A program, and the conda-forge package that provides it.
pub(crate) struct Program {
    pub(crate) name: &'static str,
    pub(crate) package: &'static str,
    /// Arguments with which only a suitable version succeeds.
    pub(crate) probe: &'static [&'static str],
}

impl Program {
    /// Fails unless the program is installed or can be installed.
    pub(crate) fn require(&self) -> Result<()> {
        let is_available = self.works(self.name) || require().is_ok();
        ensure!(is_available, "requires {} in PATH, or micromamba to install it", self.package);
        Ok(())
    }

    /// Returns the program's path, and installs it if necessary.
    pub(crate) fn install(&self) -> Result<PathBuf> {
        if self.works(self.name) {
            return Ok(self.name.into());
        }
        let prefix = paths::target("tools")?.join(self.name);
        let program = prefix.join("bin").join(self.name);
        if !self.works(&program) {
            install(self.package, &prefix)?;
        }
        Ok(program)
    }

    /// Whether `program` is a suitable version.
    fn works(&self, program: impl AsRef<OsStr>) -> bool {
        cargo::succeeds(Command::new(program).args(self.probe))
    }
}
