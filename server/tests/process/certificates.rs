//! Client certificates, and TLS on the admin listener.

use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustls::{ClientConfig, ClientConnection, HandshakeKind, StreamOwned};
use ticketing_test_support::{
    Authority, Cluster, PEER_SECRET, Raw, Server, Signal, TIMEOUT, binary, free_addr, wait_until,
};

use crate::tenants::fixture::{POLICY, directory, secret, server};

fn connect(address: SocketAddr, config: &Arc<ClientConfig>) -> StreamOwned<ClientConnection, TcpStream> {
    let tcp = TcpStream::connect(address).unwrap();
    tcp.set_read_timeout(Some(TIMEOUT)).unwrap();
    StreamOwned::new(ClientConnection::new(Arc::clone(config), "localhost".try_into().unwrap()).unwrap(), tcp)
}

#[test]
fn a_client_certificate_is_optional_but_must_be_valid() {
    let (ca, clients, other) = (Authority::new(), Authority::new(), Authority::new());
    let directory = directory(POLICY);
    let builder = server(&directory).admin_secret(directory.path()).tls(&ca.issue("server", &["localhost"]));
    let server = builder.arg("--tls-client-ca").arg(clients.root_file()).admin().start();
    let handshake = |config: &Arc<ClientConfig>| {
        let mut stream = connect(server.addr(), config);
        stream.read_exact(&mut [0]).ok().and_then(|()| stream.conn.handshake_kind())
    };
    let [trusted, foreign] =
        [&clients, &other].map(|issuer| ca.client_config_with(&issuer.issue("web", &["web"])));
    let mut session = Raw::connect_tls(server.addr(), "localhost", Arc::clone(&trusted));
    session.handshake(&secret("shop"), false);
    assert_eq!(handshake(&trusted), Some(HandshakeKind::Full), "resumption would skip the expiry check");
    assert!(handshake(&ca.client_config()).is_some() && handshake(&foreign).is_none());
    server.wait_log("check the client certificate against --tls-client-ca");
    assert!(server.admin_get("/metrics").1.contains("tls-client-ca"));

    fs::copy(other.root_file(), clients.root_file()).unwrap();
    server.signal(Signal::HUP);
    server.wait_log("reloaded");
    assert!(handshake(&foreign).is_some() && handshake(&trusted).is_none());
    session.acquire_and_release("shop/k");
}

#[test]
fn invalid_certificate_settings_prevent_startup() {
    let ca = Authority::new();
    let (identity, root) = (ca.issue("server", &["127.0.0.1"]), ca.root_file());
    let [cert, key, root] = [&identity.certificate, &identity.key, &root].map(|path| path.to_str().unwrap());
    let members = ["a", "b", "c"].map(|name| format!("{name}={}@{}", free_addr(), free_addr())).join(",");
    let data = tempfile::tempdir().unwrap();
    let node = ["--cluster", &members, "--slot", "a", "--data-dir", data.path().to_str().unwrap()];
    let peer_tls = ["--peer-tls-cert", cert, "--peer-tls-key", key, "--peer-tls-ca", root];
    let tenants = directory(POLICY);
    let node = server(&tenants).env("TICKETING_PEER_SECRET", PEER_SECRET).args(node).args(peer_tls);
    let admin = || Server::builder().admin();
    for (builder, expected) in [
        (admin().args(["--tls-client-ca", root]), "--tls-client-ca needs --tls-cert"),
        (admin().tls(&identity).args(["--tls-client-ca", root]), "certificate_san"),
        (
            server(&tenants).tls(&identity).args(["--tls-client-ca", key]),
            &format!("--tls-client-ca: {key}: "),
        ),
        (node.tls(&identity).args(["--tls-client-ca", root]), "contains a CA of --peer-tls-ca"),
        (admin().args(["--admin-tls-cert", cert]), "--admin-tls-cert needs --admin-tls-key"),
        (
            Server::builder().args(["--admin-tls-cert", cert, "--admin-tls-key", key]),
            "--admin-tls-cert needs --admin",
        ),
        (
            admin().args(["--admin-tls-cert", root, "--admin-tls-key", key]),
            &format!("--admin-tls-key: {root} and"),
        ),
    ] {
        let Err((_, log)) = builder.try_start() else { panic!("started despite: {expected}") };
        assert!(log.contains(expected), "{expected}: {log}");
    }
}

#[test]
fn a_member_with_an_unusable_certificate_is_no_transfer_target() {
    let ca = Authority::new();
    let valid = ca.issue("valid", &["127.0.0.1"]);
    let mut cluster = Cluster::start_with(&Server::builder().tls(&valid), 3, true);
    for (unusable, problem) in [
        (ca.issue_expired("expired", &["127.0.0.1"]), "--tls-cert that has expired"),
        (ca.issue("foreign", &["other.example"]), "--tls-cert that does not name"),
    ] {
        fs::copy(&unusable.certificate, &valid.certificate).unwrap();
        fs::copy(&unusable.key, &valid.key).unwrap();
        cluster.kill(0);
        cluster.restart(0);
        wait_until(problem, TIMEOUT, || {
            let mut transfer = Command::new(binary("ticketing-server", "ticketing-server"));
            let admin = cluster.node(cluster.leader()).admin_addr().to_string();
            let output = transfer.args(["transfer", "a", "--admin", &admin]).output().unwrap();
            !output.status.success() && String::from_utf8_lossy(&output.stderr).contains(problem)
        });
    }
}

#[test]
fn a_member_is_misconfigured_once_a_client_distrusts_its_other_ca() {
    const PROBLEM: &str = "Member a has a --tls-cert that clients do not trust";
    let (ca, other) = (Authority::named("usual"), Authority::named("other"));
    let [usual, foreign] = [&ca, &other].map(|ca| ca.issue("server", &["127.0.0.1", "localhost"]));
    let mut cluster = Cluster::start_with(&Server::builder().tls(&usual), 3, true);
    fs::copy(&foreign.certificate, &usual.certificate).unwrap();
    fs::copy(&foreign.key, &usual.key).unwrap();
    cluster.kill(0);
    cluster.restart(0);
    let is_reported = || cluster.node(1).admin_get("/status").1.contains(PROBLEM);
    wait_until(PROBLEM, TIMEOUT, || {
        // Like this project's clients, it sends no alert.
        let StreamOwned { mut conn, mut sock } = connect(cluster.node(0).addr(), &ca.client_config());
        conn.write_tls(&mut sock).unwrap();
        conn.read_tls(&mut sock).unwrap();
        drop(sock);
        is_reported()
    });

    let renewed = ca.issue("renewed", &["127.0.0.1"]);
    fs::copy(&renewed.certificate, &usual.certificate).unwrap();
    fs::copy(&renewed.key, &usual.key).unwrap();
    cluster.node(0).signal(Signal::HUP);
    wait_until("the warning ends", TIMEOUT, || !is_reported());
}

#[test]
fn the_expiry_of_a_certificate_is_logged_when_it_occurs() {
    let directory = tempfile::tempdir().unwrap();
    let (cert, key) = (directory.path().join("cert.pem"), directory.path().join("key.pem"));
    let (mut params, pair) = (rcgen::CertificateParams::default(), rcgen::KeyPair::generate().unwrap());
    params.not_after = (SystemTime::now() + Duration::from_secs(3)).into();
    fs::write(&cert, params.self_signed(&pair).unwrap().pem()).unwrap();
    fs::write(&key, pair.serialize_pem()).unwrap();
    let server = Server::builder().arg("--tls-cert").arg(cert).arg("--tls-key").arg(key).start();
    server.wait_log("TLS certificate has expired");
}

#[test]
fn the_admin_listener_serves_https_and_reloads_its_certificate() {
    let (old, new) = (Authority::new(), Authority::new());
    let [identity, next] = [&old, &new].map(|ca| ca.issue("admin", &["localhost", "127.0.0.1"]));
    let builder = Server::builder().admin().arg("--admin-tls-cert").arg(&identity.certificate);
    let server = builder.arg("--admin-tls-key").arg(&identity.key).start();
    let address = server.admin_addr();
    let get = |ca: &Authority, path: &str| {
        let mut stream = connect(address, &ca.client_config());
        write!(stream, "GET {path} HTTP/1.0\r\n\r\n")?;
        io::read_to_string(stream)
    };
    // More stalled handshakes than the listener has permits.
    let _stalled: Vec<_> = (0..70).map(|_| TcpStream::connect(address).unwrap()).collect();
    assert!(get(&old, "/").unwrap().trim_end().ends_with("</html>"));
    assert!(get(&old, "/metrics").unwrap().contains("admin-tls-cert"));

    let status = |url: String| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ticketing-server"));
        command.args(["status", "--admin", &url]);
        command
    };
    let secure =
        status(format!("https://{address}")).arg("--admin-tls-ca").arg(old.root_file()).output().unwrap();
    assert!(secure.status.success(), "{secure:?}");
    let plain = status(address.to_string()).output().unwrap();
    assert!(String::from_utf8_lossy(&plain.stderr).contains("requires TLS: use https://"), "{plain:?}");

    fs::copy(&next.certificate, &identity.certificate).unwrap();
    server.signal(Signal::HUP);
    server.wait_log("reload failed");
    assert!(get(&old, "/healthz").is_ok());
    fs::copy(&next.key, &identity.key).unwrap();
    server.signal(Signal::HUP);
    server.wait_log("reloaded");
    assert!(get(&new, "/healthz").is_ok() && get(&old, "/healthz").is_err());
    assert!(!server.log().contains("panic"), "{}", server.log());
}

#[test]
fn a_reload_that_removes_a_name_warns_unless_clients_accept_the_certificate() {
    let ca = Authority::new();
    let (old, new) = (ca.issue("old", &["localhost"]), ca.issue("new", &["other.test"]));
    let server = Server::builder().tls(&old).admin().start();
    fs::copy(&new.certificate, &old.certificate).unwrap();
    fs::copy(&new.key, &old.key).unwrap();
    server.signal(Signal::HUP);
    server.wait_log("reloaded");

    let warns = || server.admin_get("/status").1.contains("no longer names localhost");
    let accept = || {
        Raw::connect_tls(server.addr(), "other.test", ca.client_config()).handshake(b"", false);
    };
    assert!(warns());
    accept();
    assert!(!warns());

    // A TCP health check, and a client that needs the old name.
    drop(TcpStream::connect(server.addr()).unwrap());
    connect(server.addr(), &ca.client_config()).read_exact(&mut [0]).unwrap_err();
    wait_until("both have failed", TIMEOUT, || server.metric("ticketing_tls_failures_total") >= Some(2.0));
    assert_eq!(server.metric("ticketing_tls_rejections_total"), Some(1.0));
    accept();
    assert!(warns());
}
