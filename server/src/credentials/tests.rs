//! What a start and a reload do with unusable files.

use std::fs;
use std::path::Path;

use tempfile::TempDir;
use ticketing_protocol::handshake::digest;
use ticketing_test_support::{Authority, Identity};

use super::issuer::ClientCertificate;
use super::*;
use crate::config::{Secrets, Settings};
use crate::policy::{Credential, Right};

const POLICY: &str = "[tenant.shop]
prefixes = ['shop/']
[tenant.mail]
prefixes = ['mail/']
[credential.mail]
tenant = 'mail'
secret_file = 'mail'
acquire = ['mail/']
[credential.shop]
tenant = 'shop'
secret_file = 'shop'
admin_secret_file = 'shop-admin'
certificate_san = 'shop.test'
certificate_issuer_file = 'shop-ca'
acquire = ['shop/a/']
";

const PAIRS: [&str; 3] = ["tls", "admin-tls", "peer-tls"];

fn secret(name: &str) -> String {
    format!("{name}-has-this-test-s3cret")
}

/// The files of a node that has every kind of credential.
struct Node {
    directory: TempDir,
    peers: Authority,
    shop: Authority,
}

impl Node {
    fn new() -> Self {
        let node =
            Self { directory: tempfile::tempdir().unwrap(), peers: Authority::new(), shop: Authority::new() };
        for name in ["client", "admin", "peer", "mail", "shop", "shop-admin"] {
            node.write(name, secret(name));
        }
        node.write("tenants", POLICY);
        for (name, ca) in [("peer-ca", &node.peers), ("client-ca", &node.shop), ("shop-ca", &node.shop)] {
            node.copy(name, &ca.root_file());
        }
        PAIRS.into_iter().for_each(|pair| node.install(pair, &node.peers.issue("node", &["localhost"])));
        node
    }

    fn write(&self, name: &str, contents: impl AsRef<[u8]>) {
        fs::write(self.directory.path().join(name), contents).unwrap();
    }

    fn copy(&self, name: &str, from: &Path) {
        self.write(name, fs::read(from).unwrap());
    }

    fn install(&self, pair: &str, identity: &Identity) {
        self.copy(&format!("{pair}-cert"), &identity.certificate);
        self.copy(&format!("{pair}-key"), &identity.key);
    }

    fn start(&self) -> Result<Credentials, CredentialsError> {
        let file = |name: &str| Some(self.directory.path().join(name));
        let settings = Settings {
            cluster: Some("a=[::1]:1@[::1]:2,b=h:3@h:4,c=h:5@h:6".to_owned()),
            slot: Some("a".to_owned()),
            admin: "127.0.0.1:0".parse().ok(),
            client_secret_file: file("client"),
            admin_secret_file: file("admin"),
            peer_secret_file: file("peer"),
            tenants_file: file("tenants"),
            tls_cert: file("tls-cert"),
            tls_key: file("tls-key"),
            tls_client_ca: file("client-ca"),
            admin_tls_cert: file("admin-tls-cert"),
            admin_tls_key: file("admin-tls-key"),
            peer_tls_cert: file("peer-tls-cert"),
            peer_tls_key: file("peer-tls-key"),
            peer_tls_ca: file("peer-ca"),
            auto_reload: Some(true),
            in_memory: Some(true),
            ..Settings::default()
        };
        Credentials::load_blocking(&settings.validate(Secrets::default()).unwrap())
    }

    /// The credential of a client with this secret, and a certificate for `shop.test` from the shop's CA.
    fn client(&self, credentials: &Credentials, secret: &str) -> Option<Arc<Credential>> {
        authenticate(credentials, secret, &self.shop)
    }
}

fn certificate(issuer: &Authority) -> ClientCertificate {
    let file = fs::read(issuer.issue("client", &["shop.test"]).certificate).unwrap();
    ClientCertificate::new(ticketing_inputs::certificates(&file).unwrap())
}

fn authenticate(credentials: &Credentials, secret: &str, issuer: &Authority) -> Option<Arc<Credential>> {
    let (current, proof) = (credentials.current(), digest(secret.as_bytes(), "nonce"));
    let secret = current.identify(&Response::parse(proof.as_bytes()).unwrap(), "nonce")?;
    current.policy?.client(&secret, &certificate(issuer)).ok().cloned()
}

/// Reloads as on SIGHUP, and returns the causes of the failures.
async fn reload(credentials: &Credentials) -> String {
    credentials.activate(credentials.read(Trigger::Signal).await.unwrap().unwrap());
    causes(credentials)
}

fn causes(credentials: &Credentials) -> String {
    credentials.active().failures.iter().map(|failure| failure.cause.as_str()).collect::<Vec<_>>().join("\n")
}

#[tokio::test]
async fn the_admin_secret_must_differ_from_the_peer_secret() {
    let node = Node::new();
    let credentials = node.start().unwrap();
    node.write("admin", secret("peer"));
    assert!(reload(&credentials).await.contains("this is also the peer secret"));
    assert!(matches!(node.start(), Err(CredentialsError::AdminIsPeerSecret)));
}

#[tokio::test]
async fn a_guessable_secret_in_any_file_is_never_in_effect() {
    let node = Node::new();
    let credentials = node.start().unwrap();
    let path = node.directory.path().join("tenants").display().to_string();
    for name in ["client", "admin", "peer", "mail", "shop-admin"] {
        for (line, cause) in [
            ("${THE_SECRET_VALUE}", "placeholder"),
            (&path, "is a path"),
            ("/missing/secrets/lock", "is a path"),
            ("Production secret", "title"),
            ("[ticketing-production]", "title"),
            ("#8f3a9c01d2e4b567", "either a secret or a comment"),
        ] {
            node.write(name, format!("{line}\n{}\n", secret(name)));
            let failures = reload(&credentials).await;
            assert!(failures.contains(cause) && failures.lines().count() == 1, "{name}: {failures}");
            assert!(node.client(&credentials, line).is_none(), "{name}: {line}");
            assert!(!credentials.peer().unwrap().secret.is(line.as_bytes()));
            assert!(node.client(&credentials, &secret("mail")).is_some());
            // Like any other unusable file of a tenant, it disables only that credential.
            let (is_of_tenant, started) = (["mail", "shop-admin"].contains(&name), node.start());
            assert_eq!(started.is_ok(), is_of_tenant, "{name}: {line}");
            assert!(started.map_or_else(|error| error.to_string(), |it| causes(&it)).contains(cause));
        }
        node.write(name, secret(name));
    }
}

#[tokio::test]
async fn an_unusable_file_keeps_its_previous_version_and_delays_no_revocation() {
    let node = Node::new();
    let credentials = node.start().unwrap();
    let files = fs::read_dir(node.directory.path()).unwrap().map(|entry| entry.unwrap().path());
    let mut valid = secret("mail");
    for (number, file) in
        files.filter(|file| !file.ends_with("mail")).collect::<Vec<_>>().into_iter().enumerate()
    {
        let (good, before) = (fs::read(&file).unwrap(), credentials.active());
        let leaked = std::mem::replace(&mut valid, secret(&format!("{number:02}")));
        fs::write(&file, "").unwrap();
        node.write("mail", &valid);

        let causes = reload(&credentials).await;
        assert!(causes.contains(file.to_str().unwrap()) && causes.lines().count() == 1, "{file:?}: {causes}");
        assert!(node.client(&credentials, &leaked).is_none() && node.client(&credentials, &valid).is_some());
        let after = credentials.active();
        let changed = after.compared.iter().filter(|&(label, values)| before.compared[label] != *values);
        assert_eq!(changed.map(|(label, _)| label).collect::<Vec<_>>(), ["secret of credential mail"]);
        assert_eq!(after.expiries, before.expiries);
        assert!(node.client(&credentials, &secret("shop")).is_some(), "{file:?}");
        fs::write(&file, good).unwrap();
    }
    assert_eq!(reload(&credentials).await, "");
}

#[tokio::test]
async fn an_unusable_file_at_startup_disables_only_its_credential() {
    let (mail, client) = (secret("mail"), secret("client"));
    for (file, contents, shop_works, mail_works) in [
        ("shop", "", false, true),
        ("shop", &client, false, true),
        ("shop-ca", "", false, true),
        ("shop-admin", "", true, true),
        // Nothing shows whose secret it is.
        ("shop", &mail, false, false),
    ] {
        let node = Node::new();
        let good = fs::read(node.directory.path().join(file)).unwrap();
        node.write(file, contents);
        let credentials = node.start().unwrap();
        let works = |secret: &str| node.client(&credentials, secret).is_some();
        assert!(causes(&credentials).contains(file));
        assert_eq!([works(&secret("shop")), works(&mail)], [shop_works, mail_works], "{file}");
        assert!(!works(""), "the certificate alone must not suffice");
        assert_eq!(&*node.client(&credentials, &client).unwrap().name, "default");
        assert!(credentials.current().policy.unwrap().admin(b"").is_none());

        node.write(file, good);
        assert_eq!(reload(&credentials).await, "");
        assert!(works(&secret("shop")) && works(&mail));
    }
}

#[tokio::test]
async fn a_secret_that_should_have_been_replaced_gains_nothing() {
    let moved = POLICY.replace("tenant = 'shop'", "tenant = 'mail'").replace("'shop/a/'", "'mail/'");
    for (policy, expected) in [
        (POLICY.replace("'shop/a/'", "'shop/'"), Some([true, true, false])),
        (POLICY.replace("'shop/a/'", "'shop/a/1', 'shop/b/'"), Some([true, false, false])),
        (POLICY.replace("certificate_", "#"), None),
        (POLICY.replace("certificate_issuer", "#"), None),
        (moved, None),
    ] {
        let node = Node::new();
        let credentials = node.start().unwrap();
        node.write("tenants", policy.replace("secret_file = 'shop'", "secret_file = './missing'"));
        assert!(reload(&credentials).await.contains("missing"));
        let rights = node.client(&credentials, &secret("shop")).map(|credential| {
            ["shop/a/1", "shop/a/2", "shop/b/1"].map(|key| credential.may(Right::Acquire, key.as_bytes()))
        });
        assert_eq!(rights, expected, "{policy}");
    }
}

#[tokio::test]
async fn a_server_secret_cannot_take_that_of_a_credential() {
    for file in ["client", "admin", "peer"] {
        let node = Node::new();
        let credentials = node.start().unwrap();
        node.write(file, format!("{}\n{}", secret(file), secret("mail")));
        let causes = reload(&credentials).await;
        assert_eq!(
            causes,
            format!(
                "--{file}-secret-file: this is also the secret of credential mail: use a separate secret"
            )
        );
        assert_eq!(&*node.client(&credentials, &secret("mail")).unwrap().name, "mail");
    }
}

#[tokio::test]
async fn an_expired_certificate_is_rejected_at_a_reload_but_not_at_startup() {
    for pair in PAIRS {
        let node = Node::new();
        let credentials = node.start().unwrap();
        let before = credentials.expiries();
        node.install(pair, &node.peers.issue_expired("node", &["localhost"]));
        let causes = reload(&credentials).await;
        assert!(
            causes.starts_with(&format!("--{pair}-cert: ")) && causes.contains("has expired"),
            "{causes}"
        );
        assert_eq!(credentials.expiries(), before);
        assert_eq!(reload(&node.start().unwrap()).await, "");
    }
}

#[tokio::test]
async fn an_unusable_peer_file_does_not_delay_the_others() {
    let (node, next) = (Node::new(), Authority::new());
    let credentials = node.start().unwrap();
    let in_use = || credentials.peer().unwrap().tls.as_ref().unwrap().certificates();
    let first = in_use();
    node.write("peer-ca", "");
    node.install("peer-tls", &node.peers.issue("node", &["localhost"]));
    assert!(reload(&credentials).await.contains("peer-ca") && in_use().own != first.own);

    node.write("peer-tls-key", "");
    node.write("peer-ca", [&node.peers, &next].map(|ca| fs::read(ca.root_file()).unwrap()).concat());
    assert!(reload(&credentials).await.contains("peer-tls-key") && in_use().ca.len() == 2);
}

#[tokio::test]
async fn neither_ca_file_can_take_the_other_ones_ca() {
    for file in ["client-ca", "peer-ca"] {
        let node = Node::new();
        let credentials = node.start().unwrap();
        let before = credentials.active();
        node.write(file, [&node.peers, &node.shop].map(|ca| fs::read(ca.root_file()).unwrap()).concat());
        assert!(reload(&credentials).await.contains("use a separate CA"));
        assert!(credentials.active().compared == before.compared && node.start().is_err());
    }
}

#[tokio::test]
async fn an_intermediate_of_the_peer_ca_is_rejected_only_by_the_reload_that_adds_it() {
    let mut params = rcgen::CertificateParams::default();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let key = || rcgen::KeyPair::generate().unwrap();
    let root = rcgen::CertifiedIssuer::self_signed(params.clone(), key()).unwrap();
    let [first, second] = [(); 2].map(|()| params.signed_by(&key(), &root).unwrap().pem());
    let node = Node::new();
    node.write("peer-ca", root.pem());
    let separate = node.start().unwrap();
    node.write("client-ca", &first);
    assert!(reload(&separate).await.contains("use a separate CA") && separate.active().ca_warning.is_none());

    let credentials = node.start().unwrap();
    node.install("peer-tls", &node.peers.issue("node", &["localhost"]));
    assert_eq!(reload(&credentials).await, "");
    assert!(credentials.active().ca_warning.is_some());
    node.write("client-ca", first + &second);
    assert!(reload(&credentials).await.contains("use a separate CA"));
}

#[tokio::test]
async fn a_client_ca_is_not_added_without_the_tenants_file_that_may_restrict_it() {
    let (node, other) = (Node::new(), Authority::new());
    node.write("tenants", POLICY.replace("certificate_issuer", "#"));
    let credentials = node.start().unwrap();
    let trusted = || credentials.active().compared["client CA"].len();
    node.write("tenants", POLICY.replace("issuer_file", "issuer_fil"));
    node.write("client-ca", [&node.shop, &other].map(|ca| fs::read(ca.root_file()).unwrap()).concat());
    assert!(reload(&credentials).await.contains("client-ca") && trusted() == 1);
    node.write("tenants", POLICY);
    assert!(reload(&credentials).await.is_empty() && trusted() == 2);
}

#[tokio::test]
async fn only_the_issuer_of_a_credential_can_issue_its_identity() {
    let (node, other) = (Node::new(), Authority::new());
    let credentials = node.start().unwrap();
    assert!(authenticate(&credentials, &secret("shop"), &other).is_none());
    let session = node.client(&credentials, &secret("shop")).unwrap();
    let proof = digest(secret("shop").as_bytes(), "");
    let proved = credentials.current().identify(&Response::parse(proof.as_bytes()).unwrap(), "").unwrap();
    for (issuers, survives) in [(&[&node.shop][..], true), (&[&other, &node.shop], true), (&[&other], false)]
    {
        node.write(
            "shop-ca",
            issuers.iter().flat_map(|ca| fs::read(ca.root_file()).unwrap()).collect::<Vec<_>>(),
        );
        assert_eq!(reload(&credentials).await, "");
        let policy = credentials.current().policy.unwrap();
        assert_eq!(policy.successor(&session, &proved, &certificate(&node.shop)).is_some(), survives);
    }
}

/// An error in one file must not make the store forget those that would have been read after it.
#[tokio::test]
#[cfg(unix)]
async fn no_replacement_picks_up_an_edit_of_another_file() {
    let node = Node::new();
    let credentials = node.start().unwrap();
    let files: Vec<_> =
        fs::read_dir(node.directory.path()).unwrap().map(|entry| entry.unwrap().path()).collect();
    let replace = async |name: &str, contents: &[u8]| {
        node.write("temporary", contents);
        fs::rename(node.directory.path().join("temporary"), node.directory.path().join(name)).unwrap();
        for _ in 0..3 {
            credentials
                .read(Trigger::Poll)
                .await
                .unwrap()
                .into_iter()
                .for_each(|new| credentials.activate(new));
        }
    };
    let replaced = ["tenants", "tls-cert", "peer-tls-cert", "client-ca"];
    let good = replaced.map(|name| fs::read(node.directory.path().join(name)).unwrap());
    files.iter().for_each(|file| fs::write(file, "half").unwrap());
    for (name, good) in replaced.into_iter().zip(good) {
        replace(name, b"").await;
        assert!(causes(&credentials).contains(name));
        replace(name, &good).await;
        assert_eq!(causes(&credentials), "");
    }
    assert_eq!(credentials.ignored().len(), files.len() - replaced.len());
}
