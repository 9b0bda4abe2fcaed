//! What a restart keeps.

#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod disk_faults;

use rustix::process::Signal;
use ticketing_test_support::{Raw, Reply, Server};

#[test]
fn what_a_restart_forgets_is_said_plainly() {
    let server = Server::start(&[]);
    assert!(server.log().contains("a restart forgets who holds what"));
    let folder = tempfile::tempdir().unwrap();
    let server = Server::builder().data_dir(folder.path()).start();
    assert!(!server.log().contains("forgets") && server.log().contains("on disk before it is told"));
}

#[test]
fn a_stop_in_order_is_no_error() {
    let folder = tempfile::tempdir().unwrap();
    for _ in 0..5 {
        let mut server = Server::builder().data_dir(folder.path()).start();
        server.signal(Signal::TERM);
        assert!(server.wait_exit().success());
        assert!(!server.log().contains("ERROR"), "{}", server.log());
    }
}

#[test]
fn with_a_data_directory_locks_are_held_over_a_restart_and_what_was_released_is_free() {
    let folder = tempfile::tempdir().unwrap();
    let builder = Server::builder().data_dir(folder.path());
    let server = builder.start();
    let mut raw = Raw::open(server.addr());
    let held = raw.take("held", 1, 250);
    let freed = raw.take("freed", 2, 250);
    let brief = raw.take("brief", 3, 2);
    raw.give_back("freed", freed);
    server.kill();

    let server = builder.start();
    let mut raw = Raw::open(server.addr());
    raw.acquire("held", 4, 0, 10);
    raw.expect(&Reply::timed_out(4, "held"));
    let next = raw.take("freed", 5, 10);
    assert!(next > brief, "token {next} after {brief}");
    raw.give_back("held", held);
    // Its lease has gone on, and ends.
    raw.acquire("brief", 6, 10, 10);
    raw.expect_granted("brief", 6);
}
