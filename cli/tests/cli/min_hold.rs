//! `--hold-at-least`.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};
use std::{fs, thread};

use serde_json::Value;
use ticketing_test_support::{Raw, Server, Signal};

use crate::common::{CommandRunExt as _, at, ticketing};
use crate::service::Service;

/// Runs `ticketing hold` with arguments that contain no spaces.
#[track_caller]
fn hold(server: &Server, args: &str, code: i32) {
    ticketing(server).arg("hold").run_with(args.split(' ')).expect(code);
}

#[test]
fn short_job_on_three_hosts_with_skewed_clocks_runs_once() {
    let server = Server::start(&[]);
    let dir = tempfile::tempdir().unwrap();
    let hosts = [0, 1, 2].map(|_| {
        let mut command = ticketing(&server);
        command
            .current_dir(&dir)
            .args("hold --keep 0 nightly --quiet --wait 0 --hold-at-least 1m --lease 4m".split(' '));
        let host = command.args(["--", "sh", "-c", "echo ran >> log; sleep 0.1"]).start();
        thread::sleep(Duration::from_secs(1));
        host
    });
    // `finish` gives up before the minimum hold has passed, so no host may wait for it.
    let runs = hosts.map(|host| host.finish());
    assert!(runs.iter().all(|run| run.stderr.is_empty()), "{runs:?}");
    let mut codes = runs.map(|run| run.code);
    codes.sort_unstable();
    assert_eq!(codes, [0, 102, 102]);
    assert_eq!(fs::read_to_string(dir.path().join("log")).unwrap(), "ran\n");
}

#[test]
fn lock_expires_after_the_minimum_hold_not_the_lease() {
    let server = Server::start(&[]);
    thread::scope(|scope| {
        for (keys, rest, code) in [
            ("succeeds", "--lease 250 --keep 0 -- true", 0),
            ("fails", "--lease 250 -- false", 1),
            ("kept", "--lease 250 --keep 1h -- true", 0),
            ("first --key second", "--lease 250 -- true", 0),
            ("short-lease", "--lease 4 --keep 0 -- true", 0),
            ("short-lease-kept", "--lease 4 --keep 1h -- true", 0),
        ] {
            let server = &server;
            scope.spawn(move || {
                let started = Instant::now();
                hold(server, &format!("{keys} --hold-at-least 6 {rest}"), code);
                let last = keys.rsplit(' ').next().unwrap();
                hold(server, &format!("{last} --wait 30 -- true"), 0);
                assert!(started.elapsed() >= Duration::from_secs(6), "{keys}");
            });
        }
    });
}

#[test]
fn run_time_is_still_limited_by_the_lease_or_keep() {
    let server = Server::start(&[]);
    // The fixed lease ends early by the grace period of 1 s and the drift margin of 0.5%.
    let cases = [
        ("plain --lease 10 --keep 0", 8950, "increase --lease"),
        ("kept --lease 8 --keep 10", 10_000, "--keep limit"),
    ];
    let running = cases.map(|(args, ..)| {
        ticketing(&server).args(format!("hold {args} --hold-at-least 6 -- sleep 600").split(' ')).start()
    });
    thread::scope(|scope| {
        for (running, (_, millis, advice)) in running.into_iter().zip(cases) {
            scope.spawn(move || {
                let run = running.finish().expect(106);
                assert!(run.took >= Duration::from_millis(millis) && run.stderr.contains(advice), "{run:?}");
            });
        }
    });
}

#[test]
fn low_maximum_hold_time_does_not_shorten_the_minimum_hold() {
    let server = Server::start(&["--max-hold", "5"]);
    hold(&server, "k --keep 1h --lease 3 --hold-at-least 100 -- true", 0);
    hold(&server, "k --wait 8 -- true", 102);
}

#[test]
fn minimum_hold_of_several_locks_starts_at_the_last_grant() {
    thread::scope(|scope| {
        for lease in [250, 6] {
            scope.spawn(move || {
                let (server, started) = (Server::start(&[]), Instant::now());
                Raw::open(server.addr()).take("b", 1, 1);
                hold(&server, &format!("a --key b --lease {lease} --hold-at-least 6 -- true"), 0);
                hold(&server, "a -- true", 0);
                assert!(started.elapsed() >= Duration::from_secs(1 + 6));
            });
        }
    });
}

#[test]
#[ignore = "slow: outlasts a minimum hold"]
fn command_survives_an_outage_at_any_point_of_the_minimum_hold() {
    thread::scope(|scope| {
        let times = [(5, 3), (5, 5), (20, 10), (20, 13), (20, 16), (20, 19), (20, 20)];
        for (min_hold, outage_at) in times {
            scope.spawn(move || {
                let server = Server::start(&[]);
                let script = format!("sleep {outage_at}; echo > ready; sleep 10");
                let service = Service::start(&server, &format!("hold k --hold-at-least {min_hold}"), &script);
                thread::sleep(Duration::from_secs(outage_at));
                service.line("ready");
                rustix::process::kill_process(server.pid(), Signal::STOP).unwrap();
                thread::sleep(Duration::from_secs(6));
                rustix::process::kill_process(server.pid(), Signal::CONT).unwrap();
                service.running.finish().expect(0);
            });
        }
    });
}

/// A proxy that hides extension 8.
fn without_deferrals(server: &Server) -> SocketAddr {
    let (proxy, upstream) = (TcpListener::bind("127.0.0.1:0").unwrap(), server.addr());
    let addr = proxy.local_addr().unwrap();
    let serve = move |mut client: TcpStream| {
        let server = TcpStream::connect(upstream)?;
        let mut requests = (client.try_clone()?, server.try_clone()?);
        thread::spawn(move || {
            let _ = io::copy(&mut requests.0, &mut requests.1);
            requests.1.shutdown(Shutdown::Write)
        });
        let (mut responses, mut greeting) = (BufReader::new(server), String::new());
        responses.read_line(&mut greeting)?;
        client.write_all(greeting.replace(";ext=8", "").as_bytes())?;
        io::copy(&mut responses, &mut client)
    };
    thread::spawn(move || {
        for client in proxy.incoming().map_while(Result::ok) {
            thread::spawn(move || serve(client));
        }
    });
    addr
}

/// Asserts that the job of `key` has finished, and that its lock lasts for `secs` after some time since `started`.
#[track_caller]
fn assert_finished_and_held(server: &Server, key: &str, started: Instant, secs: f64) {
    let lock: Value = serde_json::from_str(&server.admin_get(&format!("/locks/{key}")).1).unwrap();
    let expected = secs - started.elapsed().as_secs_f64()..=secs + 2.0;
    assert!(
        lock["finished"] == true && expected.contains(&lock["lease_left_seconds"].as_f64().unwrap()),
        "{lock}"
    );
}

#[test]
fn release_is_deferred_to_the_minimum_whatever_the_lease() {
    for secs in [60.0, 86_400.0] {
        let server = Server::builder().admin().start();
        for args in [
            "hold a",
            "hold b --key c",
            "hold d --shared",
            "hold e --lease 250",
            "hold f --keep=0 --lease 250 --grace 100",
            "hold g --keep 1h",
        ] {
            let (started, line) = (Instant::now(), format!("{args} --hold-at-least {secs} -- false"));
            assert_eq!(ticketing(&server).run_with(line.split(' ')).expect(1).stderr, "");
            for key in args.split(' ').filter(|word| word.len() == 1) {
                assert_finished_and_held(&server, key, started, secs);
            }
        }
    }
}

#[test]
fn minimum_above_the_maximum_hold_time_is_capped_with_a_warning() {
    for (max_hold, secs) in [("600", 600.0), ("20", 250.0)] {
        let server = Server::builder().admin().args(["--max-hold", max_hold]).start();
        for (key, min_hold) in [("a", "1h"), ("b", "100000w")] {
            let (started, args) = (Instant::now(), ["hold", key, "--hold-at-least", min_hold, "--", "true"]);
            let run = ticketing(&server).run_with(args).expect(0);
            assert!(run.stderr.contains("--max-hold") && run.stderr.lines().count() == 1, "{run:?}");
            assert!(run.stderr.starts_with("ticketing: warning: minimum hold"), "{run:?}");
            assert_finished_and_held(&server, key, started, secs);
        }
    }
}

#[test]
fn server_without_deferrals_rejects_only_a_minimum_hold() {
    let proxy_target = Server::start(&[]);
    let server = without_deferrals(&proxy_target);
    for (command, key) in [("hold", "a"), ("hold --keep 0", "b"), ("hold --keep 1h", "c")] {
        let run = |secs: u8| {
            let line = format!("{command} {key} --wait 5 --lease 250 --hold-at-least {secs} -- echo started");
            at(server).run_with(line.split(' '))
        };
        for secs in [60, 251] {
            let rejected = run(secs).expect(113);
            assert!(rejected.stdout.is_empty() && rejected.stderr.contains("extension 8"), "{rejected:?}");
        }
        // This also shows that the rejected calls have released the lock.
        assert_eq!(run(0).expect(0).stdout, "started\n");
    }
}

#[test]
fn running_hold_has_its_full_lease_raised_to_the_minimum() {
    let server = Server::builder().admin().start();
    for (min_hold, secs) in [("40", 100.0), ("200", 200.0), ("23h", 250.0)] {
        let mut command = ticketing(&server);
        command.args([
            "hold",
            min_hold,
            "--lease",
            "100",
            "--hold-at-least",
            min_hold,
            "--",
            crate::common::TICKETING,
        ]);
        let run = command.run_with(["show", min_hold, "--admin", &server.admin_addr().to_string()]).expect(0);
        let left = run.json()["lease_left_seconds"].as_f64().unwrap();
        assert!((secs - run.took.as_secs_f64()..=secs).contains(&left), "{run:?}");
    }
}

#[test]
fn ls_and_show_mark_a_finished_job() {
    let server = Server::builder().admin().start();
    hold(&server, "done --hold-at-least 1h -- true", 0);
    hold(&server, "shared --shared --hold-at-least 1h -- true", 0);
    hold(&server, "mixed --shared --hold-at-least 1h -- true", 0);
    ticketing(&server).run_with("acquire mixed --shared --lease 250".split(' ')).expect(0);
    Raw::open(server.addr()).take("running", 1, 250);
    for (args, marks) in
        [("ls", 2), ("show done", 1), ("show shared", 2), ("show mixed", 1), ("show running", 0)]
    {
        let line = format!("--human {args} --admin {}", server.admin_addr());
        let run = ticketing(&server).run_with(line.split(' ')).expect(0);
        assert_eq!(run.stdout.matches("job finished").count(), marks, "{run:?}");
    }
}
