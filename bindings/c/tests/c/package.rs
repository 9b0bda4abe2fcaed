//! Installs the library outside the source tree and builds against it, as a user would.

use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;
use ticketing_test_support::Server;

use crate::tool::{assert_success, crate_dir, libs, output, tests};

/// A multiarch-style library directory.
const LIBDIR: &str = "lib/some-machine";

fn install() -> TempDir {
    let prefix = tempfile::tempdir().unwrap();
    let mut make = Command::new("make");
    make.arg("--silent").arg("-C").arg(crate_dir()).arg("install");
    make.arg(format!("PREFIX={}", prefix.path().display())).arg(format!("LIBS={}", libs().display()));
    make.arg(format!("LIBDIR={}", prefix.path().join(LIBDIR).display()));
    assert_success(&mut make);
    prefix
}

fn pkg_config(prefix: &Path, arguments: &[&str]) -> Vec<String> {
    let mut command = Command::new("pkg-config");
    command.env("PKG_CONFIG_PATH", prefix.join(LIBDIR).join("pkgconfig")).args(arguments);
    output(&mut command).split_whitespace().map(str::to_owned).collect()
}

#[test]
#[ignore = "requires pkg-config and readelf"]
fn builds_with_pkg_config() {
    let (prefix, server) = (install(), Server::start(&[]));
    let address = server.addr().to_string();
    let program = prefix.path().join("program");
    assert_eq!(pkg_config(prefix.path(), &["--modversion", "ticketing"]), [env!("CARGO_PKG_VERSION")]);

    let mut gcc = Command::new("gcc");
    gcc.arg(tests().join("live.c")).arg("-pthread").arg("-o").arg(&program);
    assert_success(gcc.args(pkg_config(prefix.path(), &["--cflags", "--libs", "ticketing"])));
    assert_success(Command::new(&program).env("LD_LIBRARY_PATH", prefix.path().join(LIBDIR)).arg(&address));

    // The static package must not link our shared library, although it is installed. With `-static`, the
    // program must need no shared library at all.
    for link_flags in [&[][..], &["-static"], &["-static-pie"]] {
        let mut gcc = Command::new("gcc");
        gcc.args(link_flags).arg(tests().join("live.c")).arg("-pthread").arg("-o").arg(&program);
        assert_success(gcc.args(pkg_config(prefix.path(), &["--cflags", "--libs", "ticketing-static"])));
        assert_success(Command::new(&program).arg(&address));
    }
    let needed = output(Command::new("readelf").arg("--dynamic").arg(&program));
    assert!(!needed.contains("NEEDED"), "{needed}");
}

#[test]
#[ignore = "requires cmake"]
fn builds_with_cmake() {
    let (prefix, server) = (install(), Server::start(&[]));
    let source = prefix.path().join("source");
    fs::create_dir(&source).unwrap();
    fs::copy(tests().join("live.c"), source.join("live.c")).unwrap();
    fs::copy(tests().join("check.h"), source.join("check.h")).unwrap();
    let version = env!("CARGO_PKG_VERSION");
    fs::write(
        source.join("CMakeLists.txt"),
        format!(
            "cmake_minimum_required(VERSION 4.4)\nproject(live C)\nset(CMAKE_C_STANDARD 23)\n\
             find_package(Threads REQUIRED)\n\
             find_package(ticketing {version} REQUIRED)\n\
             add_executable(live live.c)\ntarget_link_libraries(live ticketing::ticketing Threads::Threads)\n\
             add_executable(live_static live.c)\ntarget_link_libraries(live_static ticketing::static Threads::Threads)\n"
        ),
    )
    .unwrap();
    let build = prefix.path().join("build");
    let mut configure = Command::new("cmake");
    configure.arg("-S").arg(&source).arg("-B").arg(&build);
    let config = prefix.path().join(LIBDIR).join("cmake/ticketing");
    assert_success(configure.arg(format!("-Dticketing_DIR={}", config.display())));
    assert_success(Command::new("cmake").arg("--build").arg(&build));
    for program in ["live", "live_static"] {
        assert_success(Command::new(build.join(program)).arg(server.addr().to_string()));
    }
}
