//! Admin commands with `--expect-domain`.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::mpsc;
use std::{fs, thread};

use ticketing_test_support::{ADMIN_SECRET, Raw, Server};

use crate::common::{CommandRunExt as _, bare};

const VARIABLE: &str = "TICKETING_EXPECT_DOMAIN";
const OTHER: &str = "0123456789abcdef0123456789abcdef";

/// The commands that a tenant may run too. The last one releases the lock.
const COMMANDS: [&str; 5] = [
    "ls",
    "show shop/a",
    "history shop/a",
    "forced-releases",
    "release shop/a --force --reason stuck --human",
];

const POLICY: &str = "
tenant.shop.prefixes = ['shop/']
credential.web = { tenant = 'shop', secret_file = 'web', acquire = ['shop/'] }
credential.oncall = { tenant = 'shop', admin_secret_file = 'oncall', observe = ['shop/'], force_release = ['shop/'] }
";

#[test]
fn every_admin_command_rejects_another_domain() {
    const WEB: &str = "k3Jt9xQ2mZ7wP4vL";
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str| directory.path().join(name);
    for (name, text) in
        [("tenants", POLICY), ("web", WEB), ("oncall", "wP4vLk3Jt9xQ2mZ7"), ("admin", ADMIN_SECRET)]
    {
        fs::write(file(name), text).unwrap();
    }
    let builder = Server::builder().admin().arg("--admin-secret-file").arg(file("admin"));
    let server = builder.arg("--tenants-file").arg(file("tenants")).start();
    let (client, admin) = (server.addr().to_string(), server.admin_addr().to_string());
    for (secret, further) in
        [("admin", &["status --human", "top --count 1 --interval 0.1"][..]), ("oncall", &[])]
    {
        let acquire = ["acquire", "shop/a", "--lease", "200", "--wait", "0", "--server", &client];
        let grant = bare().env("TICKETING_CLIENT_SECRET", WEB).run_with(acquire).expect(0).json();
        let [domain, token] = ["domain", "token"].map(|field| grant[field].as_str().unwrap());
        let operator = |line: &str| {
            let mut command = bare();
            command.env("TICKETING_ADMIN", &admin).env("TICKETING_ADMIN_SECRET_FILE", file(secret));
            command.args(line.split(' '));
            command
        };
        let with_token = format!("release shop/a --force --reason stuck --token {token}");
        for line in further.iter().copied().chain(COMMANDS).chain([&*with_token]) {
            let by_flag = operator(line).env(VARIABLE, domain).run_with(["--expect-domain", OTHER]);
            for run in [by_flag, operator(line).env(VARIABLE, OTHER).run()] {
                let run = run.expect(112);
                let message = format!("{admin} is in fencing domain {domain}, but {OTHER} is expected");
                assert!(run.stderr.contains(&message) || run.stdout.contains(&message), "{line}: {run:?}");
            }
            for (name, value) in [(VARIABLE, ""), (VARIABLE, "7"), ("TICKETING_EXPECT_DOMIAN", OTHER)] {
                assert!(operator(line).env(name, value).run().expect(64).stderr.contains(name), "{line}");
            }
        }
        for line in further.iter().copied().chain(COMMANDS) {
            let run = operator(line).env(VARIABLE, domain).run().expect(0);
            assert!(!run.stderr.contains("cannot be checked"), "{run:?}");
            assert!(!line.starts_with("release") || run.stdout.contains(&admin), "{run:?}");
        }
        assert!(operator("show shop/a").run().expect(108).stderr.contains(&admin));
    }
}

#[test]
fn a_forced_release_skips_a_listed_address_of_another_domain() {
    // Servers in memory share one domain.
    let directory = tempfile::tempdir().unwrap();
    let other = Server::builder().admin().start();
    let intended = Server::builder().admin().data_dir(directory.path()).start();
    let mut holders = [&other, &intended].map(|server| Raw::open(server.addr()));
    let [token, _] = holders.each_mut().map(|holder| holder.take("payroll", 1, 200));
    let status = bare().run_with(["status", "--admin", &intended.admin_addr().to_string()]).expect(0).json();
    let mut command = bare();
    command.env(VARIABLE, status["servers"][0]["status"]["domain"].as_str().unwrap());
    command.env("TICKETING_ADMIN", format!("{},{}", other.admin_addr(), intended.admin_addr()));
    command.run_with(["release", "payroll", "--force", "--reason", "stuck"]).expect(0);
    holders[0].release_held("payroll", token);
    holders[1].take("payroll", 2, 200);
}

#[test]
fn a_server_without_a_domain_is_read_but_not_changed() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let admin = listener.local_addr().unwrap().to_string();
    let (sender, requests) = mpsc::channel();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head = lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>();
            sender.send(head.concat()).unwrap();
            stream.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{\"ready\":true}").unwrap();
        }
    });
    let run =
        |line: &str| bare().env("TICKETING_ADMIN", &admin).env(VARIABLE, OTHER).run_with(line.split(' '));
    let status = run("status").expect(0);
    assert_eq!(status.json()["servers"][0]["status"]["ready"], true);
    let release = run("release payroll --force --reason stuck --token 7").expect(112);
    for run in [status, release] {
        assert!(run.stderr.contains(&format!("{admin} reports no fencing domain")), "{run:?}");
    }
    assert!(requests.try_iter().all(|request| request.starts_with("GET ")));
}
