//! The C library: an archive that works in any prefix, with pkg-config and CMake files.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

use super::consumer::Consumer;
use super::target::{Native, System, Target, VERSION};
use super::{files, windows};
use crate::{cargo, paths};

/// `TICKETING_ABI_VERSION`. With another value, the programs of [`check`] do not find the library.
const ABI: u32 = 1;

/// The file name that a linked program loads.
pub(super) fn soname(target: Target) -> String {
    match target.system {
        System::Glibc | System::Musl => format!("libticketing.so.{ABI}"),
        System::MacOs => format!("libticketing.{ABI}.dylib"),
        System::Windows => format!("ticketing-{ABI}.dll"),
    }
}

fn name(target: Target) -> String {
    format!("libticketing-{VERSION}-{}", target.triple)
}

pub(super) fn package(native: &Native, dist: &Path) -> Result<()> {
    let (target, root) = (native.target, paths::root());
    let prefix = files::stage(&name(target))?;
    let lib = prefix.join("lib");
    files::copy(&root.join("LICENSE"), &prefix.join("share/doc/libticketing/LICENSE"))?;
    files::copy(&root.join("bindings/c/include/ticketing.h"), &prefix.join("include/ticketing.h"))?;
    files::copy(&native.directory.join("libticketing_c.a"), &lib.join("libticketing.a"))?;
    if target.system == System::Windows {
        files::copy(&native.library("ticketing_c"), &prefix.join("bin").join(soname(target)))?;
        // For `-lticketing`, MinGW would prefer the static library to the first name.
        for name in [windows::IMPORT_LIBRARY, "libticketing.dll.a"] {
            files::copy(&native.directory.join(windows::IMPORT_LIBRARY), &lib.join(name))?;
        }
    } else {
        files::copy(&native.library("ticketing_c"), &lib.join(soname(target)))?;
        symlink(soname(target), lib.join(target.library("ticketing")))?;
        // The name that the Go SDK links.
        symlink("libticketing.a", lib.join("libticketing-static.a"))?;
    }

    for template in files::names(&root.join("bindings/c/package"))? {
        let Some(file) = template.strip_suffix(".in") else { continue };
        let (directory, libdir) = if file.ends_with(".pc") {
            ("pkgconfig", "${pcfiledir}/..")
        } else {
            ("cmake/ticketing", "${CMAKE_CURRENT_LIST_DIR}/../..")
        };
        let mut text = files::read(&format!("bindings/c/package/{template}"))?
            .replace("libticketing.so.@ABI@", &soname(target))
            .replace("@VERSION@", VERSION)
            .replace("@LIBDIR@", libdir)
            .replace("@INCLUDEDIR@", &format!("{libdir}/../include"));
        if target.system == System::MacOs {
            text = text
                .replace("-lutil -lrt", "-framework Security -framework CoreFoundation")
                .replace("util;rt", "-framework Security;-framework CoreFoundation")
                .replace("SONAME \"", "SONAME \"@rpath/");
        } else if target.system == System::Windows {
            let (dll, dependencies) = (soname(target), windows::STATIC_DEPENDENCIES);
            text = text
                .replace("-lutil -lrt -lpthread -lm -ldl", &dependencies.join(" "))
                .replace("util;rt;pthread;m;dl", &dependencies.join(";"))
                .replace(&format!("/{dll}"), &format!("/../bin/{dll}"))
                .replace(
                    &format!("SONAME \"{dll}"),
                    &format!("IMPLIB \"{libdir}/{}", windows::IMPORT_LIBRARY),
                );
        }
        if file.ends_with("-version.cmake") {
            text += &platform_check(target);
        }
        files::write(&lib.join(directory).join(file), &text)?;
    }
    if target.system == System::Windows {
        return windows::zip(&prefix, dist);
    }
    files::archive(&prefix, dist, &name(target))
}

/// Makes CMake reject the package on another system or a 32-bit one, before the linker fails obscurely.
fn platform_check(target: Target) -> String {
    let system = match target.system {
        System::Glibc | System::Musl => "Linux",
        System::MacOs => "Darwin",
        System::Windows => "Windows",
    };
    r#"
if((CMAKE_SYSTEM_NAME AND NOT CMAKE_SYSTEM_NAME STREQUAL "@SYSTEM@") OR CMAKE_SIZEOF_VOID_P EQUAL 4)
  string(APPEND PACKAGE_VERSION " (for @TRIPLE@, not ${CMAKE_SYSTEM_NAME} with ${CMAKE_SIZEOF_VOID_P}-byte pointers)")
  set(PACKAGE_VERSION_UNSUITABLE TRUE)
endif()
"#
    .replace("@SYSTEM@", system)
    .replace("@TRIPLE@", target.triple)
}

/// Returns the prefix.
pub(super) fn install(consumer: &Consumer, dist: &Path) -> Result<PathBuf> {
    let name = name(Target::host()?);
    consumer.extract(&dist.join(format!("{name}.tar.gz")))?;
    Ok(consumer.directory.join(name))
}

pub(super) fn check(consumer: &Consumer, dist: &Path) -> Result<()> {
    let prefix = install(consumer, dist)?;
    let library = fs::read(prefix.join("lib").join(soname(Target::host()?)))?;
    // The standard library's own dependencies are under `/cargo/registry/HASH`, on any machine.
    let has_paths = String::from_utf8_lossy(&library).contains("cargo/registry/src/");
    ensure!(!has_paths, "the library contains paths of the build machine: check --remap-path-prefix");
    consumer.write("main.c", &consumer.quick_start("c")?)?;

    consumer.write("CMakeLists.txt", &files::read("tests/release/packages/CMakeLists.txt")?)?;
    cargo::run(consumer.command("cmake").args(["-B", "build"]).env("CMAKE_PREFIX_PATH", &prefix))?;
    cargo::run(consumer.command("cmake").args(["--build", "build"]))?;
    consumer.acquires(&mut consumer.command("build/shared"))?;
    consumer.acquires(&mut consumer.command("build/static"))?;

    for package in ["ticketing", "ticketing-static"] {
        let script = r#"cc main.c $(pkg-config --cflags --libs "$0") -Wl,-rpath,"$1/lib" && ./a.out"#;
        let mut shell = consumer.command("sh");
        shell.args(["-c", script, package]).arg(&prefix);
        consumer.acquires(shell.env("PKG_CONFIG_PATH", prefix.join("lib/pkgconfig")))?;
    }
    Ok(())
}
