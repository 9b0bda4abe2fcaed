//! Upgrades from earlier releases: the stored data of all of them, and running clusters of the latest two.

mod data_directories;
mod operator_files;
mod rolling;
mod secrets;

use std::path::{Path, PathBuf};

use ticketing_chaos::{Cluster, ClusterBuilder};

/// An earlier release, and what it can store.
#[derive(Clone, Copy, Debug)]
struct Release {
    commit: &'static str,
    /// Its highest feature level.
    level: u8,
    has_history_files: bool,
}

const V0_1_FIRST: Release = Release { commit: "a623301", level: 1, has_history_files: false };
const V0_1: Release = Release { commit: "b8d98ca", level: 2, has_history_files: false };
const V0_2_FIRST: Release = Release { commit: "efcf43e", level: 4, has_history_files: false };
const V0_2: Release = Release { commit: "ed81651", level: 5, has_history_files: false };
const V0_4: Release = Release { commit: "cae7385", level: 5, has_history_files: true };
const V0_5: Release = Release { commit: "6c62af6", level: 5, has_history_files: true };
const V0_6: Release = Release { commit: "b48823f", level: 6, has_history_files: true };
const V0_7_0: Release = Release { commit: "3292a72", level: 6, has_history_files: true };
const V0_7_1: Release = Release { commit: "4af6876", level: 6, has_history_files: true };
const V0_7_2: Release = Release { commit: "a50c0d5", level: 6, has_history_files: true };
const LATEST: Release = Release { commit: "f8e7bd9", level: 6, has_history_files: true };

impl Release {
    /// The path of its server.
    fn server(self) -> PathBuf {
        let servers = std::env::var_os("RELEASED_SERVERS").expect("set by cargo xtask test upgrade");
        Path::new(&servers).join(self.commit).join("ticketing-server")
    }

    /// Starts a cluster of this release. 0.7.2 can initialize all of them with the same flags.
    fn start(self, builder: ClusterBuilder) -> Cluster {
        builder.program(self.server()).start_with_init_of(&V0_7_2.server())
    }
}
