//! Rotation of secrets and certificates without a restart.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use rustls::ClientConfig;
use ticketing_protocol::handshake::digest;
use ticketing_test_support::{
    Authority, Identity, PEER_SECRET, Raw, Reply, Server, Signal, TIMEOUT, wait_until, wire,
};

const OLD: &str = "the-old-s3cret-of-many-bytes";
const NEW: &str = "the-new-s3cret-of-many-bytes";

fn is_accepted(server: &Server, secret: &str) -> bool {
    let greeted = Raw::connect(server.addr()).greet(secret.as_bytes(), false);
    assert!(greeted.as_ref().err().is_none_or(|message| message.contains("auth_failed")), "{greeted:?}");
    greeted.is_ok()
}

#[test]
fn a_secret_is_rotated_without_losing_a_lock() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("secret");
    fs::write(&file, format!("{OLD}\n")).unwrap();
    let server = Server::builder().arg("--client-secret-file").arg(&file).start();
    let mut early = Raw::open_with(server.addr(), OLD.as_bytes(), false);
    let held = early.take("k", 1, 60);
    assert!(is_accepted(&server, OLD) && !is_accepted(&server, NEW) && !is_accepted(&server, ""));

    fs::write(&file, format!("{OLD}\n{NEW}\n")).unwrap();
    assert!(!is_accepted(&server, NEW), "the file is read only on SIGHUP");
    server.signal(Signal::HUP);
    server.wait_log("reloaded");
    assert!(is_accepted(&server, OLD) && is_accepted(&server, NEW));

    // An invalid file changes nothing.
    for (number, bad) in
        (1..).zip(["", "short\n", "three secrets, which are\nmore than there should\nbe in one file\n"])
    {
        fs::write(&file, bad).unwrap();
        server.signal(Signal::HUP);
        wait_until("the failure is logged", TIMEOUT, || {
            server.log().matches("reload failed").count() == number
        });
        assert!(is_accepted(&server, OLD) && is_accepted(&server, NEW));
    }
    assert!(server.log().contains(file.to_str().unwrap()));

    fs::write(&file, NEW).unwrap();
    server.signal(Signal::HUP);
    wait_until("the old secret is gone", TIMEOUT, || !is_accepted(&server, OLD));
    assert!(is_accepted(&server, NEW));
    assert!([OLD, NEW].iter().all(|secret| !server.log().contains(secret)), "{}", server.log());
    early.expect_error("revoked");
    Raw::open_with(server.addr(), NEW.as_bytes(), false).release_held("k", held);
}

#[test]
fn a_reload_closes_exactly_the_sessions_and_handshakes_of_a_removed_secret() {
    let directory = tempfile::tempdir().unwrap();
    let [file, tenants] = ["secret", "tenants.toml"].map(|name| directory.path().join(name));
    fs::write(&tenants, "[tenant.shop]\nprefixes = ['shop/']").unwrap();
    for server in [Server::builder(), Server::builder().arg("--tenants-file").arg(&tenants)] {
        fs::write(&file, format!("{OLD}\n{NEW}\n")).unwrap();
        let server = server.secret_file(&file).start();
        let open = |secret: &str| Raw::open_with(server.addr(), secret.as_bytes(), false);
        let (idle, mut current) = ([open(OLD), open(&format!("{OLD}\n"))], open(NEW));
        let mut greeted = Raw::connect(server.addr());
        let proof = digest(OLD.as_bytes(), &greeted.read_greeting());

        fs::write(&file, NEW).unwrap();
        server.reload();
        idle.into_iter().for_each(|mut session| session.expect_error("revoked"));
        greeted.send([format!("{proof}\n").into(), wire::acquire("k", 1, 0, 200)].concat());
        assert!(matches!(greeted.read(), Reply::Leader(_)));
        greeted.expect_error("revoked");
        current.take("k", 2, 60);
        server.wait_log("session revoked by a reload");
    }
}

#[test]
fn sessions_are_counted_by_secret_throughout_a_rotation() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("secret");
    fs::write(&file, OLD).unwrap();
    let server = Server::builder().arg("--client-secret-file").arg(&file).admin().start();
    let open = |secret: &str| Raw::open_with(server.addr(), secret.as_bytes(), false);
    let reload = |secrets: &[&str]| {
        fs::write(&file, secrets.join("\n")).unwrap();
        server.signal(Signal::HUP);
    };
    let expect = |counts: [u8; 2], warnings: &[&str]| {
        wait_until(&format!("{counts:?} and {warnings:?}"), TIMEOUT, || {
            let status: serde_json::Value = serde_json::from_str(&server.admin_get("/status").1).unwrap();
            let is_reported = |(secret, count): (&str, u8)| {
                server.metric(&format!("ticketing_secret_sessions{{secret=\"{secret}\"}}"))
                    == Some(count.into())
                    && status["connections"]["by_secret"][secret].as_u64().unwrap_or(0) == u64::from(count)
            };
            ["first", "second"].into_iter().zip(counts).all(is_reported)
                && status["warnings"] == serde_json::json!(warnings)
        });
    };

    let _old = [open(OLD), open(&format!("{OLD}\n"))];
    expect([2, 0], &[]);
    reload(&[OLD, NEW]);
    expect([2, 0], &["Sessions that use the first of two client secrets: 2"]);
    let _new = open(NEW);
    expect([2, 1], &["Sessions that use the first of two client secrets: 2"]);
    reload(&[NEW, OLD]);
    expect([1, 2], &["Sessions that use the first of two client secrets: 1"]);
    reload(&[NEW, NEW]);
    expect([1, 0], &[]);
}

/// `cat new >> secret` does this if the file lacks a trailing newline.
#[test]
fn concatenated_secrets_are_rejected_on_reload() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("secret");
    fs::write(&file, OLD).unwrap();
    let server = Server::builder().arg("--client-secret-file").arg(&file).start();
    for (number, joined) in (1..).zip([format!("{OLD}{NEW}\n"), format!("{NEW}{OLD}")]) {
        fs::write(&file, &joined).unwrap();
        server.signal(Signal::HUP);
        wait_until("the failure is logged", TIMEOUT, || {
            server.log().matches("reload failed").count() == number
        });
        assert!(is_accepted(&server, OLD) && !is_accepted(&server, &joined));
    }
    let log = server.log();
    assert!(log.contains("each secret on its own line") && !log.contains("reloaded"), "{log}");

    // A leaked secret can be replaced in one step.
    fs::write(&file, NEW).unwrap();
    server.signal(Signal::HUP);
    wait_until("the new secret is active", TIMEOUT, || is_accepted(&server, NEW));
    assert!(!is_accepted(&server, OLD));
}

/// Whether a client with this configuration completes the TLS handshake, which it must do to send.
fn trusts(server: &Server, config: &Arc<ClientConfig>) -> bool {
    Raw::connect_tls(server.addr(), "localhost", Arc::clone(config)).try_send(b"\n").is_ok()
}

#[test]
fn a_certificate_is_rotated_without_losing_a_session() {
    let (old, new) = (Authority::new(), Authority::new());
    let identity = old.issue("server", &["localhost"]);
    let next = new.issue("server", &["localhost"]);
    let server = Server::builder().tls(&identity).start();
    let mut early = Raw::connect_tls(server.addr(), "localhost", old.client_config());
    early.handshake(b"", false);
    let held = early.take("k", 1, 60);
    let trusted = || [&old, &new].map(|authority| trusts(&server, &authority.client_config()));
    assert_eq!(trusted(), [true, false]);

    // The new certificate does not match the old key, so the old pair stays active.
    fs::copy(&next.certificate, &identity.certificate).unwrap();
    server.signal(Signal::HUP);
    server.wait_log("reload failed");
    assert_eq!(trusted(), [true, false]);

    fs::copy(&next.key, &identity.key).unwrap();
    server.signal(Signal::HUP);
    server.wait_log("reloaded");
    assert_eq!(trusted(), [false, true]);
    early.release_held("k", held);
}

/// A cluster node whose peers never respond, while the returned listeners are open.
fn node(identity: &Identity, ca: &Path) -> (Server, [TcpListener; 2]) {
    let peers = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let [b, c] = peers.each_ref().map(|peer| peer.local_addr().unwrap());
    let slots = format!("a=127.0.0.1:1@127.0.0.1:2,b={b}@127.0.0.1:3,c={c}@127.0.0.1:4");
    let server = Server::builder().env("TICKETING_PEER_SECRET", PEER_SECRET);
    let server = server.args(["--peer-listen", "127.0.0.1:0", "--slot", "a", "--cluster", &slots]);
    let server = server.arg("--peer-tls-cert").arg(&identity.certificate);
    let server = server.arg("--peer-tls-key").arg(&identity.key).arg("--peer-tls-ca").arg(ca).start();
    (server, peers)
}

#[test]
fn reload_rejects_a_certificate_that_the_node_ca_does_not_trust() {
    let (old, new) = (Authority::new(), Authority::new());
    let identity = old.issue("node", &["127.0.0.1"]);
    let next = new.issue("node", &["127.0.0.1"]);
    let [old, new] = [&old, &new].map(|authority| fs::read_to_string(authority.root_file()).unwrap());
    let directory = tempfile::tempdir().unwrap();
    let ca = directory.path().join("nodes.pem");
    fs::write(&ca, &old).unwrap();
    let (server, _peers) = node(&identity, &ca);

    fs::copy(&next.certificate, &identity.certificate).unwrap();
    fs::copy(&next.key, &identity.key).unwrap();
    let both = format!("{old}{new}");
    for (number, (roots, message)) in
        (1..).zip([(&old, "reload failed"), (&both, "reloaded"), (&old, "reload failed"), (&new, "reloaded")])
    {
        fs::write(&ca, roots).unwrap();
        server.signal(Signal::HUP);
        wait_until(message, TIMEOUT, || server.log().matches("reload").count() == number);
        let log = server.log();
        assert!(log.lines().rfind(|line| line.contains("reload")).unwrap().contains(message), "{log}");
    }
    assert!(server.log().contains("add the new CA to that file on every node first"), "{}", server.log());
}

/// The node still starts, because its peers may trust a different CA.
#[test]
fn untrusted_peer_certificate_is_logged_at_startup() {
    let (own, other) = (Authority::new(), Authority::new());
    let identity = own.issue("node", &["127.0.0.1"]);
    let (server, _peers) = node(&identity, &other.root_file());
    server.wait_log("not trusted by");
    let log = server.log();
    let warning = log.lines().find(|line| line.contains("not trusted by")).unwrap();
    for file in [&identity.certificate, &other.root_file()] {
        assert!(warning.contains("WARN") && warning.contains(file.to_str().unwrap()), "{warning}");
    }
    // The warning stops once the CA file is fixed.
    fs::copy(own.root_file(), other.root_file()).unwrap();
    server.signal(Signal::HUP);
    server.wait_log("reloaded");
    server.signal(Signal::HUP);
    wait_until("two reloads", TIMEOUT, || server.log().matches("reloaded").count() == 2);
    assert_eq!(server.log().matches("not trusted by").count(), 1, "{}", server.log());
}

fn make_pipe(path: &Path) {
    let _ = fs::remove_file(path);
    assert!(Command::new("mkfifo").arg(path).status().unwrap().success());
}

/// Reading a pipe without a writer, or /dev/zero, would never finish.
#[test]
fn reload_rejects_special_files_without_blocking() {
    let directory = tempfile::tempdir().unwrap();
    let secret = directory.path().join("secret");
    fs::write(&secret, OLD).unwrap();
    let authority = Authority::new();
    let identity = authority.issue("server", &["localhost"]);
    let saved = fs::read(&identity.key).unwrap();
    let mut server = Server::builder().tls(&identity).arg("--client-secret-file").arg(&secret).start();
    let failures = |server: &Server| server.log().matches("reload failed").count();
    for path in [&secret, &identity.certificate, &identity.key] {
        let good = fs::read(path).unwrap();
        for number in 0..2 {
            if number == 0 {
                make_pipe(path);
            } else {
                fs::remove_file(path).unwrap();
                std::os::unix::fs::symlink("/dev/zero", path).unwrap();
            }
            let before = failures(&server);
            server.signal(Signal::HUP);
            wait_until("the failure is logged", TIMEOUT, || failures(&server) > before);
            let log = server.log();
            let line = log.lines().last().unwrap();
            assert!(line.contains("not a regular file") && line.contains(path.to_str().unwrap()), "{line}");
        }
        fs::remove_file(path).unwrap();
        fs::write(path, good).unwrap();
    }
    assert_eq!(saved, fs::read(&identity.key).unwrap());
    server.signal(Signal::HUP);
    server.wait_log("reloaded");
    make_pipe(&secret);
    server.signal(Signal::HUP);
    server.signal(Signal::TERM);
    assert!(server.wait_exit().success());
}

#[test]
fn startup_rejects_special_files() {
    let directory = tempfile::tempdir().unwrap();
    let pipe = directory.path().join("pipe");
    make_pipe(&pipe);
    let authority = Authority::new();
    let identity = authority.issue("server", &["localhost"]);
    let cluster = "a=127.0.0.1:1@127.0.0.1:2,b=127.0.0.1:3@127.0.0.1:4,c=127.0.0.1:5@127.0.0.1:6";
    for path in [pipe.to_str().unwrap(), "/dev/zero"] {
        let [cert, key] = [&identity.certificate, &identity.key].map(|path| path.to_str().unwrap());
        for args in [
            &["--client-secret-file", path][..],
            &["--tls-cert", path, "--tls-key", key],
            &["--tls-cert", cert, "--tls-key", path],
            &[
                "--cluster",
                cluster,
                "--slot",
                "a",
                "--peer-listen",
                "127.0.0.1:0",
                "--peer-secret-file",
                path,
            ],
        ] {
            let (status, log) = Server::builder().args(args).try_start().err().unwrap();
            assert_eq!(status.code(), Some(1));
            assert!(log.contains("not a regular file") && log.contains(path), "{log}");
        }
    }
}

/// The HTTP status of an admin request with a host name that only a proxy would use.
fn status_of(server: &Server, path: &str, password: Option<&str>) -> u16 {
    let credentials = password.map(|password| BASE64_STANDARD.encode(format!("anybody:{password}")));
    let credentials = credentials.map(|it| format!("authorization: Basic {it}\r\n")).unwrap_or_default();
    let mut page = TcpStream::connect(server.admin_addr()).unwrap();
    page.set_read_timeout(Some(TIMEOUT)).unwrap();
    write!(page, "GET {path} HTTP/1.0\r\nhost: locks.example\r\n{credentials}\r\n").unwrap();
    let mut response = String::new();
    page.read_to_string(&mut response).unwrap();
    assert_eq!(response.contains("www-authenticate: Basic"), response.contains(" 401 "), "{response}");
    response.split(' ').nth(1).unwrap().parse().unwrap()
}

#[test]
fn admin_api_requires_its_secret() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("admin-secret");
    fs::write(&file, format!("{OLD}\r\n")).unwrap();
    let server = Server::builder().admin().arg("--admin-secret-file").arg(&file).start();
    for path in ["/healthz", "/readyz", "/leaderz"] {
        assert_eq!(status_of(&server, path, None), 200, "{path}");
    }
    for path in ["/", "/status", "/metrics", "/locks", "/locks/k", "/events"] {
        assert_eq!(status_of(&server, path, None), 401, "{path}");
        assert_eq!(status_of(&server, path, Some("")), 401, "{path}");
        assert_eq!(status_of(&server, path, Some(NEW)), 401, "{path}");
        let expected = if path == "/locks/k" { 404 } else { 200 };
        assert_eq!(status_of(&server, path, Some(OLD)), expected, "{path}");
    }

    fs::write(&file, format!("{NEW}\n")).unwrap();
    server.signal(Signal::HUP);
    server.wait_log("reloaded");
    assert_eq!(
        (status_of(&server, "/locks", Some(OLD)), status_of(&server, "/locks", Some(NEW))),
        (401, 200)
    );
}

#[test]
fn admin_secret_must_differ_from_the_client_secret() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("token");
    fs::write(&file, OLD).unwrap();
    let builder = Server::builder().admin().arg("--client-secret-file").arg(&file);
    let (status, log) = builder.arg("--admin-secret-file").arg(&file).try_start().unwrap_err();
    assert_eq!(status.code(), Some(1));
    assert!(log.contains("every client could release"), "{log}");
}
