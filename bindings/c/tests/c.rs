//! Compiles C and C++ programs and runs them against real servers. Some also run under valgrind and
//! `AddressSanitizer`, which must report nothing.
//!
//! `TICKETING_C_LIBS` is a directory of prebuilt libraries. If it is unset, the tests build them.
//! `TICKETING_C_PREFIX` selects the header and the shared library of an extracted release instead.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::print_stderr)]

#[path = "c/documents.rs"]
mod documents;
#[path = "c/package.rs"]
mod package;
#[path = "c/table.rs"]
mod table;
#[path = "c/tool.rs"]
mod tool;

use std::net::SocketAddr;
use std::process::Command;

use ticketing_test_support::{Authority, Cluster, Server, TIMEOUT, free_addr, wait_until};
use tool::{Check, Program, assert_success, output};

/// CI runs this test before the others, so that no compiler runs during the real-time tests.
#[test]
#[ignore = "requires g++"]
fn every_test_program_compiles() {
    for entry in std::fs::read_dir(tool::tests()).unwrap() {
        let source = entry.unwrap().path();
        let is_program = source.extension().is_some_and(|extension| extension == "c" || extension == "cpp");
        if is_program && !source.ends_with("header.c") {
            for check in Check::BUILT_IN {
                Program::new(&source).check(check).compile();
            }
        }
    }
}

/// The header is self-contained and compiles under the oldest and the newest C and C++ standards.
#[test]
#[ignore = "requires g++"]
fn the_header_is_c89_and_cpp() {
    let source = tool::tests().join("header.c");
    for (compiler, language) in
        [("gcc", "-std=c89"), ("gcc", "-std=c23"), ("g++", "-std=c++98"), ("g++", "-std=c++23")]
    {
        let mut command = Command::new(compiler);
        if compiler == "g++" {
            command.args(["-x", "c++"]);
        }
        command.args([language, "-pedantic", "-Wall", "-Wextra", "-Werror", "-fsyntax-only"]);
        assert_success(command.arg("-I").arg(tool::include()).arg(&source));
    }
}

/// Programs link by symbol name, so the library must export only its public API.
#[test]
fn library_exports_only_public_api() {
    let mut nm = Command::new("nm");
    let symbols = output(nm.args(["-D", "--defined-only"]).arg(tool::shared_library()));
    let exported: Vec<&str> = symbols.lines().filter_map(|line| line.split_whitespace().nth(2)).collect();
    let header = std::fs::read_to_string(tool::include().join("ticketing.h")).unwrap();
    assert!(exported.len() > 20, "{exported:?}");
    for symbol in exported {
        assert!(symbol.starts_with("ticketing_"), "{symbol} is exported");
        assert!(
            header.contains(&format!(" {symbol}(")) || header.contains(&format!("*{symbol}(")),
            "{symbol}"
        );
    }
}

#[test]
fn misuse_returns_an_error_status() {
    let server = Server::start(&[]);
    for check in Check::BUILT_IN {
        Program::new("misuse.c").check(check).run(&[&server.addr().to_string()]);
    }
}

#[test]
fn lock_guarantees_hold_on_standalone_server() {
    let server = Server::start(&[]);
    for check in Check::BUILT_IN {
        Program::new("live.c").check(check).run(&[&server.addr().to_string()]);
    }
}

#[test]
fn multi_lock_acquire_works() {
    let server = Server::start(&[]);
    for check in Check::BUILT_IN {
        Program::new("multi_lock.c").check(check).run(&[&server.addr().to_string()]);
    }
}

#[test]
fn completion_queue_works() {
    let server = Server::start(&[]);
    for check in Check::BUILT_IN {
        Program::new("queue.c").check(check).run(&[&server.addr().to_string()]);
    }
}

#[test]
fn fence_requests_work() {
    for check in Check::BUILT_IN {
        Program::new("fence.c").check(check).run(&[]);
    }
}

#[test]
fn blocks_and_grants_work() {
    for check in Check::BUILT_IN {
        let server = Server::start(&[]);
        Program::new("blocks.c").check(check).run(&[&server.addr().to_string()]);
    }
}

#[test]
fn hold_and_from_env_work() {
    let server = Server::start(&[]);
    for check in Check::BUILT_IN {
        Program::new("hold.c").check(check).run(&[&server.addr().to_string()]);
    }
}

#[test]
fn shares_and_elections_work() {
    for check in Check::BUILT_IN {
        let server = Server::start(&[]);
        Program::new("primitives.c").check(check).run(&[&server.addr().to_string()]);
    }
}

#[test]
fn elector_and_stop_signal_work() {
    for check in Check::BUILT_IN {
        let server = Server::start(&[]);
        Program::new("elector.c").check(check).run(&[&server.addr().to_string()]);
    }
}

#[test]
fn lock_guarantees_hold_on_cluster() {
    let cluster = Cluster::start(3, false);
    let addresses = cluster.clients();
    let addresses: Vec<&str> = addresses.split(',').collect();
    Program::new("live.c").run(&addresses);
}

/// Each callback fires once, and a loss is reported before expiry even if many locks are lost at once.
#[test]
#[ignore = "slow: waits for 10 s leases to expire"]
fn auto_renewal_runs_until_release_or_loss() {
    run_renewals(&Check::BUILT_IN);
}

#[test]
#[ignore = "requires valgrind"]
fn renewals_pass_under_valgrind() {
    run_renewals(&[Check::Valgrind]);
}

#[test]
#[ignore = "requires valgrind"]
fn misuse_and_locking_pass_under_valgrind() {
    for source in ["misuse.c", "live.c", "multi_lock.c", "queue.c", "blocks.c", "primitives.c"] {
        let server = Server::start(&[]);
        Program::new(source).check(Check::Valgrind).run(&[&server.addr().to_string()]);
    }
}

fn run_renewals(checks: &[Check]) {
    let start = |&check| {
        let server = Server::start(&[]);
        let kept = Program::new("kept.c").check(check).start(&[&server.addr().to_string()]);
        (server, kept)
    };
    for (server, kept) in checks.iter().map(start).collect::<Vec<_>>() {
        kept.wait_for("ready for server kill");
        server.kill();
        kept.assert_success();
    }
}

#[test]
fn only_the_client_is_usable_after_fork() {
    let server = Server::start(&[]);
    Program::new("forked.c").run(&[&server.addr().to_string()]);
}

#[test]
fn pthread_cancel_is_deferred_until_a_call_returns() {
    let server = Server::start(&[]);
    Program::new("cancelled.c").run(&[&server.addr().to_string()]);
}

#[test]
fn open_elector_warnings_and_exit_survive_a_shortage_of_threads() {
    let server = Server::start(&[]);
    let (status, printed) = Program::new("shortage.c").run_unchecked(&[&server.addr().to_string()]);
    assert!(status.success() && printed.contains("more than once"), "{status}: {printed}");
}

#[test]
fn connected_client_works_without_randomness_and_warns_once() {
    let server = Server::start(&[]);
    let (status, printed) = Program::new("sandbox.c").run_unchecked(&[&server.addr().to_string()]);
    assert!(status.success() && printed.matches("system randomness").count() == 1, "{status}: {printed}");
}

fn run_descriptors(case: &str) {
    let server = Server::start(&[]);
    Program::new("descriptors.c").run(&[case, &server.addr().to_string()]);
}

#[test]
fn descriptor_limit_is_reported_as_client_capacity() {
    run_descriptors("limit");
}

#[test]
fn standard_descriptor_that_another_thread_closes_is_not_taken() {
    run_descriptors("standard");
}

#[test]
fn fork_keeps_files_that_replaced_the_clients_descriptors() {
    run_descriptors("reopened");
}

#[test]
fn fork_that_waits_for_a_lookup_does_not_block_requests() {
    let server = Server::start(&[]);
    Program::new("slow_lookup.c").run(&[&server.addr().to_string()]);
}

#[test]
fn forked_child_connects_without_reading_the_secret_file() {
    const SECRET: &str = "a-secret-that-only-the-parent-has-read";
    let (server, file) = (Server::builder().secret(SECRET).start(), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&file, SECRET).unwrap();
    Program::new("unreadable_secret.c").run(&[file.path().to_str().unwrap(), &server.addr().to_string()]);
}

#[test]
#[cfg(target_env = "gnu")]
#[ignore = "slow: waits 5 s for the client thread"]
fn request_in_a_plugins_constructor_fails_instead_of_hanging() {
    let (server, directory) = (Server::start(&[]), tempfile::tempdir().unwrap());
    let plugin = directory.path().join("plugin.so");
    let mut gcc = Command::new("gcc");
    gcc.args(["-shared", "-fPIC", "-DPLUGIN", "-I"]).arg(tool::include());
    assert_success(gcc.arg(tool::tests().join("constructor.c")).arg("-o").arg(&plugin));
    Program::new("constructor.c").run(&[plugin.to_str().unwrap(), &server.addr().to_string()]);
}

#[test]
fn release_and_last_error_work_in_atexit_handler() {
    let server = Server::start(&[]);
    assert_eq!(Program::new("exits.c").run(&[&server.addr().to_string()]), "released\n");
}

#[test]
fn admin_api_shows_client_name() {
    let server = Server::builder().admin().start();
    Program::new("named.c").run(&[&server.addr().to_string(), "payroll 2"]);
    let (status, lock) = server.admin_get("/locks/named");
    assert!(status == 200 && lock.contains(r#""client_name":"payroll 2""#), "{status} {lock}");
}

#[test]
fn mutual_exclusion_holds_under_thread_stress() {
    let server = Server::start(&[]);
    Program::new("storm.c").run(&["256", "3", &server.addr().to_string()]);
    Program::new("storm.c").check(Check::Sanitizers).run(&["64", "1", &server.addr().to_string()]);
}

#[test]
fn thread_stress_survives_leader_failover() {
    let mut cluster = Cluster::start(3, false);
    let addresses = cluster.clients();
    let mut arguments = vec!["32", "8"];
    arguments.extend(addresses.split(','));
    let storm = Program::new("storm.c").start(&arguments);
    storm.wait_for("running");
    let leader = cluster.leader();
    cluster.kill(leader);
    storm.assert_success();
}

/// A broken connection must not raise SIGPIPE, which kills a program with default signal handling.
#[test]
fn server_crash_under_load_does_not_kill_client() {
    let authority = Authority::new();
    let identity = authority.issue("server", &["localhost"]);
    let ca_file = authority.root_file();
    for ca in [None, Some(ca_file.to_str().unwrap())] {
        let server = |listen: SocketAddr| {
            let server = Server::builder().admin().listen(listen);
            if ca.is_some() { server.tls(&identity).start() } else { server.start() }
        };
        let mut serving = server(free_addr());
        let address = format!("localhost:{}", serving.addr().port());
        let mut client = Program::new("daemon.c").start(&["8", ca.unwrap_or("-"), &address]);
        client.wait_for("ready");
        for _ in 0..5 {
            wait_until("client load", TIMEOUT, || serving.metric("ticketing_grants_total") > Some(100.0));
            let listen = serving.addr();
            serving.kill();
            serving = server(listen);
        }
        client.close_stdin();
        client.wait_for("stopped gracefully");
        client.assert_success();
    }
}

/// Library threads started before the program sets its signal mask must not receive its signals.
#[test]
fn daemon_receives_its_signals() {
    let server = Server::start(&[]);
    // A host name makes the library start a resolver thread.
    let address = format!("localhost:{}", server.addr().port());
    let daemon = Program::new("daemon.c").start(&["2", "-", &address]);
    daemon.wait_for("ready");
    for _ in 0..20 {
        daemon.signal("HUP");
        daemon.wait_for("reloaded");
    }
    daemon.signal("TERM");
    daemon.wait_for("stopped gracefully");
    daemon.assert_success();
}

#[test]
#[ignore = "requires g++"]
fn exception_in_callback_aborts_process() {
    let server = Server::start(&[]);
    let (status, printed) = Program::new("throwing.cpp").run_unchecked(&[&server.addr().to_string()]);
    assert_eq!(std::os::unix::process::ExitStatusExt::signal(&status), Some(6), "{status}: {printed}");
    assert!(printed.contains("foreign exception"), "{printed}");
}
