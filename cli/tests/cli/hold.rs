//! The rules of a hold, and the connection settings.

use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::{fs, thread};

use serde_json::Value;
use ticketing_test_support::{Authority, Server, TIMEOUT, wait_until};

use crate::common::{
    CommandRunExt as _, Fault, TICKETING, at, bare, faulty_server, first_line, ticketing, unused_addr,
};

#[test]
fn exit_code_is_the_commands_and_the_lock_is_released() {
    // Only an explicit `--keep` warns about the maximum hold time.
    let server = Server::start(&["--max-hold", "20"]);
    for args in ["k", "k", "j --key k", "k --shared", "k --hold-at-least 1m"] {
        let line = format!("hold {args} --wait 0 -- sh -c");
        let run = ticketing(&server).args(line.split(' ')).run_with(["exit 7"]).expect(7);
        assert_eq!(run.stderr, "", "{args}");
    }
    ticketing(&server).run_with("hold k --wait 0 -- true".split(' ')).expect(102);
    let run = ticketing(&server).run_with("hold j --keep 1h -- true".split(' ')).expect(0);
    assert!(run.stderr.contains("--max-hold of 20 s"), "{run:?}");
}

#[test]
fn loss_that_only_the_server_knows_of_fails_a_successful_command() {
    let release = r#""$0" release "$TICKETING_KEY_1" --token "$TICKETING_TOKEN_1" > /dev/null"#;
    let server = Server::start(&[]);
    for args in [
        "hold a",
        "hold b --key c",
        "hold d --hold-at-least 1m",
        "hold e --key f --hold-at-least 1m",
        "hold g --keep 1h",
        "hold h --limit 2",
        "hold --keep 0 j --lease 100",
        "elect k --value v",
    ] {
        let line = format!("--json {args} -- sh -c");
        let run = ticketing(&server).args(line.split(' ')).run_with([release, TICKETING]).expect(106);
        let error: Value = serde_json::from_str(run.stderr.lines().last().unwrap()).unwrap();
        assert_eq!((&error["error"], &error["reason"]), (&"lost".into(), &"not_held".into()), "{args}");
    }
}

#[test]
fn lost_release_is_an_expiry_in_the_history() {
    let server = Server::builder().admin().start();
    let (proxy, upstream) = (TcpListener::bind("127.0.0.1:0").unwrap(), server.addr());
    let _running = at(proxy.local_addr().unwrap()).args("hold job --lease 5 -- true".split(' ')).start();
    thread::spawn(move || {
        for mut client in proxy.incoming().map_while(Result::ok) {
            let Ok(mut server) = TcpStream::connect(upstream) else { return };
            let mut responses = (server.try_clone().unwrap(), client.try_clone().unwrap());
            thread::spawn(move || io::copy(&mut responses.0, &mut responses.1));
            thread::spawn(move || {
                let mut buffer = [0; 1024];
                while let Ok(length @ 1..) = client.read(&mut buffer) {
                    let is_release = |frame: &[u8]| frame[0] == b'R' && frame.ends_with(b"job\n");
                    if !buffer[..length].windows(13).any(is_release) {
                        let _ = server.write_all(&buffer[..length]);
                    }
                }
            });
        }
    });
    let hold = || {
        serde_json::from_str::<Value>(&server.admin_get("/history?key=job").1).unwrap()["holds"][0].clone()
    };
    wait_until("the hold has ended", TIMEOUT, || hold()["end"].as_str().is_some_and(|end| end != "held"));
    assert_eq!(hold()["end"], "expired");
}

#[test]
fn server_without_renewal_is_rejected_before_the_command_starts() {
    let server = Server::start(&["--max-hold", "0"]);
    for addr in [faulty_server(Fault::GrantToAll), server.addr()] {
        for args in ["hold k", "hold j --key k", "hold k --lease 9", "hold k --lease 9 --keep 1h"] {
            let run = at(addr).run_with(format!("{args} -- echo started").split(' ')).expect(113);
            assert!(run.stdout.is_empty() && run.stderr.contains("extension 3"), "{run:?}");
        }
    }
}

#[test]
fn time_limit_within_the_lease_needs_no_renewal() {
    let server = Server::start(&["--max-hold", "0"]);
    for addr in [faulty_server(Fault::GrantToAll), server.addr()] {
        for args in ["hold j --key k --keep 0", "hold k --keep 5", "hold k --keep 30"] {
            let run = at(addr).run_with(format!("{args} --wait 0 -- true").split(' ')).expect(0);
            assert_eq!(run.stderr, "", "{args}");
        }
        for args in ["hold a --lease 2 --keep 0", "hold b --keep 0.1"] {
            at(addr).run_with(format!("{args} -- sleep 600").split(' ')).expect(106);
        }
    }
}

/// Every subcommand that uses the client port.
const CLIENTS: [&str; 8] = [
    "hold k -- echo started",
    "elect k --value v -- echo started",
    "acquire k",
    "renew k --token 1",
    "release k --token 1",
    "leader k",
    "ping",
    "bench --cycles 1",
];

#[test]
fn bad_setting_is_named_before_the_command_starts() {
    let address = unused_addr().to_string();
    let servers = ("TICKETING_SERVERS", address.as_str());
    for (variables, flags, message) in [
        (&[][..], "", "TICKETING_SERVERS is not set"),
        (&[("TICKETING_SERVERS", "")], "", "TICKETING_SERVERS is empty"),
        (&[("TICKETING_SERVER", &address)], "", "did you mean TICKETING_SERVERS?"),
        (&[servers, ("TICKETING_SSL", "1")], "", "did you mean TICKETING_TLS?"),
        (&[servers], "--server 127.0.0.1:port", "--server: "),
        (&[servers], "--expect-domain 7", "--expect-domain is"),
        (&[servers], "--tls-cert cert.pem", "--tls-cert and TICKETING_TLS_CLIENT_KEY"),
    ] {
        for client in CLIENTS {
            let line = format!("--human {flags} {client}");
            let run = bare().envs(variables.iter().copied()).run_with(line.split_whitespace()).expect(64);
            assert!(run.stdout.is_empty() && run.stderr.contains(message), "{line}: {run:?}");
        }
    }
}

#[test]
fn every_subcommand_reads_the_tls_variables() {
    let ca = Authority::new();
    let server = Server::builder().tls(&ca.issue("server", &["locks.test"])).start();
    for (client, code) in CLIENTS.into_iter().zip([0, 0, 0, 108, 108, 108, 0, 0]) {
        let mut command = ticketing(&server);
        command.env("TICKETING_TLS_CA", ca.root_file()).env("TICKETING_TLS_NAME", "locks.test");
        command.run_with(client.split(' ')).expect(code);
        // The system does not trust this CA.
        let run = ticketing(&server).env("TICKETING_TLS", "1").run_with(client.split(' '));
        assert!(run.code != 0 && (run.stdout + &run.stderr).contains("TLS handshake failed"), "{client}");
    }
}

#[test]
fn tls_variables_are_read_and_flags_override_them() {
    let ca = Authority::new();
    let server = Server::builder().tls(&ca.issue("server", &["locks.test"])).start();
    let (address, ca_file) = (server.addr().to_string(), ca.root_file());
    let hold = || {
        let mut command = ticketing(&server);
        command.env("TICKETING_TLS_CA", &ca_file).env("TICKETING_TLS_NAME", "locks.test");
        command.env("TICKETING_TLS", "1").env("TICKETING_CLIENT_NAME", "").args(["hold", "k"]);
        command
    };
    assert_eq!(hold().run_with(["--", "true"]).expect(0).stderr, "");
    hold().run_with(["--tls-name", "other.test", "--", "true"]).expect(111);
    let mut command = hold();
    command.env("TICKETING_SERVERS", "").env("TICKETING_TLS", "0").env("TICKETING_TLS_NAME", "other.test");
    command.run_with(["--server", &address, "--tls-name", "locks.test", "--", "true"]).expect(0);
}

#[test]
fn nested_hold_accepts_the_exported_variables() {
    let server = Server::start(&[]);
    // These keys resemble the values of other settings.
    for keys in ["etc/tls.key", "locks:5225", "a b c d e f g h i j k l"] {
        let mut command = ticketing(&server);
        command.arg("hold").args(keys.replace(' ', " --key ").split(' ')).args(["--", TICKETING]);
        let run = command.run_with("hold inner -- printenv TICKETING_KEY".split(' ')).expect(0);
        assert_eq!((run.stdout.as_str(), run.stderr.as_str()), ("inner\n", ""));
    }
}

#[test]
#[ignore = "slow: outlasts a lease"]
fn lease_is_renewed_until_the_command_exits_or_the_keep_limit() {
    let server = Server::start(&[]);
    let start = |args: &str| ticketing(&server).args(format!("hold {args}").split(' ')).start();
    let limited = start("limited --keep 2 -- sleep 600");
    for running in ["a --lease 4 -- sleep 6", "b --lease 4 --hold-at-least 2 -- sleep 6"].map(start) {
        assert_eq!(running.finish().expect(0).stderr, "");
    }
    assert!(limited.finish().expect(106).stderr.contains("the --keep limit was reached"));
}

#[test]
#[ignore = "slow: waits for the timeout of a release"]
fn unconfirmed_end_keeps_the_exit_code_and_warns() {
    let server = Server::start(&[]);
    let dir = tempfile::tempdir().unwrap();
    let script = "echo > $TICKETING_KEY; until [ -e go ]; do sleep 0.02; done; exit 7";
    let holders = [("a", "0"), ("b", "1m")].map(|(key, min_hold)| {
        let args = ["hold", key, "--hold-at-least", min_hold, "--", "sh", "-c", script];
        let running = ticketing(&server).current_dir(&dir).args(args).start();
        first_line(&dir.path().join(key));
        running
    });
    drop(server);
    fs::write(dir.path().join("go"), "").unwrap();
    for running in holders {
        let run = running.finish().expect(7);
        assert!(run.stderr.contains("warning: the command ran within its lease"), "{run:?}");
    }
}
