//! Programs in C and C++, compiled here and run beside real servers; some of them once more under
//! valgrind and `AddressSanitizer`, which must find nothing.
//!
//! `TICKETING_C_LIBS` names the folder of the built libraries; without it they are built.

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
use tool::{Check, Program, output, passes};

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

/// All that the header needs is in it, in the oldest C and the oldest C++.
#[test]
#[ignore = "requires g++"]
fn the_header_is_c89_and_cpp() {
    let source = tool::tests().join("header.c");
    for (compiler, language) in
        [("gcc", "-std=c89"), ("gcc", "-std=c17"), ("g++", "-std=c++98"), ("g++", "-std=c++20")]
    {
        let mut command = Command::new(compiler);
        if compiler == "g++" {
            command.args(["-x", "c++"]);
        }
        command.args([language, "-pedantic", "-Wall", "-Wextra", "-Werror", "-fsyntax-only"]);
        passes(command.arg("-I").arg(tool::include()).arg(&source));
    }
}

/// Clients in other processes link by name: nothing but the interface may be seen of the library.
#[test]
fn the_library_shows_nothing_but_its_interface() {
    let mut nm = Command::new("nm");
    let symbols = output(nm.args(["-D", "--defined-only"]).arg(tool::shared_library()));
    let shown: Vec<&str> = symbols.lines().filter_map(|line| line.split_whitespace().nth(2)).collect();
    let header = std::fs::read_to_string(tool::include().join("ticketing.h")).unwrap();
    assert!(shown.len() > 20, "{shown:?}");
    for symbol in shown {
        assert!(symbol.starts_with("ticketing_"), "{symbol} is shown");
        assert!(
            header.contains(&format!(" {symbol}(")) || header.contains(&format!("*{symbol}(")),
            "{symbol}"
        );
    }
}

#[test]
fn misuse_is_a_status() {
    let server = Server::start(&[]);
    for check in Check::BUILT_IN {
        Program::new("misuse.c").check(check).run(&[&server.addr().to_string()]);
    }
}

#[test]
fn locks_keep_their_promises() {
    let server = Server::start(&[]);
    for check in Check::BUILT_IN {
        Program::new("live.c").check(check).run(&[&server.addr().to_string()]);
    }
}

#[test]
fn several_locks_are_held_together() {
    let server = Server::start(&[]);
    for check in Check::BUILT_IN {
        Program::new("several.c").check(check).run(&[&server.addr().to_string()]);
    }
}

#[test]
fn a_cluster_keeps_them_too() {
    let cluster = Cluster::start(3, false);
    let addresses = cluster.clients();
    let addresses: Vec<&str> = addresses.split(',').collect();
    Program::new("live.c").run(&addresses);
}

/// Each signal comes once, and that of a loss comes in time, however many locks are lost at once.
#[test]
#[ignore = "slow: waits for 10 s leases to expire"]
fn a_lock_is_kept_until_it_is_given_back_or_lost() {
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
    for source in ["misuse.c", "live.c", "several.c"] {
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
        kept.wait_for("the server may go");
        server.kill();
        kept.passes();
    }
}

#[test]
fn a_child_of_a_fork_is_told_at_once() {
    let server = Server::start(&[]);
    Program::new("forked.c").run(&[&server.addr().to_string()]);
}

#[test]
fn a_program_may_give_its_lock_back_when_it_exits() {
    let server = Server::start(&[]);
    assert_eq!(Program::new("exits.c").run(&[&server.addr().to_string()]), "given back\n");
}

#[test]
fn operators_see_the_name_of_a_client() {
    let server = Server::builder().admin().start();
    Program::new("named.c").run(&[&server.addr().to_string(), "payroll 2"]);
    let (status, lock) = server.admin_get("/locks/named");
    assert!(status == 200 && lock.contains(r#""client_name":"payroll 2""#), "{status} {lock}");
}

#[test]
fn a_storm_of_threads_is_served() {
    let server = Server::start(&[]);
    Program::new("storm.c").run(&["256", "3", &server.addr().to_string()]);
    Program::new("storm.c").check(Check::Addresses).run(&["64", "1", &server.addr().to_string()]);
}

#[test]
fn a_storm_survives_the_death_of_its_leader() {
    let mut cluster = Cluster::start(3, false);
    let addresses = cluster.clients();
    let mut arguments = vec!["32", "8"];
    arguments.extend(addresses.split(','));
    let storm = Program::new("storm.c").start(&arguments);
    storm.wait_for("under way");
    let leader = cluster.leader();
    cluster.kill(leader);
    storm.passes();
}

/// A connection that breaks raises no SIGPIPE, which ends a program that does nothing about signals.
#[test]
fn a_server_that_dies_under_load_ends_no_client() {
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
            wait_until("its work", TIMEOUT, || serving.metric("ticketing_grants_total") > Some(100.0));
            let listen = serving.addr();
            serving.kill();
            serving = server(listen);
        }
        client.end_input();
        client.wait_for("ended in order");
        client.passes();
    }
}

/// Whoever waits for a signal gets it, though the library had threads before.
#[test]
fn a_daemon_gets_its_signals() {
    let server = Server::start(&[]);
    // By its name, for which the library starts a thread.
    let address = format!("localhost:{}", server.addr().port());
    let daemon = Program::new("daemon.c").start(&["2", "-", &address]);
    daemon.wait_for("ready");
    for _ in 0..20 {
        daemon.signal("HUP");
        daemon.wait_for("reloaded");
    }
    daemon.signal("TERM");
    daemon.wait_for("ended in order");
    daemon.passes();
}

#[test]
#[ignore = "requires g++"]
fn an_exception_ends_the_process() {
    let server = Server::start(&[]);
    let (status, said) = Program::new("throwing.cpp").ends(&[&server.addr().to_string()]);
    assert_eq!(std::os::unix::process::ExitStatusExt::signal(&status), Some(6), "{status}: {said}");
    assert!(said.contains("foreign exception"), "{said}");
}
