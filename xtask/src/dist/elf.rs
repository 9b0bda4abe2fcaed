//! Checks that a binary needs only the oldest supported glibc.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

use super::target::GLIBC_MINOR;
use crate::cargo;

const GLIBC_LIBRARIES: [&str; 7] =
    ["libc.so", "libm.so", "libdl.so", "librt.so", "libutil.so", "libpthread.so", "ld-linux"];

/// Prefixes of the symbols that Python and Node.js provide to their extensions.
const HOST_SYMBOLS: [&str; 5] = ["Py", "_Py", "napi_", "node_api_", "uv_"];

/// Fails with the libraries and symbols that the oldest supported glibc lacks.
pub(super) fn check(file: &Path) -> Result<()> {
    let mut readelf = Command::new("readelf");
    readelf.args(["--wide", "--dynamic", "--dyn-syms"]).arg(file).env("LC_ALL", "C");
    let listing = String::from_utf8(cargo::output(&mut readelf)?)?;
    ensure!(listing.contains("@GLIBC_"), "{} is not linked against glibc", file.display());
    let missing = listing.lines().filter_map(unavailable).collect::<Vec<_>>().join(", ");
    ensure!(missing.is_empty(), "{} needs more than glibc 2.{GLIBC_MINOR}: {missing}", file.display());
    Ok(())
}

/// The library or symbol that a line of `readelf` imports, unless every supported system has it.
fn unavailable(line: &str) -> Option<&str> {
    if line.contains("(NEEDED)") {
        let library = line.split(['[', ']']).nth(1)?;
        return (!GLIBC_LIBRARIES.iter().any(|name| library.starts_with(name))).then_some(library);
    }
    let symbol = line.split_once(" UND ")?.1.split_whitespace().next()?;
    let is_available = match symbol.split_once("@GLIBC_2.") {
        Some((_, version)) => version.split('.').next()?.parse().is_ok_and(|minor: u32| minor <= GLIBC_MINOR),
        // A shared library links even if a function is missing. That function then has no version.
        None => line.contains(" WEAK ") || HOST_SYMBOLS.iter().any(|prefix| symbol.starts_with(prefix)),
    };
    (!is_available).then_some(symbol)
}

#[cfg(test)]
mod tests {
    #[test]
    fn finds_imports_that_the_oldest_glibc_lacks() {
        let listing = "
            0x1 (NEEDED) Shared library: [libc.so.6]
            0x1 (NEEDED) Shared library: [libgcc_s.so.1]
            1: 0 0 FUNC GLOBAL DEFAULT UND read@GLIBC_2.3.4 (2)
            2: 0 0 FUNC GLOBAL DEFAULT UND statx@GLIBC_2.28 (3)
            3: 0 0 FUNC WEAK DEFAULT UND pow@GLIBC_2.29 (4)
            4: 0 0 NOTYPE WEAK DEFAULT UND gettid
            5: 0 0 NOTYPE GLOBAL DEFAULT UND close_range
            6: 0 0 NOTYPE GLOBAL DEFAULT UND PyErr_Fetch
            7: 0 9 FUNC GLOBAL DEFAULT 14 ticketing_version";
        let missing: Vec<_> = listing.lines().filter_map(super::unavailable).collect();
        assert_eq!(missing, ["libgcc_s.so.1", "pow@GLIBC_2.29", "close_range"]);
    }
}
