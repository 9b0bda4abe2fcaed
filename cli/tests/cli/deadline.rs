//! `--deadline`.

use std::time::Duration;

use ticketing_test_support::{Raw, Server, Signal, wait_for_queue};

use crate::common::{CommandRunExt as _, Fault, at, faulty_server, ticketing, unused_addr};

/// Each would wait for longer than the test's timeout.
fn commands(deadline: &str) -> [Vec<&str>; 5] {
    [
        "acquire k --wait 1h --deadline T",
        "hold k --wait 1h --deadline T -- true",
        "hold k --wait 1h --deadline T --hold-at-least 5 -- true",
        "hold a --key k --wait 1h --deadline T -- true",
        "elect k --value v --deadline T -- true",
    ]
    .map(|line| line.split(' ').map(|word| if word == "T" { deadline } else { word }).collect())
}

#[test]
fn deadline_ends_the_wait_for_a_frozen_server_and_leaves_nothing_held() {
    let server = Server::start(&[]);
    let mut holder = Raw::open(server.addr());
    let token = holder.take("k", 1, 250);
    let waiting = commands("5.2").map(|args| ticketing(&server).args(args).start());
    wait_for_queue(&mut Raw::open_extended(server.addr()), "k", 5);
    server.signal(Signal::STOP);
    // A hold's timeout always means that the key is held.
    for (running, code) in waiting.into_iter().zip([102, 104, 104, 104, 102]) {
        let run = running.finish().expect(code);
        assert!(run.took >= Duration::from_millis(5200), "{run:?}");
        assert!(code == 104 || run.stderr.contains("--deadline"), "{run:?}");
    }
    server.signal(Signal::CONT);
    holder.release_held("k", token);
    ticketing(&server).run_with("hold a --key k --wait 15 --deadline 1000w -- true".split(' ')).expect(0);
}

#[test]
fn hold_reports_a_frozen_server_as_an_outage() {
    let server = Server::start(&[]);
    Raw::open(server.addr()).take("k", 1, 250);
    let waiting = ["hold k", "hold k --limit 2", "hold a --key k"].map(|command| {
        ticketing(&server).args(format!("{command} --wait 1h --deadline 8 -- true").split(' ')).start()
    });
    wait_for_queue(&mut Raw::open_extended(server.addr()), "k", 3);
    server.signal(Signal::STOP);
    for running in waiting {
        running.finish().expect(104);
    }
    server.signal(Signal::CONT);
}

/// A cron job treats 102 as "another host runs it".
#[test]
fn unanswered_attempt_without_a_wait_is_not_a_timeout() {
    at(faulty_server(Fault::StaySilent))
        .run_with("hold --keep 0 k --lease 60 --wait 0 --deadline 1 -- true".split(' '))
        .expect(104);
}

#[test]
fn deadline_without_a_server_or_below_zero_fails() {
    for (deadline, code) in [("300ms", 104), ("-1", 64)] {
        for args in commands(deadline) {
            at(unused_addr()).run_with(args).expect(code);
        }
    }
}

#[test]
fn deadline_of_zero_blames_neither_the_server_nor_a_holder() {
    let server = Server::start(&[]);
    for command in ["hold k", "hold a --key b", "elect k --value v"] {
        for (wait, code) in [(0, 104), (5, 102)] {
            let line = format!("{command} --wait {wait} --deadline 0 -- true");
            let text = ticketing(&server).run_with(line.split(' ')).expect(code).stderr;
            assert!(
                text.contains("--deadline") && !text.contains("server") && !text.contains("holder"),
                "{text}"
            );
        }
    }
}
