//! Checks that a binary needs only the oldest supported glibc, and that a library uses the system's unwinder.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use super::target::GLIBC_MINOR;
use crate::cargo;

const GLIBC_LIBRARIES: [&str; 7] =
    ["libc.so", "libm.so", "libdl.so", "librt.so", "libutil.so", "libpthread.so", "ld-linux"];

/// Prefixes of the symbols that Python and Node.js provide to their extensions.
const HOST_SYMBOLS: [&str; 5] = ["Py", "_Py", "napi_", "node_api_", "uv_"];

/// The symbol versions of the unwinder in `libgcc_s`. All are much older than the oldest supported glibc.
const UNWINDER_VERSIONS: [&str; 3] = ["@GCC_3.0", "@GCC_3.3", "@GCC_4.2.0"];

/// Fails unless the program or shared library works on every supported system.
pub(super) fn check(file: &Path) -> Result<()> {
    let mut readelf = Command::new("readelf");
    readelf.args(["--wide", "--dynamic", "--dyn-syms"]).arg(file).env("LC_ALL", "C");
    let listing = String::from_utf8(cargo::output(&mut readelf)?)?;
    // See deploy/release/system-unwinder.sh.
    let is_unwound = file.extension().is_some_and(|it| it == "so") && !file.ends_with("libticketing_jni.so");
    check_listing(&listing, is_unwound).with_context(|| file.display().to_string())
}

fn check_listing(listing: &str, is_unwound: bool) -> Result<()> {
    ensure!(listing.contains("@GLIBC_"), "not linked against glibc");
    let mut missing: Vec<_> = listing.lines().filter_map(unavailable).collect();
    if is_unwound {
        // Rust's personality routine calls this function with the context of the host's unwinder.
        ensure!(
            missing.contains(&"_Unwind_GetLanguageSpecificData@GCC_3.0"),
            "has a private unwinder, which crashes in pthread_exit: link it again, against libgcc_s"
        );
        missing.retain(|it| *it != "libgcc_s.so.1" && !UNWINDER_VERSIONS.iter().any(|end| it.ends_with(end)));
    }
    ensure!(missing.is_empty(), "needs more than glibc 2.{GLIBC_MINOR}: {}", missing.join(", "));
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
    fn libraries_and_only_libraries_use_the_system_unwinder() {
        let private = "1: 0 0 FUNC GLOBAL DEFAULT UND read@GLIBC_2.3.4 (2)";
        let unused = format!("{private}\n0x1 (NEEDED) Shared library: [libgcc_s.so.1]");
        let system =
            format!("{unused}\n2: 0 0 FUNC GLOBAL DEFAULT UND _Unwind_GetLanguageSpecificData@GCC_3.0");
        let too_new = format!("{system}\n3: 0 0 FUNC GLOBAL DEFAULT UND __extendhfsf2@GCC_12.0.0");
        let accepted = |is_unwound| {
            [private, &unused, &system, &too_new].map(|it| super::check_listing(it, is_unwound).is_ok())
        };
        assert_eq!(accepted(true), [false, false, true, false]);
        assert_eq!(accepted(false), [true, false, false, false]);
    }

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
