//! Triggers every exit code.

use std::fs;
use std::time::Duration;

use ticketing_test_support::{Authority, Raw, Server, TIMEOUT, wait_until};

use crate::common::{CommandRunExt as _, Fault, at, bare, faulty_server, ticketing, unused_addr};

/// Runs the command in both output formats and checks that they report the same failure.
#[track_caller]
fn expect(command: impl Fn() -> std::process::Command, args: &[&str], code: i32, name: &str) {
    let run = command().arg("--json").args(args).run().expect(code);
    let json = run.json();
    assert_eq!(
        (json["error"].as_str(), json["exit_code"].as_i64()),
        (Some(name), Some(code.into())),
        "{run:?}"
    );
    let message = format!("ticketing: {}\n", json["message"].as_str().unwrap());
    assert_eq!(run.stderr, message, "{run:?}");
    assert_eq!(message.lines().count(), 1, "{run:?}");

    let run = command().arg("--human").args(args).run().expect(code);
    assert_eq!(run.stdout, "");
    assert!(run.stderr.starts_with("ticketing: ") && run.stderr.lines().count() == 1, "{run:?}");
}

#[test]
fn usage() {
    expect(|| at(unused_addr()), &["acquire", "two words"], 64, "usage");
    expect(|| at(unused_addr()), &["acquire", "k", "--lease", "251"], 64, "usage");
    expect(|| at(unused_addr()), &["acquire", "k", "--secret-file", "/no/such/file"], 64, "usage");
    expect(bare, &["man", "no-such-page"], 64, "usage");
    for flag in ["--lease", "--keep"] {
        let negative = at(unused_addr()).run_with(["hold", "k", flag, "-5", "--", "true"]).expect(64);
        assert!(negative.stderr.contains("expected a duration in seconds"), "{negative:?}");
    }
}

#[test]
fn empty_variable_is_named_in_the_error() {
    for name in
        ["TICKETING_SERVERS", "TICKETING_CLIENT_SECRET_FILE", "TICKETING_TLS_CA", "TICKETING_EXPECT_DOMAIN"]
    {
        let run = at(unused_addr()).env(name, "").run_with(["ping"]).expect(64);
        assert!(run.stderr.contains(name), "{run:?}");
    }
}

#[test]
fn system() {
    expect(bare, &["man", "--dir", "/dev/null/here"], 71, "system");
}

#[test]
fn timeout() {
    let server = Server::start(&[]);
    let mut holder = Raw::open(server.addr());
    holder.take("k", 1, 60);
    expect(|| ticketing(&server), &["acquire", "k", "--wait", "0"], 102, "timeout");
    let run = ticketing(&server).run_with(["acquire", "k", "--wait", "1"]).expect(102);
    assert!(run.took >= Duration::from_secs(1), "{run:?}");
}

#[test]
fn timeout_and_show_report_a_holder_that_has_exited() {
    let server = Server::builder().admin().start();
    let run = |line: &str, code| ticketing(&server).run_with(line.split(' ')).expect(code);
    run("--client-name payroll acquire k --lease 250", 0);
    let show = format!("--human show k --admin {}", server.admin_addr());
    wait_until("the connection has closed", TIMEOUT, || run(&show, 0).stdout.contains("(connection closed "));
    for (line, start) in [
        ("hold k --wait 0 -- true", "lock \"k\": held for "),
        ("hold a --key k --wait 1 -- true", "lock \"k\": timed out after 1 s; held for "),
        ("acquire k --shared --wait 1", "lock \"k\": timed out after 1 s; held for "),
    ] {
        let run = run(line, 102);
        assert!(run.stderr.contains(start), "{run:?}");
        assert!(run.stderr.contains(" s by payroll, whose connection closed "), "{run:?}");
    }
}

#[test]
fn timeout_says_how_to_see_the_holder() {
    let server = Server::start(&[]);
    Raw::open(server.addr()).take("k;", 1, 250);
    for line in
        ["hold a --key k; --wait 0 -- true", "elect k; --value v --wait 0 -- true", "acquire k; --deadline 2"]
    {
        let run = ticketing(&server).run_with(line.split(' ')).expect(102);
        assert!(run.stderr.ends_with("ticketing show --admin ADDR 'k;'\n"), "{run:?}");
    }
}

#[test]
fn busy() {
    let server = Server::start(&["--max-held", "1"]);
    let mut holder = Raw::open(server.addr());
    holder.take("k", 1, 60);
    expect(|| ticketing(&server), &["acquire", "another", "--wait", "0"], 103, "busy");
    // The limit may clear during the wait, so the CLI keeps retrying.
    let run = ticketing(&server).run_with(["acquire", "another", "--wait", "2"]).expect(103);
    assert!(run.took >= Duration::from_secs(1), "{run:?}");
    let run =
        ticketing(&server).run_with(["elect", "e", "--value", "a", "--wait", "2", "--", "true"]).expect(103);
    assert!(run.took >= Duration::from_secs(1), "{run:?}");
}

#[test]
fn quiet_suppresses_only_the_timeout_message() {
    let server = Server::start(&[]);
    let mut holder = Raw::open(server.addr());
    holder.take("k", 1, 60);
    for format in [&[][..], &["--json"], &["--human"]] {
        for command in [
            &["hold", "k", "-q", "--wait", "0", "--", "true"][..],
            &["acquire", "k", "--quiet", "--wait", "0"],
        ] {
            let run = ticketing(&server).args(format).args(command).run().expect(102);
            assert_eq!((&*run.stdout, &*run.stderr), ("", ""), "{run:?}");
        }
    }
    // Other failures are still reported.
    let run = at(unused_addr()).run_with(["hold", "k", "--quiet", "--wait", "0", "--", "true"]).expect(104);
    assert!(run.stderr.starts_with("ticketing: "), "{run:?}");
}

#[test]
fn not_connected() {
    expect(|| at(unused_addr()), &["acquire", "k", "--wait", "0"], 104, "not_connected");
    let run = at(unused_addr()).run_with(["acquire", "k", "--wait", "2"]).expect(104);
    assert!(run.took >= Duration::from_secs(2), "{run:?}");
}

#[test]
fn indeterminate() {
    let addr = faulty_server(Fault::HangUp);
    expect(|| at(addr), &["acquire", "k"], 105, "indeterminate");
}

#[test]
fn lost() {
    let server = Server::start(&[]);
    let args = ["hold", "--keep=0", "k", "--lease", "2", "--", "sleep", "1000"];
    let run = ticketing(&server).run_with(args).expect(106);
    assert_eq!(run.stdout, "");
    let mut command = ticketing(&server);
    let run = command.arg("--json").args(args).run().expect(106);
    assert_eq!(run.stdout, "", "the standard output belongs to the command");
    let last: serde_json::Value = serde_json::from_str(run.stderr.lines().last().unwrap()).unwrap();
    assert_eq!((last["error"].as_str(), last["key"].as_str()), (Some("lost"), Some("k")));
    assert_eq!(last["reason"], "time_limit");
    assert!(last["token"].as_str().unwrap().parse::<u64>().unwrap() > 0);
}

#[test]
fn insufficient_lease() {
    let server = Server::start(&[]);
    let args = ["acquire", "k", "--lease", "10", "--min-remaining", "9.9499999"];
    expect(|| ticketing(&server), &args, 107, "insufficient_lease");
    // The lock was released. Also, no command starts if it would be terminated immediately.
    let args =
        ["hold", "--keep=0", "k", "--wait", "0", "--lease", "10", "--grace", "9.9499999", "--", "true"];
    ticketing(&server).run_with(args).expect(107);
    ticketing(&server).run_with(["acquire", "k", "--wait", "0"]).expect(0);
}

#[test]
fn not_held() {
    let server = Server::start(&[]);
    expect(|| ticketing(&server), &["release", "k", "--token", "1"], 108, "not_held");
}

#[test]
#[ignore = "slow: waits twice for the fixed 5 s release timeout"]
fn release_unconfirmed() {
    expect(|| at(unused_addr()), &["release", "k", "--token", "1"], 109, "release_unconfirmed");
}

#[test]
fn auth() {
    let server = Server::builder().env("TICKETING_CLIENT_SECRET", "a-shared-s3cret-of-the-tests").start();
    expect(|| ticketing(&server), &["acquire", "k"], 110, "auth");
    let wrong = || {
        let mut command = ticketing(&server);
        command.env("TICKETING_CLIENT_SECRET", "another secret of the tests");
        command
    };
    expect(wrong, &["acquire", "k"], 110, "auth");

    // A secret pasted from a web page, with an invisible character.
    let mut command = ticketing(&server);
    command.env("TICKETING_CLIENT_SECRET", "a-shared\u{200b}-s3cret-of-the-tests");
    let run = command.run_with(["hold", "k", "--", "true"]).expect(110);
    assert!(run.stderr.contains("invisible character at position 9: U+200B"), "{run:?}");
    assert!(!run.stderr.contains("shared"), "{run:?}");

    // The correct secret works from the environment and from a file. The file takes precedence.
    let mut command = ticketing(&server);
    command.env("TICKETING_CLIENT_SECRET", "a-shared-s3cret-of-the-tests");
    command.run_with(["hold", "k", "--", "true"]).expect(0);
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("token");
    for content in [
        "a-shared-s3cret-of-the-tests",
        "a-shared-s3cret-of-the-tests\n",
        "a-shared-s3cret-of-the-tests\r\nwP4vLk3Jt9xQ2mZ7\n",
        "\u{feff}# for the tests\r\na-shared-s3cret-of-the-tests \r\n",
    ] {
        fs::write(&file, content).unwrap();
        let mut command = wrong();
        command.arg("--secret-file").arg(&file);
        let run = command.run_with(["-vv", "hold", "k", "--", "true"]).expect(0);
        assert!(!run.stderr.contains("secret") && !run.stderr.contains("s3cret"), "{run:?}");
    }

    // A client uses only the first line, but rejects every file that a server rejects.
    for line in ["[ticketing-production]", "#8f3a9c01d2e4b567", "hunter2", "${THE_NEXT_SECRET}"] {
        fs::write(&file, format!("a-shared-s3cret-of-the-tests\n{line}\n")).unwrap();
        for (flag, args) in
            [("--secret-file", "ping"), ("--secret-file", "admin-password"), ("--admin-secret-file", "ls")]
        {
            let mut command = ticketing(&server);
            command.env("TICKETING_ADMIN", server.addr().to_string()).args([args, flag]).arg(&file);
            let run = command.run().expect(64);
            assert!(run.stderr.contains("token: line 2 ") && !run.stderr.contains(line), "{run:?}");
        }
    }
}

#[test]
fn removed_names_of_the_secret_are_errors_that_name_the_replacement() {
    let server = Server::start(&[]);
    for (name, replacement) in [
        ("TICKETING_CLIENT_TOKEN", "to TICKETING_CLIENT_SECRET\n"),
        ("TICKETING_CLIENT_TOKEN_FILE", "to TICKETING_CLIENT_SECRET_FILE\n"),
    ] {
        let run = ticketing(&server).env(name, "hunter2").run_with(["hold", "k", "--", "true"]).expect(64);
        assert!(run.stderr.contains(replacement) && !run.stderr.contains("hunter2"), "{run:?}");
    }
}

#[test]
fn server_list_may_end_with_a_comma() {
    let server = Server::start(&[]);
    let addr = server.addr();
    for command in [&["ping"][..], &["hold", "k", "--", "true"]] {
        let mut with_comma = bare();
        with_comma.env("TICKETING_SERVERS", format!("{addr}, ")).run_with(command).expect(0);
        let mut doubled = bare();
        doubled.arg("--server").arg(format!("{addr},,{addr}"));
        let run = doubled.run_with(command).expect(64);
        assert!(run.stderr.contains("empty entry before a comma"), "{run:?}");
    }
}

/// A variable that is named after a flag causes a warning and changes nothing.
#[test]
fn ignored_variables_cause_a_warning() {
    let server = Server::start(&[]);
    let secret = "k3Jt9xQ2mZ7wP4vL";
    let run =
        ticketing(&server).env("TICKETING_LEASE", "120").run_with(["hold", "k", "--", "true"]).expect(0);
    assert!(run.stderr.contains("TICKETING_LEASE has no effect; use the flag --lease"), "{run:?}");
    // No warning for the server's variables or those of an enclosing `ticketing hold`.
    for (name, value) in [
        ("TICKETING_DATA_DIR", "/var/lib/ticketing"),
        ("TICKETING_PEER_SECRET", secret),
        ("TICKETING_TOKEN", "1929438249810722816"),
        ("TICKETING_TLS", "0"),
    ] {
        let run = ticketing(&server).env(name, value).run_with(["hold", "k", "--", "true"]).expect(0);
        assert_eq!(run.stderr, "", "{name}");
    }
}

#[test]
fn tls() {
    let authority = Authority::new();
    let server = Server::builder().tls(&authority.issue("server", &["localhost"])).start();
    let root = authority.root_file();
    let root = root.to_str().unwrap();
    let addr = format!("localhost:{}", server.addr().port());
    let at = || {
        let mut command = bare();
        command.env("TICKETING_SERVERS", &addr);
        command
    };
    at().run_with(["--tls-ca", root, "hold", "k", "--", "true"]).expect(0);
    // Without TLS the server's greeting never arrives. The error must still suggest the cause.
    let run = at().run_with(["hold", "k", "--wait", "2", "--", "true"]).expect(104);
    assert!(run.stderr.contains("check the port and whether it requires TLS"), "{run:?}");
    // Unknown CA; correct CA but wrong name; missing CA file.
    expect(at, &["--tls", "acquire", "k"], 111, "tls");
    expect(at, &["--tls-ca", root, "--tls-name", "another.example", "acquire", "k"], 111, "tls");
    expect(at, &["--tls-ca", "/no/such/file", "acquire", "k"], 111, "tls");
    let ip = || ticketing(&server);
    expect(ip, &["--tls-ca", root, "acquire", "k"], 111, "tls");
    let mut command = ip();
    command.run_with(["--tls-ca", root, "--tls-name", "localhost", "hold", "k", "--", "true"]).expect(0);
}

#[test]
fn wrong_domain() {
    let server = Server::start(&[]);
    let other = "0123456789abcdef0123456789abcdef";
    expect(|| ticketing(&server), &["--expect-domain", other, "acquire", "k"], 112, "wrong_domain");
    let zeros = "0".repeat(32);
    ticketing(&server).run_with(["--expect-domain", &zeros, "hold", "k", "--", "true"]).expect(0);
}

#[test]
fn unavailable() {
    // This server has no extensions.
    let addr = faulty_server(Fault::StaySilent);
    expect(|| at(addr), &["acquire", "k", "--shared"], 113, "unavailable");
}

#[test]
fn violation() {
    let addr = faulty_server(Fault::GrantToAll);
    // The violation is detected even in workloads without contention.
    for workload in ["contended", "own-key", "sequential"] {
        let run = at(addr).run_with(["bench", workload, "--cycles", "200"]).expect(80);
        assert!(run.json()["violations"].as_u64().unwrap() > 0, "{run:?}");
        assert!(run.stderr.contains("mutual exclusion violated"), "{run:?}");
    }
}
