//! The other commands: what they print and for whom.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod common;

use std::fs;
use std::net::TcpListener;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use common::{Misdeed, Start as _, at, bare, misbehaving, nowhere, shell, ticketing};
use serde_json::{Value, json};
use ticketing_test_support::{
    Authority, Cluster, PATIENCE, Raw, Server, Signal, binary, wait_for_queue, wait_until,
};

fn keys(value: &Value) -> Vec<&str> {
    let mut keys: Vec<&str> = value.as_object().unwrap().keys().map(String::as_str).collect();
    keys.sort_unstable();
    keys
}

#[test]
fn a_lock_is_acquired_by_one_process_and_released_by_another() {
    let server = Server::start(&[]);
    let run = ticketing(&server).run_with(["acquire", "k", "--lease", "100"]).expect(0);
    let grant = run.json();
    assert_eq!(keys(&grant), ["domain", "key", "owner", "remaining_ms", "token"]);
    assert_eq!((grant["key"].as_str(), grant["domain"].as_str()), (Some("k"), Some(&*"0".repeat(32))));
    let left = grant["remaining_ms"].as_u64().unwrap();
    assert!((90_000..=100_000).contains(&left), "{run:?}");
    assert!(grant["owner"].as_str().unwrap().parse::<u64>().is_ok());
    let token = grant["token"].as_str().unwrap();

    // The process is gone, and the lock is held.
    ticketing(&server).run_with(["acquire", "k", "--wait", "0"]).expect(102);
    let almost = (token.parse::<u64>().unwrap() - 1).to_string();
    ticketing(&server).run_with(["release", "k", "--token", &almost]).expect(108);
    ticketing(&server).run_with(["acquire", "k", "--wait", "0"]).expect(102);
    let run = ticketing(&server).run_with(["release", "k", "--token", token]).expect(0);
    assert_eq!(run.json(), json!({ "released": true, "key": "k", "token": token }));
    ticketing(&server).run_with(["release", "k", "--token", token]).expect(108);
}

#[test]
fn an_operator_finds_out_who_blocks_a_lock_and_frees_it() {
    let server = Server::builder().admin().start();
    let operator =
        |args: &[&str]| bare().env("TICKETING_ADMIN", server.admin_addr().to_string()).run_with(args);
    let mut holder = Raw::open_extended(server.addr());
    holder.acquire("pay:roll/7", 1, 0, 60);
    holder.read();
    holder.acquire("payroll", 1, 0, 60);
    let (token, _) = holder.expect_granted_until("payroll", 1);
    let mut waiter = Raw::open_extended(server.addr());
    waiter.acquire("payroll", 2, 100, 60);
    wait_for_queue(&mut waiter, "payroll", 1);

    let by_name = ["acquire", "named", "--token-only"];
    ticketing(&server).run_with(by_name).expect(0);
    let named = operator(&["show", "named"]).expect(0).json();
    assert!(named["client_name"].as_str().unwrap().starts_with("ticketing@"), "{named}");
    let mut command = ticketing(&server);
    command.env("TICKETING_CLIENT_NAME", "payroll 2").run_with(["acquire", "renamed"]).expect(0);
    assert_eq!(operator(&["show", "renamed"]).expect(0).json()["client_name"], "payroll 2");
    let client = holder.tcp().local_addr().unwrap().to_string();
    let shown = operator(&["show", "payroll", "--human"]).expect(0).stdout;
    assert!(shown.contains(&client) && shown.contains(&token.to_string()), "{shown}");
    assert!(shown.contains(" UTC, for "), "{shown}");
    assert_eq!(operator(&["show", "payroll"]).expect(0).json()["queue"][0]["owner"], "2");
    let listed = operator(&["ls", "--prefix", "pay", "--sort", "queue", "--limit", "1", "--human"]).expect(0);
    assert!(listed.stdout.contains("payroll"), "{listed:?}");
    let (_, after) = listed.stderr.trim().split_once("--after ").unwrap();
    let rest = operator(&["ls", "--prefix", "pay", "--sort", "queue", "--after", after]).expect(0).json();
    assert_eq!(rest["locks"].as_array().unwrap().len(), 1, "{rest}");
    assert_eq!(rest["locks"][0]["key"], "pay:roll/7");

    operator(&["release", "payroll", "--force"]).expect(64);
    let undecided = operator(&["release", "payroll"]).expect(64).stderr;
    assert!(undecided.contains("--token") && undecided.contains("--force"), "{undecided}");
    let freed = operator(&["release", "payroll", "--force", "--reason", "host db3 is gone"]).expect(0);
    let (next, _) = waiter.expect_granted_until("payroll", 2);
    let heir = waiter.tcp().local_addr().unwrap().to_string();
    let told = json!({
        "released": true,
        "key": "payroll",
        "token": token.to_string(),
        "next": { "token": next.to_string(), "client": heir, "client_name": null },
    });
    assert_eq!(freed.json(), told);
    assert!(freed.stderr.contains("journalctl -u 'ticketing*'"), "{freed:?}");
    server.wait_log("host db3 is gone");
    let late = ["release", "payroll", "--force", "--reason", "again", "--token", &token.to_string()];
    operator(&late).expect(108);
    let last =
        operator(&["release", "payroll", "--force", "--reason", "nobody needs it", "--human"]).expect(0);
    assert!(last.stdout.contains("it is free now"), "{last:?}");
    let releases = operator(&["forced-releases"]).expect(0).json();
    let reasons = releases["forced_releases"].as_array().unwrap().iter().map(|release| &release["reason"]);
    assert_eq!(reasons.collect::<Vec<_>>(), ["nobody needs it", "host db3 is gone"]);
    let listed = operator(&["forced-releases", "--human"]).expect(0).stdout;
    assert!(listed.contains(" UTC") && listed.contains(&client) && listed.contains(&heir), "{listed}");
    let mut sudo = bare();
    sudo.env("TICKETING_ADMIN", server.admin_addr().to_string()).env("SUDO_USER", "alice");
    sudo.run_with(["release", "renamed", "--force", "--reason", "its program hangs"]).expect(0);
    server.wait_log("by=\"alice@127.0.0.1:");
    server.wait_log("name=\"payroll 2\" reason=\"its program hangs\"");
    let free = operator(&["show", "Payroll"]).expect(108).stderr;
    assert!(free.contains("nobody holds \"Payroll\"") && !free.contains("token"), "{free}");
    let nobody = bare().env("TICKETING_ADMIN", nowhere().to_string()).run_with(["ls"]).expect(104);
    assert!(nobody.stderr.contains("--admin address of a running server"), "{nobody:?}");
}

#[test]
fn an_operator_sees_every_member_and_moves_the_leadership() {
    let mut cluster = Cluster::steady(3, false);
    // A leader needs only one of the others.
    wait_until("all are ready", PATIENCE, || (0..3).all(|index| cluster.says(index, "\"ready\":true")));
    let leader = cluster.leader();
    let admins = (0..3).map(|index| cluster.node(index).admin_addr().to_string()).collect::<Vec<_>>();
    let operator = |args: &[&str]| bare().env("TICKETING_ADMIN", admins.join(",")).run_with(args);
    Raw::open(cluster.node(leader).addr()).take("payroll", 1, 60);

    let run = operator(&["status"]).expect(0).json();
    let servers = run["servers"].as_array().unwrap();
    let roles = servers.iter().map(|server| server["status"]["cluster"]["role"].as_str().unwrap());
    assert_eq!(roles.filter(|role| *role == "leader").count(), 1, "{run}");
    let shown = operator(&["status", "--human"]).expect(0).stdout;
    assert_eq!(shown.matches("leads").count(), 1, "{shown}");
    let name = ["a", "b", "c"][leader];
    assert_eq!(shown.matches(&format!("no: {name} does")).count(), 2, "only one grants locks:\n{shown}");
    assert_eq!(shown.matches("votes").count(), 2, "{shown}");
    wait_until("a follower names the leader's admin address", PATIENCE, || {
        let run = bare().run_with(["status", "--human", "--admin", &admins[(leader + 1) % 3]]).expect(0);
        run.stderr.contains(&admins[leader])
    });

    let top = operator(&["top", "--count", "2", "--interval", "0.1"]).expect(0).stdout;
    let looks = top.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()).collect::<Vec<_>>();
    assert_eq!(
        (looks.len(), &looks[1]["locks"][0]["key"], &looks[1]["held"]),
        (2, &json!("payroll"), &json!(1))
    );

    let heir = (leader + 1) % 3;
    let name = ["a", "b", "c"][heir];
    // Asked at the third one, which passes it on.
    let mut transfer = Command::new(binary("ticketing-server", "ticketing-server"));
    transfer.args(["transfer", name, "--admin", &admins[(leader + 2) % 3]]);
    wait_until("an heir that keeps up", PATIENCE, || {
        let moved = transfer.output().unwrap();
        // One that is a quarter of a second late is rightly refused.
        if String::from_utf8_lossy(&moved.stderr).contains("has not caught up") {
            return false;
        }
        assert_eq!(String::from_utf8_lossy(&moved.stdout), format!("{name} leads\n"), "{moved:?}");
        true
    });
    // The third one may know it before the other two say so.
    wait_until("the heir grants locks", PATIENCE, || {
        cluster.leader() == heir && cluster.says(heir, "\"ready\":true")
    });
    assert_eq!(operator(&["show", "payroll"]).expect(0).json()["key"], "payroll");

    cluster.kill((leader + 2) % 3);
    let run = operator(&["status"]).expect(0).json();
    assert_eq!(
        run["servers"].as_array().unwrap().iter().filter(|server| !server["error"].is_null()).count(),
        1
    );
    let refused = Command::new(binary("ticketing-server", "ticketing-server"))
        .args(["transfer", ["a", "b", "c"][(leader + 2) % 3], "--admin", &admins[heir]])
        .output()
        .unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("does not answer"), "{refused:?}");
    let nobody = bare().env("TICKETING_ADMIN", nowhere().to_string()).run_with(["status"]).expect(104);
    assert!(nobody.json()["servers"][0]["error"].as_str().unwrap().contains("--admin address"), "{nobody:?}");
}

#[test]
fn an_operator_sees_which_member_is_slow() {
    let cluster = Cluster::steady(3, false);
    let leader = cluster.leader();
    let slow = (leader + 1) % 3;
    let admins = (0..3).map(|index| cluster.node(index).admin_addr().to_string()).collect::<Vec<_>>();
    let is_told = |text: &str| {
        let shown = bare().env("TICKETING_ADMIN", admins.join(",")).run_with(["status", "--human"]).expect(0);
        shown.stdout.contains(text)
    };
    let warning = format!("Member {} is slow to answer", ["a", "b", "c"][slow]);
    let is_told_by_server = || {
        let mut command = Command::new(binary("ticketing-server", "ticketing-server"));
        let told = command.args(["status", "--admin", &admins[leader]]).output().unwrap();
        let told = String::from_utf8(told.stdout).unwrap();
        told.contains(&warning) && told.contains("ms  slow")
    };
    let begin = Instant::now();
    let mut looks = 0;
    // One long silence is told only while it lasts, so one program may see it and the next not.
    while looks % 10 != 9 || !is_told(&warning) || !is_told_by_server() {
        assert!(begin.elapsed() < 3 * PATIENCE, "{}", cluster.node(leader).admin_get("/status").1);
        for signal in [Signal::STOP, Signal::CONT] {
            cluster.node(slow).signal(signal);
            thread::sleep(Duration::from_millis(250));
        }
        looks += 1;
    }
    let healthy = format!("Member {}", ["a", "b", "c"][(leader + 2) % 3]);
    assert!(!is_told(&healthy));
}

#[test]
fn an_operator_is_warned_of_a_certificate_that_ends() {
    let authority = Authority::new();
    let ending = authority.issue_for("ending", &["127.0.0.1"], Duration::from_secs(13 * 24 * 3600 / 2));
    let lasting = authority.issue("lasting", &["127.0.0.1"]);
    let servers = [ending, lasting].map(|identity| Server::builder().admin().tls(&identity).start());
    let admins = servers.iter().map(|server| server.admin_addr().to_string()).collect::<Vec<_>>();
    let operator = |args: &[&str]| bare().env("TICKETING_ADMIN", admins.join(",")).run_with(args).expect(0);
    let warning = "The certificate of --tls-cert ends in 6 days";
    let shown = operator(&["status", "--human"]).stdout;
    assert!(shown.ends_with(&format!("warnings:\n  {}: {warning}\n", admins[0])), "{shown}");
    let told = operator(&["status"]).json();
    let warnings = ["0", "1"].map(|at| told.pointer(&format!("/servers/{at}/status/warnings")).unwrap());
    assert_eq!(warnings, [&json!([warning]), &json!([])]);
}

#[test]
fn a_script_holds_a_lock_over_several_steps() {
    let server = Server::start(&[]);
    let script = r#"
        token=$("$TICKETING" acquire k --token-only) || exit
        "$TICKETING" acquire k --wait 0 > /dev/null 2>&1; [ $? = 102 ] || exit
        "$TICKETING" release k --token "$token" --human"#;
    assert_eq!(shell(&server, script).run().expect(0).stdout, "released k\n");
}

#[test]
fn a_grant_that_nobody_can_read_is_given_back() {
    let server = Server::start(&[]);
    let script = r#"{ "$TICKETING" acquire k "$@"; echo $? >&2; } > /dev/full"#;
    for flag in ["--json", "--human", "--token-only"] {
        let run = shell(&server, script).args(["sh", flag]).run();
        assert!(run.stderr.ends_with("\n71\n"), "{run:?}");
        ticketing(&server).run_with(["lock", "k", "--wait", "0", "--", "true"]).expect(0);
    }
}

/// Whoever throws the token away wants a lock that its lease ends. A standard output
/// that is closed cannot be told from that: before `main` it has become the null device.
#[test]
fn an_output_that_goes_nowhere_is_no_failure() {
    let server = Server::start(&[]);
    for (key, output) in [("null", "> /dev/null"), ("both", "1<> /dev/null"), ("closed", ">&-")] {
        let script = format!(r#""$TICKETING" acquire {key} --token-only {output}"#);
        shell(&server, &script).run().expect(0);
        ticketing(&server).run_with(["acquire", key, "--wait", "0"]).expect(102);
        for command in ["ping", "man", "--help"] {
            shell(&server, &format!(r#""$TICKETING" {command} {output}"#)).run().expect(0);
        }
    }
}

#[test]
fn a_token_alone_is_never_mixed_with_anything() {
    let server = Server::start(&[]);
    let run = ticketing(&server).run_with(["acquire", "k", "--token-only"]).expect(0);
    assert!(run.stdout.trim_end().parse::<u64>().is_ok(), "{run:?}");
    let run = ticketing(&server).run_with(["acquire", "k", "--wait", "0", "--token-only"]).expect(102);
    assert_eq!(run.stdout, "");
}

#[test]
fn people_get_text_on_demand() {
    let server = Server::start(&[]);
    let run = ticketing(&server).run_with(["acquire", "k", "--human"]).expect(0);
    let token = run.stdout.lines().find_map(|line| line.trim().strip_prefix("token")).unwrap().trim();
    assert!(run.stdout.contains(&format!("ticketing release k --token {token}")), "{run:?}");
    ticketing(&server).run_with(["release", "k", "--token", token]).expect(0);
}

#[test]
fn tokens_survive_readers_with_small_numbers() {
    let server = Server::start(&[]);
    let run = ticketing(&server).run_with(["acquire", "k"]).expect(0);
    let token = run.json()["token"].as_str().unwrap().parse::<u64>().unwrap();
    // So large that a double would round it: the reason why it is text.
    assert!(token > 1 << 53, "{run:?}");
}

#[test]
fn a_signal_takes_a_waiting_acquire_back() {
    let server = Server::start(&[]);
    let mut holder = Raw::open_extended(server.addr());
    holder.acquire("k", 1, 0, 60);
    let (token, _) = holder.expect_granted_until("k", 1);
    let waiting = ticketing(&server).args(["acquire", "k", "--wait", "60"]).start();
    wait_for_queue(&mut holder, "k", 1);
    waiting.signal(Signal::INT);
    let run = waiting.finish().expect(130);
    assert_eq!(run.json()["error"], "interrupted");
    holder.give_back("k", token);
    ticketing(&server).run_with(["acquire", "k", "--wait", "0"]).expect(0);
}

#[test]
fn ping_tells_each_server() {
    let server = Server::start(&[]);
    let dead = nowhere().to_string();
    let addr = server.addr().to_string();
    let run = bare().run_with(["--server", &format!("{addr},{dead}"), "ping", "--timeout", "20"]).expect(0);
    let json = run.json();
    let [alive, gone] = &json["servers"].as_array().unwrap()[..] else { panic!("{run:?}") };
    for one in [alive, gone] {
        assert_eq!(
            keys(one),
            ["address", "domain", "error", "extension", "leads", "node", "open", "round_trip_us"]
        );
    }
    assert_eq!((&alive["address"], &gone["address"]), (&json!(addr), &json!(dead)));
    assert_eq!(
        (&alive["open"], &alive["leads"], &alive["extension"]),
        (&json!(true), &json!(true), &json!(true))
    );
    assert_eq!((&alive["domain"], &alive["error"]), (&json!("0".repeat(32)), &Value::Null));
    assert!(alive["round_trip_us"].as_u64().unwrap() > 0);
    assert_eq!((&gone["open"], &gone["round_trip_us"]), (&json!(false), &Value::Null));
    let told = gone["error"].as_str().unwrap();
    assert!(told.contains("cannot connect: Connection refused"), "the cause of the cause: {told}");

    let run = bare()
        .run_with(["--server", &addr, "--server", &dead, "ping", "--timeout", "20", "--human"])
        .expect(0);
    assert!(
        run.stdout.contains("leads") && run.stdout.contains(&addr) && run.stdout.contains(&dead),
        "{run:?}"
    );
    assert!(run.stdout.contains("Connection refused"), "{run:?}");
}

#[test]
fn ping_warns_of_servers_that_grant_by_themselves() {
    let folder = tempfile::tempdir().unwrap();
    let (one, other) = (Server::start(&[]), Server::start(&[]));
    let durable = Server::builder().data_dir(folder.path()).start();
    for (second, warning) in [(&other, "several of these serve alone"), (&durable, "several fencing domains")]
    {
        let list = format!("{},{}", one.addr(), second.addr());
        let run = bare().run_with(["--server", &list, "ping"]).expect(0);
        assert!(run.stderr.contains(warning), "{}", run.stderr);
    }
    assert_eq!(ticketing(&one).run_with(["ping"]).expect(0).stderr, "");
}

#[test]
fn ping_fails_when_no_server_can_serve() {
    let run = at(nowhere()).run_with(["ping", "--timeout", "0.5"]).expect(104);
    assert_eq!(run.json()["servers"][0]["open"], false);
    let server = Server::builder().env("TICKETING_CLIENT_SECRET", "a shared secret of the tests").start();
    ticketing(&server).run_with(["ping"]).expect(110);
}

#[test]
fn bench_counts_every_cycle() {
    let server = Server::start(&[]);
    for (args, tasks, locks) in [
        (&["contended", "--cycles", "3000"][..], 64, 32),
        (&["own-key", "--cycles", "3000"], 64, 64),
        (&["own-key", "--cycles", "3000", "--tasks", "8"], 8, 8),
        (&["sequential", "--cycles", "3000"], 1, 1),
        (&["contended", "--cycles", "3000", "--tasks", "10", "--keys", "2"], 10, 2),
    ] {
        let report = ticketing(&server).arg("bench").args(args).run().expect(0).json();
        assert_eq!(
            keys(&report),
            [
                "cycles",
                "cycles_per_sec",
                "error",
                "errors",
                "keys",
                "max_us",
                "p50_us",
                "p99_us",
                "secs",
                "tasks",
                "violations",
                "workload"
            ]
        );
        assert_eq!(report["workload"], args[0]);
        assert_eq!((&report["tasks"], &report["keys"]), (&json!(tasks), &json!(locks)));
        assert_eq!((&report["cycles"], &report["errors"]), (&json!(3000), &json!(0)));
        assert!(report["cycles_per_sec"].as_f64().unwrap() > 0.0 && report["secs"].as_f64().unwrap() > 0.0);
        assert!(report["p50_us"].as_f64().unwrap() <= report["p99_us"].as_f64().unwrap());
    }
    let run = ticketing(&server).run_with(["bench", "sequential", "--cycles", "10", "--human"]).expect(0);
    assert!(run.stdout.contains("cycles/s"), "{run:?}");
}

#[test]
fn bench_ends_at_the_first_failure() {
    let mut command = at(nowhere());
    let run = command.run_with(["bench"]).expect(104);
    assert!(run.stderr.contains("Connection refused"), "{run:?}");
    let run = at(misbehaving(Misdeed::HangUp)).run_with(["bench", "--json"]).expect(105);
    let report = run.json();
    let told = report["error"].as_str().unwrap();
    assert!(report["errors"].as_u64().unwrap() > 0 && told.contains("the server closed"), "{run:?}");
    assert!(run.stderr.contains(told), "{run:?}");
}

#[test]
fn a_result_that_cannot_be_written_is_a_failure() {
    let server = Server::start(&[]);
    for command in ["ping", "bench sequential --cycles 10", "completions bash", "man"] {
        for format in ["--json", "--human"] {
            let script = format!(r#""$TICKETING" {command} {format} > /dev/full"#);
            let run = shell(&server, &script).run().expect(71);
            assert!(run.stderr.contains("No space left"), "{run:?}");
        }
    }
    for command in ["--help", "--version", "help lock"] {
        shell(&server, &format!(r#""$TICKETING" {command} > /dev/full"#)).run().expect(71);
    }
    // What was done to a lock stands, and is told by the code.
    let script = r#"token=$("$TICKETING" acquire k --token-only) && "$TICKETING" release k --token "$token" > /dev/full"#;
    shell(&server, script).run().expect(0);
    shell(&server, r#""$TICKETING" release k --token 1 > /dev/full"#).run().expect(108);
}

#[test]
fn a_log_that_nobody_takes_is_no_failure() {
    let server = Server::start(&[]);
    let full = r#""$TICKETING" -vv $COMMAND 2> /dev/full; echo $?"#;
    // The reader is gone before the first line.
    let gone = r#"exec 3>&1; { sleep 0.2; "$TICKETING" -vv $COMMAND 2>&1; echo $? >&3; } | true"#;
    for (command, code) in [("ping", 0), ("lock k -- true", 0), ("release k --token 1", 108)] {
        for script in [full, gone] {
            let run = shell(&server, script).env("COMMAND", command).run().expect(0);
            assert!(run.stdout.ends_with(&format!("{code}\n")), "{command}: {run:?}");
        }
    }
}

#[test]
fn completions_and_manual_pages_are_there() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let run = bare().run_with(["completions", shell]).expect(0);
        assert!(run.stdout.contains("token-only"), "{shell}");
    }
    assert!(bare().run_with(["man"]).expect(0).stdout.contains("not_connected"));
    assert!(bare().run_with(["man", "lock"]).expect(0).stdout.contains("TICKETING_TOKEN"));
    // The usage of the help, with roff's marks left out.
    let page = bare().run_with(["man", "lock"]).expect(0).stdout.replace('\\', "");
    assert!(page.contains("[OPTIONS] <KEY>... -- <COMMAND>"), "{page}");
    let folder = tempfile::tempdir().unwrap();
    let mut command = bare();
    command.arg("man").arg("--dir").arg(folder.path().join("man1"));
    command.run().expect(0);
    let mut pages: Vec<String> = fs::read_dir(folder.path().join("man1"))
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    pages.sort_unstable();
    for page in ["", "-acquire", "-bench", "-completions", "-lock", "-man", "-ping", "-release"] {
        let name = format!("ticketing{page}.1");
        assert!(pages.contains(&name), "{pages:?}");
        let text = fs::read_to_string(folder.path().join("man1").join(name)).unwrap();
        let header = text.lines().find(|line| line.starts_with(".TH")).unwrap();
        assert!(header.starts_with(&format!(".TH ticketing{page} 1")), "{header}");
        assert!(header.contains("\"ticketing 0.") && header.contains("Ticketing"), "{header}");
    }
}

#[test]
fn help_is_no_error_and_a_reader_may_leave_early() {
    for args in [&["--help"][..], &["-h"], &["--version"], &["help", "lock"], &["lock", "--help"]] {
        let run = bare().run_with(args).expect(0);
        assert!(!run.stdout.is_empty() && run.stderr.is_empty(), "{run:?}");
    }
    let server = Server::start(&[]);
    let run =
        shell(&server, r#"set -e; "$TICKETING" completions bash | true; "$TICKETING" ping | true"#).run();
    assert_eq!(run.expect(0).stderr, "");
}

#[test]
fn the_secret_is_no_flag() {
    let help = bare().run_with(["--help"]).expect(0).stdout;
    assert!(!help.contains("--token ") && !help.contains("--client-token"), "{help}");
    // Nor is it shown where the environment is.
    let mut command = bare();
    command.env("TICKETING_CLIENT_SECRET", "hush hush");
    assert!(!command.run_with(["--help"]).stdout.contains("hush"));
}

#[test]
fn the_library_speaks_only_when_asked() {
    let server = Server::start(&[]);
    assert_eq!(ticketing(&server).run_with(["lock", "k", "--", "true"]).expect(0).stderr, "");
    assert_ne!(ticketing(&server).run_with(["-vv", "lock", "k", "--", "true"]).expect(0).stderr, "");
}

#[test]
fn options_of_the_connection_may_stand_anywhere() {
    let folder = tempfile::tempdir().unwrap();
    let secret = folder.path().join("secret");
    fs::write(&secret, "the secret of the clients\n").unwrap();
    let server = Server::builder().secret("the secret of the clients").start();
    let (addr, secret) = (server.addr().to_string(), secret.to_str().unwrap());
    let connection = ["--server", &addr, "--secret-file", secret];
    let run = |args: &[&str]| bare().run_with(args).expect(0).stdout;
    for is_first in [true, false] {
        let token = run(&[&["acquire", "k", "--token-only"], &connection[..]].concat());
        let release = ["release", "k", "--token", token.trim_end()];
        let args = if is_first { [connection, release] } else { [release, connection] };
        run(&args.concat());
    }
}

#[test]
fn who_names_a_server_is_not_told_of_another_one() {
    let server = Server::builder().admin().start();
    let (addr, admin) = (server.addr().to_string(), server.admin_addr().to_string());
    let force = ["release", "k", "--force", "--reason", "a test"];
    for args in [&["ls"][..], &["show", "k"], &["status"], &["top"], &["forced-releases"], &force] {
        for line in [[&["--server", &addr], args].concat(), [args, &["--server", &addr]].concat()] {
            let run = bare().run_with(line).expect(64);
            assert!(run.stderr.contains("give it with --admin"), "{run:?}");
        }
    }
    bare().run_with(["--server", &addr, "ls", "--admin", &admin]).expect(0);
    bare().env("TICKETING_ADMIN", &admin).run_with(["--server", &addr, "ls"]).expect(0);
}

#[test]
fn a_variable_with_several_admin_addresses_is_for_both_programs() {
    let server = Server::builder().admin().start();
    let admin = server.admin_addr().to_string();
    let status = |variable: &str, args: &[&str]| {
        let mut command = Command::new(binary("ticketing-server", "ticketing-server"));
        command.arg("status").args(args).env("TICKETING_ADMIN", variable).output().unwrap()
    };
    let several = format!("{},{admin}", nowhere());
    for (variable, args) in
        [(&*several, &[][..]), (&several, &["--admin", &admin]), ("what?", &["--admin", &admin])]
    {
        let told = status(variable, args);
        assert!(String::from_utf8_lossy(&told.stdout).contains("ready      yes"), "{told:?}");
    }
    let refused = status("what?", &[]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("TICKETING_ADMIN"), "{refused:?}");
}

#[test]
fn a_server_that_hangs_holds_up_nobody_who_can_ask_another_one() {
    // The system takes the connections, and nobody answers.
    let hung = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = Server::builder().admin().start();
    let admins = format!("{},{}", hung.local_addr().unwrap(), server.admin_addr());
    for command in ["ls", "status", "forced-releases"] {
        let run = bare().env("TICKETING_ADMIN", &admins).run_with([command]).expect(0);
        assert!(run.took < Duration::from_secs(8), "{command}: {run:?}");
    }
    // Waiting for it before each look would take half a minute.
    let top = bare().env("TICKETING_ADMIN", &admins).run_with(["top", "--count", "9", "--interval", "0.1"]);
    assert!(top.code == 0 && top.took < Duration::from_secs(15), "{top:?}");
}

#[test]
fn a_counted_top_ends_when_its_server_has_gone() {
    let server = Server::builder().admin().start();
    let folder = tempfile::tempdir().unwrap();
    let looks = folder.path().join("looks");
    let script =
        format!("$TICKETING top --count 50 --interval 0.1 --admin {} >{looks:?}", server.admin_addr());
    let top = shell(&server, &script).start();
    wait_until("a look", PATIENCE, || fs::metadata(&looks).is_ok_and(|file| file.len() > 0));
    server.signal(Signal::KILL);
    top.finish().expect(104);
}

#[test]
fn operators_prove_the_secret_of_the_admin_address() {
    let folder = tempfile::tempdir().unwrap();
    let secret = folder.path().join("secret");
    fs::write(&secret, "the secret of the operators\n").unwrap();
    let server = Server::builder().admin().arg("--admin-secret-file").arg(&secret).start();
    let operator = || {
        let mut command = bare();
        command.env("TICKETING_ADMIN", server.admin_addr().to_string());
        command
    };
    let asked: [&[&str]; 3] = [&["ls"], &["status"], &["top", "--count", "1", "--interval", "1"]];
    for args in asked {
        let refused = operator().run_with(args).expect(110);
        let told = refused.stdout + &refused.stderr;
        assert!(told.contains("--admin-secret-file"), "{told}");
        operator().env("TICKETING_ADMIN_SECRET_FILE", &secret).run_with(args).expect(0);
    }
    operator().run_with(["show", ""]).expect(64);
    let missing = operator().run_with(["ls", "--admin-secret-file", "nowhere"]).expect(64);
    assert!(missing.stderr.contains("--admin-secret-file nowhere"), "{}", missing.stderr);
}
