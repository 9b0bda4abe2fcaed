//! The admin API of a server that has a client secret and no admin secret.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use ticketing_admin_client::derive_password;
use ticketing_test_support::startup::run_server;
use ticketing_test_support::{Server, TIMEOUT};

const OLD: &str = "k3Jt9xQ2mZ7wP4vL";
const NEW: &str = "wP4vLk3Jt9xQ2mZ7";

const OPEN: [&str; 5] = ["/healthz", "/readyz", "/leaderz", "/status", "/metrics"];

/// A request for every operation of the OpenAPI document, so that a new route is covered too.
fn requests() -> Vec<String> {
    let (mut path, mut all) = (String::new(), Vec::new());
    for line in include_str!("../../../docs/openapi.yaml").lines().filter_map(|line| line.strip_suffix(':')) {
        if line.starts_with("  /") {
            path = line.trim().replace(['{', '}'], "");
        } else if ["    get", "    post", "    put", "    delete"].contains(&line) {
            let query = match (line.trim(), path.as_str()) {
                ("delete", _) => "?token=7&reason=test",
                (_, "/resize") => "?cluster=a",
                (_, "/history") => "?key=k",
                _ => "",
            };
            all.push(format!("{} {path}{query}", line.trim().to_uppercase()));
        }
    }
    assert!(all.contains(&"POST /replace/slot".to_owned()), "{all:?}");
    all
}

fn send(server: &Server, request: &str, host: &str, password: &str) -> (u16, String) {
    let credentials = BASE64_STANDARD.encode(format!("anybody:{password}"));
    let credentials =
        if password.is_empty() { String::new() } else { format!("authorization: Basic {credentials}\r\n") };
    let mut tcp = TcpStream::connect(server.admin_addr()).unwrap();
    tcp.set_read_timeout(Some(TIMEOUT)).unwrap();
    write!(tcp, "{request} HTTP/1.0\r\nhost: {host}\r\nticketing-operator: 1\r\n{credentials}\r\n").unwrap();
    let mut response = String::new();
    tcp.read_to_string(&mut response).unwrap();
    (response.split(' ').nth(1).unwrap().parse().unwrap(), response)
}

#[test]
fn every_route_but_the_open_ones_needs_a_local_caller_and_the_password() {
    let (server, without_secret) =
        (Server::builder().admin().secret(OLD).start(), Server::builder().admin().start());
    let password = derive_password(OLD.as_bytes());
    for request in requests() {
        if OPEN.iter().any(|path| request == format!("GET {path}")) {
            assert_eq!(send(&server, &request, "locks.example", "").0, 200, "{request}");
            continue;
        }
        for wrong in ["", OLD, &derive_password(NEW.as_bytes()), &derive_password(b"")] {
            let (status, response) = send(&server, &request, "localhost", wrong);
            assert_eq!(status, 401, "{request}");
            assert!(response.contains("ticketing admin-password --secret-file"), "{response}");
            assert!(!response.contains(&password), "{response}");
        }
        assert!(![401, 403].contains(&send(&server, &request, "localhost", &password).0), "{request}");
        for (server, password) in [(&server, ""), (&server, &password), (&without_secret, "")] {
            assert_eq!(send(server, &request, "locks.example", password).0, 403, "{request}");
        }
    }
    assert!(!server.log().contains(&password));
}

#[test]
fn the_password_follows_a_rotation_of_the_client_secret() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("secret");
    fs::write(&file, OLD).unwrap();
    let server = Server::builder().admin().secret_file(&file).start();
    for (secrets, expected) in [(&[OLD][..], [200, 401]), (&[OLD, NEW], [200, 200]), (&[NEW], [401, 200])] {
        fs::write(&file, secrets.join("\n")).unwrap();
        server.reload();
        let status =
            |secret: &str| send(&server, "GET /locks", "localhost", &derive_password(secret.as_bytes())).0;
        assert_eq!([OLD, NEW].map(status), expected);
    }
}

#[test]
fn subcommands_derive_the_password() {
    let directory = tempfile::tempdir().unwrap();
    let [secret, config] =
        ["secret", "server.toml"].map(|name| directory.path().join(name).display().to_string());
    let server = Server::builder().admin().secret(OLD).start();
    let admin = server.admin_addr().to_string();
    fs::write(&config, format!("admin = '{admin}'\nclient-secret-file = 'secret'")).unwrap();
    assert!(run_server(&["status", "--config", &config]).0, "the status needs no readable secret");
    fs::write(&secret, OLD).unwrap();
    for command in [&["replace", "b"][..], &["transfer"], &["resize", "--abort"]] {
        for (flags, expected) in [
            (&["--admin", &admin][..], "requires the server's client secret"),
            (&["--admin", &admin, "--client-secret-file", &secret], "not part of a cluster"),
            (&["--config", &config], "not part of a cluster"),
        ] {
            let (_, output) = run_server(&[command, flags].concat());
            assert!(output.contains(expected), "{command:?} {flags:?}: {output}");
        }
    }
}
