//! The earlier releases: the archives of their stored data, and their servers.

use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;
use ticketing_chaos::{Cluster, ClusterBuilder};
use ticketing_test_support::startup::run;

/// An earlier release, and what it can store.
#[derive(Clone, Copy, Debug)]
pub(super) struct Release {
    pub(super) commit: &'static str,
    /// Its highest feature level.
    pub(super) level: u8,
    pub(super) has_history_files: bool,
}

pub(super) const V0_1_FIRST: Release = Release { commit: "a623301", level: 1, has_history_files: false };
pub(super) const V0_1: Release = Release { commit: "b8d98ca", level: 2, has_history_files: false };
pub(super) const V0_2_FIRST: Release = Release { commit: "efcf43e", level: 4, has_history_files: false };
pub(super) const V0_2: Release = Release { commit: "ed81651", level: 5, has_history_files: false };
pub(super) const V0_4: Release = Release { commit: "cae7385", level: 5, has_history_files: true };
pub(super) const V0_5: Release = Release { commit: "6c62af6", level: 5, has_history_files: true };
pub(super) const V0_6: Release = Release { commit: "b48823f", level: 6, has_history_files: true };
pub(super) const V0_7_0: Release = Release { commit: "3292a72", level: 6, has_history_files: true };
pub(super) const V0_7_1: Release = Release { commit: "4af6876", level: 6, has_history_files: true };
pub(super) const V0_7_2: Release = Release { commit: "a50c0d5", level: 6, has_history_files: true };
pub(super) const V0_8: Release = Release { commit: "f8e7bd9", level: 6, has_history_files: true };
pub(super) const LATEST: Release = Release { commit: "de2b254", level: 6, has_history_files: true };

impl Release {
    /// The path of its server. The suite builds only those of [`V0_7_2`], [`V0_8`] and [`LATEST`].
    pub(super) fn server(self) -> PathBuf {
        servers().join(self.commit).join("ticketing-server")
    }

    /// Starts a cluster of this release. Before level 6, `init` has other flags, but that of 0.7.2 works.
    pub(super) fn start(self, builder: ClusterBuilder) -> Cluster {
        let init = if self.level < 6 { V0_7_2 } else { self };
        builder.program(self.server()).start_with_init_of(&init.server())
    }

    /// The path of its committed archive.
    pub(super) fn archive(self) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("data/{}.tar.xz", self.commit))
    }
}

/// The directory with the servers of earlier releases.
pub(super) fn servers() -> PathBuf {
    std::env::var_os("RELEASED_SERVERS").expect("set by cargo xtask test upgrade").into()
}

/// Writes the contents of `directory` to `archive`, without the names of their owners.
pub(super) fn pack(directory: &Path, archive: &Path) {
    let mut tar = Command::new("tar");
    tar.args(["--sort=name", "--numeric-owner", "--owner=0", "--group=0", "-cJf"]).arg(archive);
    let (is_done, output) = run(tar.arg(".").current_dir(directory));
    assert!(is_done, "{output}");
}

/// Extracts an archive into a new directory.
pub(super) fn unpack(archive: &Path) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    let (is_done, output) = run(Command::new("tar").arg("-xJf").arg(archive).current_dir(&directory));
    assert!(is_done, "{output}");
    directory
}
