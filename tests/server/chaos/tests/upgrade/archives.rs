//! Opens the committed archive of every release, and writes new archives. See `data/README.md`.

use std::path::Path;

use super::releases::*;
use super::{data_directories, operator_files};

fn open(release: Release, archive: &Path) {
    let files = unpack(archive);
    data_directories::open(release, files.path());
    operator_files::open(release, files.path());
}

macro_rules! data_opens {
    ($($name:ident: $release:expr,)*) => {
        const RELEASES: &[Release] = &[$($release),*];
        $(
            #[test]
            #[ignore = "requires root, iproute2, nftables and xz"]
            fn $name() {
                open($release, &$release.archive());
            }
        )*
    };
}

data_opens! {
    the_data_of_the_first_0_1_opens: V0_1_FIRST,
    the_data_of_0_1_opens: V0_1,
    the_data_of_the_first_0_2_opens: V0_2_FIRST,
    the_data_of_0_2_opens: V0_2,
    the_data_of_0_4_opens: V0_4,
    the_data_of_0_5_opens: V0_5,
    the_data_of_0_6_opens: V0_6,
    the_data_of_0_7_0_opens: V0_7_0,
    the_data_of_0_7_1_opens: V0_7_1,
    the_data_of_0_7_2_opens: V0_7_2,
    the_data_of_0_8_opens: V0_8,
    the_data_of_the_latest_release_opens: LATEST,
}

/// Leaves the new archive next to the servers, as it does for any release that has no committed one.
#[test]
#[ignore = "requires the servers of earlier releases"]
fn a_new_archive_of_the_latest_release_opens() {
    for &release in RELEASES.iter().filter(|it| it.commit == LATEST.commit || !it.archive().exists()) {
        let files = tempfile::tempdir().unwrap();
        data_directories::write(release, files.path());
        operator_files::write(release, files.path());
        let archive = servers().join(release.archive().file_name().unwrap());
        pack(files.path(), &archive);
        open(release, &archive);
    }
}
