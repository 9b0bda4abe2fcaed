//! The systemd units run no program that the Debian package does not depend on.

use std::process::Command;

use ticketing_test_support::Server;

const UNITS: [&str; 2] = [
    include_str!("../../../deploy/debian/ticketing-server.service"),
    include_str!("../../../deploy/debian/ticketing-server@.service"),
];

#[test]
fn units_run_only_the_server_and_the_shell() {
    for line in UNITS.iter().flat_map(|unit| unit.lines()).filter(|line| line.starts_with("Exec")) {
        let program = line.split(['=', ' ']).nth(1).unwrap();
        assert!(["/usr/bin/ticketing-server", "/bin/sh"].contains(&program), "{line}");
    }
}

#[test]
fn reload_needs_only_shell_builtins() {
    for unit in UNITS {
        let script = unit.lines().find_map(|line| line.strip_prefix("ExecReload=/bin/sh -c ")).unwrap();
        let server = Server::start(&[]);
        let mut shell = Command::new("/bin/sh");
        // Unquoted as systemd does it.
        shell.args(["-c", &script.trim_matches('\'').replace("$$", "$")]);
        shell.env("PATH", "/nonexistent").env("MAINPID", server.pid().as_raw_pid().to_string());
        assert!(shell.status().unwrap().success());
        server.wait_log("reloaded");
    }
}

/// Under `cargo test --release` and in the benchmarks, a debug server would silently distort every result.
#[test]
fn tests_run_the_server_of_their_own_profile() {
    let built = std::path::Path::new(env!("CARGO_BIN_EXE_ticketing-server")).parent().unwrap();
    let used = ticketing_test_support::binary("ticketing-server", "ticketing-server");
    assert_eq!(used.parent().unwrap().file_name(), built.file_name(), "{}", used.display());
}
