//! Operator commands, which use the admin API.

use std::io::{BufRead as _, BufReader};
use std::net::{SocketAddr, TcpListener};
use std::process::Command;
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};
use std::{fs, thread};

use serde_json::{Value, json};
use ticketing_test_support::{
    Authority, Cluster, Raw, Server, Signal, TIMEOUT, binary, wait_for_queue, wait_until,
};

use crate::common::{CommandRunExt as _, bare, shell, ticketing, unused_addr};

#[test]
fn operator_inspects_and_force_releases_a_lock() {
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
    let ambiguous = operator(&["release", "payroll"]).expect(64).stderr;
    assert!(ambiguous.contains("--token") && ambiguous.contains("--force"), "{ambiguous}");
    let released = operator(&["release", "payroll", "--force", "--reason", "host db3 is gone"]).expect(0);
    let (next, _) = waiter.expect_granted_until("payroll", 2);
    let successor = waiter.tcp().local_addr().unwrap().to_string();
    let reported = json!({
        "released": true,
        "key": "payroll",
        "token": token.to_string(),
        "next": { "token": next.to_string(), "client": successor, "client_name": null },
    });
    assert_eq!(released.json(), reported);
    assert!(released.stderr.contains("journalctl -u 'ticketing*'"), "{released:?}");
    server.wait_log("host db3 is gone");
    let late = ["release", "payroll", "--force", "--reason", "again", "--token", &token.to_string()];
    operator(&late).expect(108);
    let last =
        operator(&["release", "payroll", "--force", "--reason", "no longer needed", "--human"]).expect(0);
    assert!(last.stdout.contains("the lock is now free"), "{last:?}");
    let releases = operator(&["forced-releases"]).expect(0).json();
    let reasons = releases["forced_releases"].as_array().unwrap().iter().map(|release| &release["reason"]);
    assert_eq!(reasons.collect::<Vec<_>>(), ["no longer needed", "host db3 is gone"]);
    let listed = operator(&["forced-releases", "--human"]).expect(0).stdout;
    assert!(listed.contains(" UTC") && listed.contains(&client) && listed.contains(&successor), "{listed}");
    let newest = operator(&["history", "payroll", "--limit", "1"]).expect(0).json();
    assert_eq!(newest["holds"][0]["end"], "forced");
    let older = ["history", "payroll", "--human", "--before", newest["next"].as_str().unwrap()];
    let older = operator(&older).expect(0);
    assert!(older.stdout.contains(&client) && !older.stdout.contains(&successor), "{older:?}");
    assert!(older.stderr.contains("history gap until"), "{older:?}");
    let mut sudo = bare();
    sudo.env("TICKETING_ADMIN", server.admin_addr().to_string()).env("SUDO_USER", "alice");
    sudo.run_with(["release", "renamed", "--force", "--reason", "its program hangs"]).expect(0);
    server.wait_log("by=\"alice@127.0.0.1:");
    server.wait_log("name=\"payroll 2\" reason=\"its program hangs\"");
    let free = operator(&["show", "Payroll"]).expect(108).stderr;
    assert!(free.contains("\"Payroll\" is not held") && !free.contains("token"), "{free}");
    let unreachable = bare().env("TICKETING_ADMIN", unused_addr().to_string()).run_with(["ls"]).expect(104);
    assert!(unreachable.stderr.contains("--admin address of a running server"), "{unreachable:?}");
}

#[test]
fn show_names_a_stuck_job_and_the_key_that_it_waits_for() {
    let server = Server::builder().admin().start();
    let mut blocker = Raw::open_extended(server.addr());
    blocker.acquire("z", 1, 0, 250);
    blocker.read();
    let _jobs = [("a", 1), ("b", 2)].map(|(key, waiters)| {
        let args =
            ["hold", key, "--key=z", "--wait", "100", "--lease", "200", "--", "/bin/sh", "-c", "secret"];
        let job = ticketing(&server).args(args).start();
        wait_for_queue(&mut blocker, "z", waiters);
        let show = ["show", key, "--human", "--admin", &server.admin_addr().to_string()];
        let shown = bare().run_with(show).expect(0).stdout;
        for part in [" sh@", &format!("[{}] at ", job.pid().as_raw_nonzero()), "holder waits for  z ("] {
            assert!(shown.contains(part) && !shown.contains("secret"), "{part}: {shown}");
        }
        job
    });
    let age = || server.metric("ticketing_oldest_waiter_age_seconds");
    wait_until("the oldest waiter is reported", TIMEOUT, || age() >= Some(1.0));
}

#[test]
fn a_follower_without_a_quorum_does_not_refer_to_the_dead_leader() {
    let mut cluster = Cluster::steady(3, false);
    wait_until("all nodes are ready", TIMEOUT, || {
        (0..3).all(|index| cluster.status_contains(index, "\"ready\":true"))
    });
    let leader = cluster.leader();
    let admin = cluster.node((leader + 1) % 3).admin_addr().to_string();
    cluster.kill((leader + 2) % 3);
    cluster.kill(leader);
    wait_until("the follower reports the outage", TIMEOUT, || {
        bare().run_with(["show", "payroll", "--admin", &admin]).expect(103).stderr.contains("retry later")
    });
}

#[test]
fn operator_lists_members_and_transfers_leadership() {
    let mut cluster = Cluster::steady(3, false);
    // The leader is ready as soon as one follower has joined, so wait for all nodes.
    wait_until("all nodes are ready", TIMEOUT, || {
        (0..3).all(|index| cluster.status_contains(index, "\"ready\":true"))
    });
    let leader = cluster.leader();
    let admins = (0..3).map(|index| cluster.node(index).admin_addr().to_string()).collect::<Vec<_>>();
    let operator = |args: &[&str]| bare().env("TICKETING_ADMIN", admins.join(",")).run_with(args);
    Raw::open(cluster.node(leader).addr()).take("payroll", 1, 60);

    let run = operator(&["status"]).expect(0).json();
    let servers = run["servers"].as_array().unwrap();
    let roles = servers.iter().map(|server| server["status"]["cluster"]["role"].as_str().unwrap());
    assert_eq!(roles.filter(|role| *role == "leader").count(), 1, "{run}");
    let shown = operator(&["status", "--human"]).expect(0).stdout;
    let (_, members) = shown.split_once("last contact").unwrap();
    let count_role = |role| members.lines().filter(|row| row.split_whitespace().nth(1) == Some(role)).count();
    assert_eq!((count_role("leader"), count_role("voter")), (1, 2), "{shown}");
    let name = ["a", "b", "c"][leader];
    assert_eq!(
        shown.matches(&format!("no (leader: {name})")).count(),
        2,
        "only the leader grants locks:\n{shown}"
    );
    wait_until("a follower reports the leader's admin address", TIMEOUT, || {
        let run = bare().run_with(["status", "--human", "--admin", &admins[(leader + 1) % 3]]).expect(0);
        run.stderr.contains(&admins[leader]) && run.stdout.contains("add its address")
    });
    let refusal = bare().run_with(["show", "payroll", "--admin", &admins[(leader + 1) % 3]]).stderr;
    let (_, command) = refusal.split_once(&format!("Run on node {name}: ticketing ")).expect(&refusal);
    assert_eq!(bare().args(command.split_whitespace()).run().expect(0).json()["key"], "payroll");

    let top = operator(&["top", "--count", "2", "--interval", "0.1"]).expect(0).stdout;
    let samples = top.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()).collect::<Vec<_>>();
    assert_eq!(
        (samples.len(), &samples[1]["locks"][0]["key"], &samples[1]["held"]),
        (2, &json!("payroll"), &json!(1))
    );

    let successor = (leader + 1) % 3;
    let name = ["a", "b", "c"][successor];
    // Send the request to the third node, which forwards it to the leader.
    let mut transfer = Command::new(binary("ticketing-server", "ticketing-server"));
    transfer.args(["transfer", name, "--admin", &admins[(leader + 2) % 3]]);
    wait_until("the transfer target has caught up", TIMEOUT, || {
        let moved = transfer.output().unwrap();
        // A target that lags by 250 ms is correctly rejected.
        if String::from_utf8_lossy(&moved.stderr).contains("has not caught up") {
            return false;
        }
        assert_eq!(String::from_utf8_lossy(&moved.stdout), format!("{name} is the leader\n"), "{moved:?}");
        true
    });
    // The third node may learn of the transfer before the other two report it.
    wait_until("the target is the leader", TIMEOUT, || {
        cluster.leader() == successor && cluster.status_contains(successor, "\"ready\":true")
    });
    assert_eq!(operator(&["show", "payroll"]).expect(0).json()["key"], "payroll");

    cluster.kill((leader + 2) % 3);
    let run = operator(&["status"]).expect(0).json();
    assert_eq!(
        run["servers"].as_array().unwrap().iter().filter(|server| !server["error"].is_null()).count(),
        1
    );
    let rejected = Command::new(binary("ticketing-server", "ticketing-server"))
        .args(["transfer", ["a", "b", "c"][(leader + 2) % 3], "--admin", &admins[successor]])
        .output()
        .unwrap();
    assert!(String::from_utf8_lossy(&rejected.stderr).contains("is unreachable"), "{rejected:?}");
    let unreachable =
        bare().env("TICKETING_ADMIN", unused_addr().to_string()).run_with(["status"]).expect(104);
    assert!(
        unreachable.json()["servers"][0]["error"].as_str().unwrap().contains("--admin address"),
        "{unreachable:?}"
    );
}

#[test]
fn status_after_a_leader_crash_does_not_advise_a_given_address() {
    let mut cluster = Cluster::steady(3, false);
    wait_until("all nodes are ready", TIMEOUT, || {
        (0..3).all(|index| cluster.status_contains(index, "\"ready\":true"))
    });
    let admins = (0..3).map(|index| cluster.node(index).admin_addr().to_string()).collect::<Vec<_>>();
    let leader = cluster.leader();
    let assert_no_advice = |admins: &[String]| {
        let run = bare().run_with(["status", "--human", "--admin", &admins.join(",")]);
        assert!(!run.stderr.contains("use the admin address"), "{run:?}");
        assert!(!run.stdout.contains("add its address"), "{run:?}");
        assert!(run.stdout.contains("No leader responded"), "{run:?}");
    };

    // Until the followers detect a crash, they are ready and name a leader whose address is unreachable.
    let mut undetected = admins.clone();
    undetected[leader] = unused_addr().to_string();
    assert_no_advice(&undetected);

    // Without a quorum, no election can complete before the command runs.
    cluster.kill((leader + 1) % 3);
    cluster.kill(leader);
    assert_no_advice(&admins);
}

#[test]
#[ignore = "slow: pauses a node repeatedly until it is reported as slow"]
fn status_reports_a_slow_member() {
    let cluster = Cluster::steady(3, false);
    let leader = cluster.leader();
    let slow = (leader + 1) % 3;
    let admins = (0..3).map(|index| cluster.node(index).admin_addr().to_string()).collect::<Vec<_>>();
    let cli_reports = |text: &str| {
        let shown = bare().env("TICKETING_ADMIN", admins.join(",")).run_with(["status", "--human"]).expect(0);
        shown.stdout.contains(text)
    };
    let warning = format!("Member {} is slow to respond", ["a", "b", "c"][slow]);
    let server_reports = || {
        let mut command = Command::new(binary("ticketing-server", "ticketing-server"));
        let reported = command.args(["status", "--admin", &admins[leader]]).output().unwrap();
        let reported = String::from_utf8(reported.stdout).unwrap();
        reported.contains(&warning) && reported.contains("ms  slow")
    };
    let start = Instant::now();
    let mut samples = 0;
    // A single long pause is reported only while it lasts, so one command may see it and the next may not.
    while samples % 10 != 9 || !cli_reports(&warning) || !server_reports() {
        assert!(start.elapsed() < 3 * TIMEOUT, "{}", cluster.node(leader).admin_get("/status").1);
        for signal in [Signal::STOP, Signal::CONT] {
            cluster.node(slow).signal(signal);
            thread::sleep(Duration::from_millis(250));
        }
        samples += 1;
    }
    let healthy = format!("Member {}", ["a", "b", "c"][(leader + 2) % 3]);
    assert!(!cli_reports(&healthy));
}

#[test]
fn status_warns_of_an_expiring_certificate() {
    let authority = Authority::new();
    let expiring = authority.issue_for("expiring", &["127.0.0.1"], Duration::from_secs(13 * 24 * 3600 / 2));
    let valid = authority.issue("valid", &["127.0.0.1"]);
    let servers = [expiring, valid].map(|identity| Server::builder().admin().tls(&identity).start());
    let admins = servers.iter().map(|server| server.admin_addr().to_string()).collect::<Vec<_>>();
    let operator = |args: &[&str]| bare().env("TICKETING_ADMIN", admins.join(",")).run_with(args).expect(0);
    let warning = "The certificate of --tls-cert expires in 6 days";
    let shown = operator(&["status", "--human"]).stdout;
    assert!(shown.ends_with(&format!("warnings:\n  {}: {warning}\n", admins[0])), "{shown}");
    let reported = operator(&["status"]).json();
    let warnings = ["0", "1"].map(|at| reported.pointer(&format!("/servers/{at}/status/warnings")).unwrap());
    assert_eq!(warnings, [&json!([warning]), &json!([])]);
}

#[test]
fn server_flag_without_admin_flag_is_rejected() {
    let server = Server::builder().admin().start();
    let (addr, admin) = (server.addr().to_string(), server.admin_addr().to_string());
    let force = ["release", "k", "--force", "--reason", "a test"];
    for args in
        [&["ls"][..], &["show", "k"], &["status"], &["top"], &["forced-releases"], &["history", "k"], &force]
    {
        for line in [[&["--server", &addr], args].concat(), [args, &["--server", &addr]].concat()] {
            let run = bare().run_with(line).expect(64);
            assert!(run.stderr.contains("specify it with --admin"), "{run:?}");
        }
    }
    bare().run_with(["--server", &addr, "ls", "--admin", &admin]).expect(0);
    bare().env("TICKETING_ADMIN", &admin).run_with(["--server", &addr, "ls"]).expect(0);
}

#[test]
fn server_binary_accepts_an_admin_address_list() {
    let server = Server::builder().admin().start();
    let admin = server.admin_addr().to_string();
    let status = |variable: &str, args: &[&str]| {
        let mut command = Command::new(binary("ticketing-server", "ticketing-server"));
        command.arg("status").args(args).env("TICKETING_ADMIN", variable).output().unwrap()
    };
    let several = format!("{},{admin}", unused_addr());
    for (variable, args) in
        [(&*several, &[][..]), (&several, &["--admin", &admin]), ("what?", &["--admin", &admin])]
    {
        let reported = status(variable, args);
        assert!(String::from_utf8_lossy(&reported.stdout).contains("ready      yes"), "{reported:?}");
    }
    let rejected = status("what?", &[]);
    assert!(String::from_utf8_lossy(&rejected.stderr).contains("TICKETING_ADMIN"), "{rejected:?}");
}

#[test]
fn both_binaries_accept_host_names_and_urls() {
    let server = Server::builder().admin().start();
    let host = format!("localhost:{}", server.admin_addr().port());
    for (flags, error) in [
        (format!("--admin {host}"), None),
        (format!("--admin http://{host}/"), None),
        (format!("--admin https://{host} --admin-tls-ca missing.pem"), Some("--admin-tls-ca missing.pem")),
        ("--admin localhost".to_owned(), Some("expected HOST:PORT or a URL")),
    ] {
        let listed = bare().arg("ls").run_with(flags.split(' ')).expect(error.map_or(0, |_| 64));
        let mut status = Command::new(binary("ticketing-server", "ticketing-server"));
        let status = status.arg("status").args(flags.split(' ')).output().unwrap();
        assert_eq!(status.status.success(), error.is_none(), "{status:?}");
        for message in [&*listed.stderr, &String::from_utf8_lossy(&status.stderr)] {
            assert!(message.contains(error.unwrap_or_default()), "{message}");
        }
    }
}

/// Starts an admin endpoint that accepts connections and never responds. Returns its address and
/// the request lines that it receives.
fn hung_admin() -> (SocketAddr, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = listener.local_addr().unwrap();
    let (sender, requests) = mpsc::channel();
    thread::spawn(move || {
        let mut open = Vec::new();
        for stream in listener.incoming().map_while(Result::ok) {
            let mut line = String::new();
            let _ = BufReader::new(&stream).read_line(&mut line);
            let _ = sender.send(line);
            open.push(stream);
        }
    });
    (addr, requests)
}

/// The request itself has a much longer timeout than the probe.
#[test]
fn hung_server_receives_only_the_probe() {
    let (hung, requests) = hung_admin();
    let server = Server::builder().admin().start();
    let admins = format!("{hung},{}", server.admin_addr());
    let commands = ["ls", "status", "forced-releases"];
    for running in commands.map(|command| bare().env("TICKETING_ADMIN", &admins).arg(command).start()) {
        running.finish().expect(0);
    }
    let requests = requests.try_iter().collect::<Vec<_>>();
    let is_probe = |line: &String| line.is_empty() || line.starts_with("GET /healthz ");
    assert!(!requests.is_empty() && requests.iter().all(is_probe), "{requests:?}");
}

#[test]
fn top_does_not_wait_for_a_hung_server() {
    let (hung, _requests) = hung_admin();
    let server = Server::builder().admin().start();
    let admins = format!("{hung},{}", server.admin_addr());
    // A 3 s probe timeout before each of 20 refreshes would exceed the deadline of `run_with`.
    bare().env("TICKETING_ADMIN", &admins).run_with(["top", "--count", "20", "--interval", "0.1"]).expect(0);
}

#[test]
fn top_with_count_fails_when_the_server_dies() {
    let server = Server::builder().admin().start();
    let dir = tempfile::tempdir().unwrap();
    let samples = dir.path().join("samples");
    let script =
        format!("$TICKETING top --count 50 --interval 0.1 --admin {} >{samples:?}", server.admin_addr());
    let top = shell(&server, &script).start();
    wait_until("the first refresh", TIMEOUT, || fs::metadata(&samples).is_ok_and(|file| file.len() > 0));
    server.signal(Signal::KILL);
    top.finish().expect(104);
}

#[test]
fn admin_commands_authenticate_with_the_admin_secret() {
    let dir = tempfile::tempdir().unwrap();
    let secret = dir.path().join("secret");
    fs::write(&secret, "the secret of the operators\n").unwrap();
    let server = Server::builder().admin().arg("--admin-secret-file").arg(&secret).start();
    let operator = || {
        let mut command = bare();
        command.env("TICKETING_ADMIN", server.admin_addr().to_string());
        command
    };
    let commands: [&[&str]; 3] = [&["ls"], &["status"], &["top", "--count", "1", "--interval", "1"]];
    for args in commands {
        let rejected = operator().run_with(args).expect(110);
        let reported = rejected.stdout + &rejected.stderr;
        assert!(reported.contains("--admin-secret-file"), "{reported}");
        operator().env("TICKETING_ADMIN_SECRET_FILE", &secret).run_with(args).expect(0);
    }
    operator().run_with(["show", ""]).expect(64);
    let missing = operator().run_with(["ls", "--admin-secret-file", "./missing"]).expect(64);
    assert!(missing.stderr.contains("--admin-secret-file ./missing"), "{}", missing.stderr);
}

#[test]
fn admin_commands_derive_their_password_from_the_client_secret() {
    const SECRET: &str = "k3Jt9xQ2mZ7wP4vL";
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("secret"), format!("# of the shop\r\n{SECRET}\r\n")).unwrap();
    let server = Server::builder().admin().secret(SECRET).start();
    let operator = || {
        let mut command = bare();
        command.env("TICKETING_ADMIN", server.admin_addr().to_string()).current_dir(&dir);
        command
    };
    let mut holder = Raw::open_with(server.addr(), SECRET.as_bytes(), false);
    holder.take("k", 1, 60);
    let password = operator().run_with(["admin-password", "--secret-file", "secret"]).expect(0).stdout;
    assert!(!password.contains(SECRET));
    fs::write(dir.path().join("password"), password).unwrap();
    operator().run_with(["admin-password"]).expect(64);

    let release = ["release", "k", "--force", "--reason", "test"];
    let reads: [&[&str]; 5] = [
        &["ls"],
        &["show", "k"],
        &["history", "k"],
        &["forced-releases"],
        &["top", "--count", "1", "--interval", "1"],
    ];
    for args in reads.into_iter().chain([&release[..]]) {
        let rejected = operator().run_with(args).expect(110);
        assert!(rejected.stderr.contains("TICKETING_CLIENT_SECRET_FILE"), "{rejected:?}");
        operator().env("TICKETING_CLIENT_SECRET", "wP4vLk3Jt9xQ2mZ7").run_with(args).expect(110);
        operator().args(["--secret-file", "secret"]).run_with(args).expect(0);
    }
    // The rejection of one server does not hide the response of another.
    let other = Server::builder().admin().secret("wP4vLk3Jt9xQ2mZ7").start();
    let addresses = format!("{0},{0},{0},{1}", other.admin_addr(), server.admin_addr());
    operator().env("TICKETING_ADMIN", addresses).run_with(["ls", "--secret-file", "secret"]).expect(0);
    for (name, value) in [
        ("TICKETING_CLIENT_SECRET", SECRET),
        ("TICKETING_CLIENT_SECRET_FILE", "secret"),
        ("TICKETING_ADMIN_SECRET_FILE", "password"),
    ] {
        operator().env(name, value).run_with(["ls"]).expect(0);
    }
    let unreadable = operator().run_with(["ls", "--secret-file", "./missing"]).expect(110);
    assert!(unreadable.stderr.contains("client secret file ./missing"), "{unreadable:?}");
    operator().run_with(["status", "--secret-file", "missing"]).expect(0);
}
