//! The steps that differ for Windows. Its files are cross-compiled with MinGW-w64, and depend only on DLLs that are
//! part of Windows. `tests/release/windows` checks the packages.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

use super::target::{Native, Target, VERSION};
use super::{c, files};
use crate::python::Venv;
use crate::{cargo, paths};

pub(super) const LIBRARY_CRATES: &[&str] =
    &["ticketing-c", "ticketing-jni", "ticketing-node", "ticketing-python"];
const LIBRARIES: [&str; 4] = ["ticketing_c.dll", "ticketing_jni.dll", "ticketing_node.dll", "_ticketing.dll"];
const PROGRAMS: [&str; 2] = ["ticketing-server.exe", "ticketing.exe"];

/// The C library's import library, for MinGW and MSVC.
pub(super) const IMPORT_LIBRARY: &str = "ticketing.lib";

/// The linker flags that the static C library needs. Without the first, a DLL would need MinGW's unwinder at run time.
pub(super) const STATIC_DEPENDENCIES: [&str; 7] =
    ["-static-libgcc", "-lws2_32", "-lntdll", "-luserenv", "-lbcrypt", "-ladvapi32", "-ldbghelp"];

/// Prefixes of the DLLs that every Windows 10 has, and of the one that Python provides for its stable ABI.
const AVAILABLE: [&str; 14] = [
    "advapi32.",
    "api-ms-win-core-",
    "bcrypt.",
    "bcryptprimitives.",
    "combase.",
    "crypt32.",
    "kernel32.",
    "msvcrt.",
    "ntdll.",
    "oleaut32.",
    "python3.",
    "rpcrt4.",
    "userenv.",
    "ws2_32.",
];

fn tool(name: &str) -> Command {
    Command::new(format!("x86_64-w64-mingw32-{name}"))
}

/// Fails unless MinGW-w64 is installed.
pub(super) fn require() -> Result<()> {
    ensure!(
        cargo::succeeds(tool("gcc").arg("--version")),
        "requires MinGW-w64 (Debian: gcc-mingw-w64-x86-64-win32)"
    );
    Ok(())
}

/// `cargo build` for the target.
pub(super) fn cargo_build(target: Target) -> Result<Command> {
    // With MinGW, napi's build script demands this file. An empty archive suffices, because the addon looks up
    // Node-API in its host process, whatever that is named.
    let libnode = paths::target("dist")?.join("libnode");
    files::write(&libnode.join("libnode.dll"), "!<arch>\n")?;
    let mut build = cargo::command(["build", "--target", target.triple]);
    build.env("LIBNODE_PATH", libnode);
    Ok(build)
}

/// Copies the build's output without symbols, checks that it is portable, and archives the libraries' symbols.
pub(super) fn strip(built: &Path, native: &Native, dist: &Path) -> Result<()> {
    let debug = files::stage(&format!("ticketing-clients-{VERSION}-{}-debug", native.target.triple))?;
    for name in PROGRAMS.into_iter().chain(LIBRARIES) {
        let (mut strip, stripped) = (tool("objcopy"), native.directory.join(name));
        if LIBRARIES.contains(&name) {
            let symbols = debug.join(format!("{name}.debug"));
            cargo::run(tool("objcopy").arg("--only-keep-debug").arg(built.join(name)).arg(&symbols))?;
            strip.arg("--add-gnu-debuglink").arg(symbols);
        }
        cargo::run(strip.arg("--strip-all").arg(built.join(name)).arg(&stripped))?;
        let listing = String::from_utf8(cargo::output(tool("objdump").arg("-p").arg(stripped))?)?;
        let missing = unavailable(&listing).join(", ");
        ensure!(missing.is_empty(), "{name} needs DLLs that are not part of Windows: {missing}");
    }
    let archive = native.directory.join("libticketing_c.a");
    files::copy(&built.join("libticketing_c.a"), &archive)?;
    strip_archive(&archive)?;
    write_import_library(built, native)?;
    zip(&debug, dist)
}

fn strip_archive(archive: &Path) -> Result<()> {
    // rustup's standard library has split debug information, whose empty members objcopy rejects.
    let members = String::from_utf8(cargo::output(tool("ar").arg("t").arg(archive))?)?;
    let debug = members.lines().filter(|name| Path::new(name).extension().is_some_and(|it| it == "dwo"));
    cargo::run(tool("ar").arg("d").arg(archive).args(debug))?;
    let unused = ["--strip-debug", "--remove-section=.llvmbc", "--remove-section=.llvmcmd"];
    cargo::run(tool("objcopy").args(unused).arg(archive))
}

/// The DLLs in the output of `objdump -p` that a user may lack, such as a compiler's runtime.
fn unavailable(listing: &str) -> Vec<&str> {
    let imported = listing.lines().filter_map(|line| line.trim().strip_prefix("DLL Name: "));
    imported.filter(|name| !AVAILABLE.iter().any(|prefix| name.to_lowercase().starts_with(prefix))).collect()
}

/// Cargo's import library names the DLL of the crate, not the installed one.
fn write_import_library(built: &Path, native: &Native) -> Result<()> {
    let symbols = String::from_utf8(cargo::output(tool("nm").arg(built.join("libticketing_c.dll.a")))?)?;
    let exports: Vec<_> = symbols.lines().filter_map(|line| Some(line.split_once(" T ")?.1)).collect();
    let definition = files::stage("import-library")?.join("ticketing.def");
    files::write(
        &definition,
        &format!("LIBRARY {}\nEXPORTS\n{}\n", c::soname(native.target), exports.join("\n")),
    )?;
    // Unlike that of binutils, Zig's dlltool writes Microsoft's own format.
    let venv = Venv::new("dist")?;
    venv.install("deploy/release/requirements.txt")?;
    let mut dlltool = venv.command("python");
    dlltool.args(["-m", "ziglang", "dlltool", "-m", "i386:x86-64", "-d"]).arg(definition);
    cargo::run(dlltool.arg("-l").arg(native.directory.join(IMPORT_LIBRARY)))
}

/// Writes a zip file that is named after `directory`, its only top-level entry.
pub(super) fn zip(directory: &Path, dist: &Path) -> Result<()> {
    let archive = dist.join(directory.file_name().unwrap_or_default()).with_added_extension("zip");
    cargo::run(Command::new("python3").args(["-m", "zipfile", "--create"]).arg(archive).arg(directory))
}

#[cfg(test)]
mod tests {
    #[test]
    fn finds_imports_that_windows_lacks() {
        let listing = "
            DLL Name: KERNEL32.dll
            DLL Name: libgcc_s_seh-1.dll
            DLL Name: python3.dll
            DLL Name: python310.dll
            DLL Name: VCRUNTIME140.dll";
        assert_eq!(super::unavailable(listing), ["libgcc_s_seh-1.dll", "python310.dll", "VCRUNTIME140.dll"]);
    }
}
