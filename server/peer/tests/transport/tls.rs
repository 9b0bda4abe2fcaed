//! TLS connections and TLS handshake failures.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tempfile::TempDir;
use ticketing_peer::{CallError, CallResult, Config, Limits, Peer, PeerTls, PeerTlsFiles, Refusal};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::logs::Logs;
use crate::node::*;
use crate::wire::Wire;

/// A CA with its files in a temporary directory.
struct Authority {
    issuer: Issuer<'static, KeyPair>,
    directory: TempDir,
}

impl Authority {
    fn new() -> Self {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        // A verifier finds a certificate's CA by name, so each CA needs a unique one.
        params.distinguished_name.push(DnType::CommonName, hex(&key));
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("ca.pem"), params.self_signed(&key).unwrap().pem()).unwrap();
        Self { issuer: Issuer::new(params, key), directory }
    }

    /// Issues a certificate for `host`.
    fn files(&self, host: &str) -> PeerTlsFiles {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new([host.to_owned()]).unwrap();
        let cert = params.signed_by(&key, &self.issuer).unwrap();
        let path = |name: &str| self.directory.path().join(format!("{host}.{name}"));
        fs::write(path("cert"), cert.pem()).unwrap();
        fs::write(path("key"), key.serialize_pem()).unwrap();
        PeerTlsFiles { cert: path("cert"), key: path("key"), ca: Some(self.directory.path().join("ca.pem")) }
    }

    fn tls(&self, host: &str) -> PeerTls {
        PeerTls::load(self.files(host)).unwrap()
    }
}

fn hex(key: &KeyPair) -> String {
    key.public_key_raw().iter().map(|byte| format!("{byte:02x}")).collect()
}

fn over(tls: PeerTls) -> Config {
    Config { tls: Some(tls), ..config() }
}

#[track_caller]
fn unreachable(result: CallResult, reasons: &[&str]) {
    let Err(CallError::Unreachable(why)) = result else { panic!("{result:?}") };
    assert!(reasons.iter().all(|reason| why.contains(reason)), "{why}");
}

#[tokio::test]
async fn nodes_with_certificates_of_one_ca_connect() {
    let ca = Authority::new();
    let node = Node::start(over(ca.tls("127.0.0.1"))).await;
    let peer = node.peer(over(ca.tls("127.0.0.1")));
    for size in [0, 1, 16_384, 100_000, 8 << 20] {
        let body = (0..=250).cycle().take(size).collect::<Vec<u8>>();
        assert!(peer.call(ECHO, body.clone(), soon()).await.unwrap() == body, "{size} bytes");
    }
    let calls = (0..1000_u32).map(|number| peer.call(ECHO, number.to_string(), soon())).collect::<Vec<_>>();
    for (number, call) in calls.into_iter().enumerate() {
        assert_eq!(call.await.unwrap(), number.to_string());
    }
    // The certificate is verified against the host name in the address.
    let named = over(ca.tls("localhost"));
    let node = Node::start(named.clone()).await;
    let peer = Peer::new(format!("localhost:{}", node.at.port()), ONE, TWO, named);
    echo(&peer, "x").await.unwrap();
}

#[tokio::test]
async fn a_tls_mismatch_is_reported_on_both_sides() {
    let ca = Authority::new();
    let logs = Logs::collect();
    let node = Node::start(over(ca.tls("127.0.0.1"))).await;
    unreachable(echo(&node.peer(config()), "x").await, &["the remote side uses TLS"]);
    until("the listener to log it", || logs.with("peer TLS handshake failed").len() == 1).await;

    let logs = Logs::collect();
    let node = Node::start(config()).await;
    let peer = node.peer(over(ca.tls("127.0.0.1")));
    unreachable(echo(&peer, "x").await, &["TLS failed", "both nodes use TLS"]);
    let rejections = || logs.with("rejected a non-peer connection");
    until("the listener to log it", || rejections().len() == 1).await;
    assert!(rejections()[0].contains("the remote side uses TLS"));
}

#[tokio::test]
async fn either_side_rejects_an_invalid_certificate() {
    let (ca, other) = (Authority::new(), Authority::new());
    let node = Node::start(over(ca.tls("127.0.0.1"))).await;
    let logs = Logs::collect();
    // Neither side trusts the other's CA. The dialler detects it first.
    unreachable(echo(&node.peer(over(other.tls("127.0.0.1"))), "x").await, &["UnknownIssuer"]);
    until("the listener to log it", || logs.with("peer TLS handshake failed").len() == 1).await;

    // Only the listener distrusts the other's CA.
    let logs = Logs::collect();
    let mut files = other.files("127.0.0.1");
    files.ca = ca.files("127.0.0.1").ca;
    let node = Node::start(over(ca.tls("127.0.0.1"))).await;
    let peer = node.peer(over(PeerTls::load(files).unwrap()));
    unreachable(echo(&peer, "x").await, &["TLS failed"]);
    until("the listener to log it", || logs.with("UnknownIssuer").len() == 1).await;

    // The right CA, the wrong host.
    let node = Node::start(over(ca.tls("localhost"))).await;
    unreachable(echo(&node.peer(over(ca.tls("127.0.0.1"))), "x").await, &["not valid for name"]);
    assert_eq!(node.state.links(), 0);
}

/// A dialler without a certificate is rejected before it can present the secret.
#[tokio::test]
async fn with_a_ca_the_listener_requires_a_certificate() {
    let ca = Authority::new();
    let node = Node::start(over(ca.tls("127.0.0.1"))).await;
    let logs = Logs::collect();
    let connector = TlsConnector::from(Arc::new(client(&ca, None)));
    let tcp = TcpStream::connect(node.at).await.unwrap();
    let name = ServerName::try_from("127.0.0.1").unwrap();
    // In TLS 1.3, the dialler learns of the rejection on its first read.
    if let Ok(mut stream) = connector.connect(name, tcp).await {
        let read = tokio::io::AsyncReadExt::read(&mut stream, &mut [0]).await;
        assert!(read.unwrap_err().to_string().contains("CertificateRequired"));
    }
    until("the listener to log it", || logs.with("peer sent no certificates").len() == 1).await;
}

/// The dialler uses the system's trust store, which lacks the test CA. The listener authenticates
/// the dialler by the secret.
#[tokio::test]
async fn without_a_ca_a_dialler_still_verifies_the_certificate() {
    let ca = Authority::new();
    let files = PeerTlsFiles { ca: None, ..ca.files("127.0.0.1") };
    match PeerTls::load(files) {
        Ok(tls) => {
            let node = Node::start(over(tls.clone())).await;
            unreachable(echo(&node.peer(over(tls.clone())), "x").await, &["UnknownIssuer"]);
            echo(&node.peer(over(ca.tls("127.0.0.1"))), "x").await.unwrap();
        }
        // This system has no trust store.
        Err(error) => assert!(error.to_string().contains("no peer CA is given"), "{error}"),
    }
}

/// Reruns itself in a child process whose trust store contains the test CA.
#[tokio::test]
#[cfg(target_os = "linux")]
async fn without_a_ca_a_dialler_uses_the_system_trust_store() {
    if std::env::var_os("TICKETING_TEST_CHILD").is_some() {
        return connect_with_system_trust().await;
    }
    let ca = Authority::new();
    ca.files("127.0.0.1");
    let child = std::process::Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "tls::without_a_ca_a_dialler_uses_the_system_trust_store", "--nocapture"])
        .env("TICKETING_TEST_CHILD", "1")
        .env("SSL_CERT_FILE", ca.directory.path().join("ca.pem"))
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&child.stdout);
    assert!(child.status.success() && text.contains("1 passed"), "{text}");
}

#[cfg(target_os = "linux")]
async fn connect_with_system_trust() {
    let directory = std::path::PathBuf::from(std::env::var_os("SSL_CERT_FILE").unwrap());
    let path = |name: &str| directory.with_file_name(format!("127.0.0.1.{name}"));
    let tls = PeerTls::load(PeerTlsFiles { cert: path("cert"), key: path("key"), ca: None }).unwrap();
    let node = Node::start(over(tls.clone())).await;
    echo(&node.peer(over(tls)), "x").await.unwrap();
}

/// A proxy with trusted certificates terminates TLS and forwards the plaintext. The proofs then
/// belong to different TLS sessions.
#[tokio::test]
async fn a_tls_terminating_proxy_is_detected() {
    let ca = Authority::new();
    let tls = ca.tls("127.0.0.1");
    let node = Node::start(over(tls.clone())).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (between, files) = (listener.local_addr().unwrap(), ca.files("127.0.0.1"));
    let (chain, key) = pair(&files);
    #[allow(deprecated)] // Since rustls 0.23.48. client-core/Cargo.toml explains the choice of `ring`.
    let server = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, key)
        .unwrap();
    let (acceptor, connector) =
        (TlsAcceptor::from(Arc::new(server)), TlsConnector::from(Arc::new(client(&ca, Some(&files)))));
    let at = node.at;
    tokio::spawn(async move {
        let mut near = acceptor.accept(listener.accept().await.unwrap().0).await.unwrap();
        let name = ServerName::try_from("127.0.0.1").unwrap();
        let mut far = connector.connect(name, TcpStream::connect(at).await.unwrap()).await.unwrap();
        let _ = tokio::io::copy_bidirectional(&mut near, &mut far).await;
    });
    assert_eq!(echo(&peer_at(between, over(tls)), "x").await, Err(CallError::Refused(Refusal::Secret)));
    assert_eq!(node.state.links(), 0);
}

#[tokio::test]
async fn a_stalled_tls_handshake_times_out_and_blocks_no_other_peer() {
    let ca = Authority::new();
    let logs = Logs::collect();
    // The same timeout applies to the healthy peer's handshake.
    let limits = Limits { handshake_timeout: Duration::from_secs(2), ..test_limits() };
    let node = Node::start(Config { limits, ..over(ca.tls("127.0.0.1")) }).await;
    let start = Instant::now();
    let mut stalled = Wire::connect(node.at).await;
    stalled.send(b"\x16\x03\x01\x02\x00\x01", usize::MAX).await;
    echo(&node.peer(over(ca.tls("127.0.0.1"))), "x").await.unwrap();
    assert!(stalled.rest().await.is_empty());
    let took = start.elapsed();
    assert!(took >= Duration::from_secs(2), "{took:?}");
    let lines = logs.with("peer TLS handshake failed");
    assert!(lines.len() == 1 && lines[0].contains("timed out"), "{lines:?}");
}

#[tokio::test]
async fn an_abandoned_tls_handshake_is_not_reported_as_a_misconfiguration() {
    let logs = Logs::collect();
    let node = Node::start(over(Authority::new().tls("127.0.0.1"))).await;
    for sent in [&b""[..], b"\x16\x03\x01\x02\x00\x01"] {
        let mut stream = TcpStream::connect(node.at).await.unwrap();
        tokio::io::copy_bidirectional(&mut tokio::io::join(sent, tokio::io::sink()), &mut stream)
            .await
            .unwrap();
    }
    assert_eq!(logs.with("peer TLS handshake failed"), [""; 0]);
}

/// The dialler also times out, so that it can make another attempt.
#[tokio::test]
async fn the_dialler_times_out_on_a_stalled_tls_listener() {
    let ca = Authority::new();
    let limits = Limits { connect_timeout: Duration::from_millis(300), ..test_limits() };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = Config { limits, ..over(ca.tls("127.0.0.1")) };
    let peer = peer_at(listener.local_addr().unwrap(), config);
    unreachable(echo(&peer, "x").await, &["timed out after 300ms"]);
}

/// Two nodes perform each rotation step in turn. After every step, each can open a new connection
/// to the other.
#[tokio::test]
async fn nodes_can_connect_throughout_a_ca_rotation() {
    let (old, new) = (Authority::new(), Authority::new());
    let [old_files, new_files] = [&old, &new].map(|ca| ca.files("127.0.0.1"));
    let both = old.directory.path().join("both.pem");
    let roots = [&old_files, &new_files].map(|files| fs::read(files.ca.as_ref().unwrap()).unwrap());
    fs::write(&both, roots.concat()).unwrap();
    let load = |files: PeerTlsFiles| over(PeerTls::load(files).unwrap());
    let steps = [
        PeerTlsFiles { ca: Some(both.clone()), ..old_files.clone() },
        PeerTlsFiles { ca: Some(both), ..new_files.clone() },
        new_files,
    ];
    let configs = [load(old_files.clone()), load(old_files.clone())];
    let nodes = [Node::start(configs[0].clone()).await, Node::start(configs[1].clone()).await];
    let early = nodes[0].peer(configs[1].clone());
    echo(&early, "x").await.unwrap();
    for step in steps {
        for config in &configs {
            config.renew(&load(step.clone()));
            echo(&nodes[0].peer(configs[1].clone()), "x").await.unwrap();
            echo(&nodes[1].peer(configs[0].clone()), "x").await.unwrap();
        }
    }
    echo(&early, "an open connection stays").await.unwrap();
    assert_eq!(nodes[0].state.links(), 7);
    unreachable(echo(&nodes[0].peer(load(old_files)), "x").await, &["UnknownIssuer"]);
}

#[tokio::test]
async fn a_reload_takes_effect_only_if_all_files_are_valid() {
    let (old, new) = (Authority::new(), Authority::new());
    let [before, after] = [&old, &new].map(|ca| over(ca.tls("127.0.0.1")));
    let [files, fresh] = [&old, &new].map(|ca| ca.files("127.0.0.1"));
    let tls = PeerTls::load(files.clone()).unwrap();
    let node = Node::start(over(tls.clone())).await;

    fs::copy(fresh.ca.unwrap(), files.ca.unwrap()).unwrap();
    fs::copy(fresh.cert, files.cert).unwrap();
    tls.reload().unwrap_err();
    echo(&node.peer(before), "x").await.unwrap();

    fs::copy(fresh.key, files.key).unwrap();
    tls.reload().unwrap();
    echo(&node.peer(after), "x").await.unwrap();
}

#[test]
fn each_error_names_its_file() {
    let ca = Authority::new();
    let files = ca.files("127.0.0.1");
    let text = |files: &PeerTlsFiles| PeerTls::load(files.clone()).unwrap_err().to_string();
    let missing = ca.directory.path().join("missing");
    for (files, parts) in [
        (PeerTlsFiles { cert: missing.clone(), ..files.clone() }, ["missing", "certificate chain"]),
        (PeerTlsFiles { key: missing.clone(), ..files.clone() }, ["missing", "private key"]),
        (PeerTlsFiles { ca: Some(missing.clone()), ..files.clone() }, ["missing", "CA certificate"]),
        (PeerTlsFiles { cert: files.key.clone(), ..files.clone() }, ["127.0.0.1.key", "no certificate"]),
        (PeerTlsFiles { ca: Some(files.key.clone()), ..files.clone() }, ["127.0.0.1.key", "no certificate"]),
        (
            PeerTlsFiles { key: ca.files("localhost").key, ..files.clone() },
            ["localhost.key", "127.0.0.1.cert"],
        ),
    ] {
        let text = text(&files);
        assert!(parts.iter().all(|part| text.contains(part)), "{text}");
    }
}

fn pair(files: &PeerTlsFiles) -> (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>) {
    let chain = CertificateDer::pem_file_iter(&files.cert).unwrap().map(Result::unwrap).collect();
    (chain, PrivateKeyDer::from_pem_file(&files.key).unwrap())
}

/// A TLS client that trusts the CA, with or without a client certificate.
fn client(ca: &Authority, files: Option<&PeerTlsFiles>) -> ClientConfig {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(ca.directory.path().join("ca.pem")).unwrap()).unwrap();
    #[allow(deprecated)] // Since rustls 0.23.48. client-core/Cargo.toml explains the choice of `ring`.
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots);
    match files.map(pair) {
        Some((chain, key)) => builder.with_client_auth_cert(chain, key).unwrap(),
        None => builder.with_no_client_auth(),
    }
}
