//! The Debian package and the server's archive, installed in a container that runs systemd.

use std::path::Path;

use anyhow::{Result, ensure};

use super::consumer::Consumer;
use super::files;
use super::target::{System, Target, VERSION};
use crate::{cargo, deploy, tools};

/// Fails unless [`check`] can run.
pub(super) fn require() -> Result<()> {
    ensure!(Target::host()?.system == System::Glibc, "requires Linux with glibc");
    tools::require_root()?;
    tools::require(&["mmdebstrap", "systemd-nspawn"])
}

pub(super) fn check(consumer: &Consumer, dist: &Path) -> Result<()> {
    let target = Target::host()?;
    let package = format!("ticketing_{VERSION}-1_{}.deb", target.debian());
    ensure!(dist.join(&package).is_file(), "{package} is missing: install cargo-deb, and build again");
    // The script expects the files of one platform.
    for name in [package, format!("ticketing-{VERSION}-{}.tar.gz", target.triple)] {
        files::copy(&dist.join(&name), &consumer.directory.join(name))?;
    }
    cargo::run(deploy::script("deploy/debian/test.sh")?.arg(&consumer.directory))
}
