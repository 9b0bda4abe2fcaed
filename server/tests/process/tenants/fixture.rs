//! A server with tenants. It runs in the test's process, so that injected faults apply to it.

use std::fs;
use std::net::SocketAddr;

use serde_json::Value;
use tempfile::TempDir;
use ticketing_server::config::Secrets;
use ticketing_server::{Server, Settings};
use ticketing_test_support::{ADMIN_SECRET, Raw, Reply, TIMEOUT, operator_request, wait_until};

pub(crate) const FILE: &str = "tenants.toml";

pub(crate) const POLICY: &str = "[tenant.shop]
prefixes = ['shop/']
[tenant.mail]
prefixes = ['mail/']
[credential.mail]
tenant = 'mail'
secret_file = 'mail'
acquire = ['mail/']
[credential.watcher]
tenant = 'mail'
secret_file = 'watcher'
observe = ['shop/']
[credential.shop]
tenant = 'shop'
secret_file = 'shop'
acquire = ['shop/']
";

pub(crate) const EXTENSIONS: &str = ";ext=1;ext=2;ext=3;ext=4;ext=5;ext=6;ext=8;ext=9;ext=10";

pub(crate) fn secret(name: &str) -> Vec<u8> {
    format!("the-test-s3cret-of-{name}").into()
}

/// A directory with the policy and the secrets.
pub(crate) fn directory(policy: &str) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    for name in ["shop", "mail", "watcher", "default", "spare"] {
        fs::write(directory.path().join(name), secret(name)).unwrap();
    }
    fs::write(directory.path().join("admin"), ADMIN_SECRET).unwrap();
    fs::write(directory.path().join(FILE), policy).unwrap();
    directory
}

pub(crate) fn connect(address: SocketAddr, name: &str, extensions: &str) -> Result<Raw, String> {
    let mut client = Raw::connect(address);
    client.greet_with(&secret(name), extensions).map(|_| client)
}

/// Acquires a free key as owner 1, and returns the token.
#[track_caller]
pub(crate) fn take(client: &mut Raw, key: &str) -> u64 {
    client.acquire(key, 1, 0, 200);
    client.expect_granted_until(key, 1).0
}

#[track_caller]
pub(crate) fn expect_denied(client: &mut Raw, key: &str) {
    client.acquire(key, 1, 0, 200);
    client.expect(&Reply::Rejected { op: 'A', code: 3, id: 1, key: key.into() });
}

pub(crate) struct Fixture {
    pub(crate) server: Server,
    pub(crate) directory: TempDir,
}

impl Fixture {
    pub(crate) fn start() -> Self {
        Self::with(POLICY, |_| ())
    }

    pub(crate) fn with(policy: &str, change: impl FnOnce(&mut Settings)) -> Self {
        let (directory, mut settings) = (directory(policy), Settings::default());
        settings.listen = Some(SocketAddr::from(([127, 0, 0, 1], 0)));
        settings.admin = settings.listen;
        settings.tenants_file = Some(directory.path().join(FILE));
        settings.client_secret_file = Some(directory.path().join("default"));
        settings.admin_secret_file = Some(directory.path().join("admin"));
        change(&mut settings);
        settings.in_memory = Some(settings.data_dir.is_none());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let server = runtime.block_on(Server::spawn(settings.validate(Secrets::default()).unwrap())).unwrap();
        Self { server, directory }
    }

    pub(crate) fn client(&self, name: &str) -> Raw {
        connect(self.server.client_addr(), name, EXTENSIONS).unwrap()
    }

    /// Returns the body of a request that must succeed.
    pub(crate) fn admin(&self, method_and_path: &str) -> String {
        let (status, body) = operator_request(self.server.admin_addr().unwrap(), method_and_path);
        assert_eq!(status, 200, "{body}");
        body
    }

    /// Waits until `policy`, which must have another digest, is in force.
    pub(crate) fn reload(&self, policy: &str) {
        let digest =
            || serde_json::from_str::<Value>(&self.admin("GET /status")).unwrap()["policy"]["digest"].take();
        let before = digest();
        fs::write(self.directory.path().join(FILE), policy).unwrap();
        self.server.reload();
        wait_until("the policy is reloaded", TIMEOUT, || digest() != before);
    }
}

/// A server process with the tenants file of `directory`.
pub(crate) fn server(directory: &TempDir) -> ticketing_test_support::ServerBuilder {
    ticketing_test_support::Server::builder().arg("--tenants-file").arg(directory.path().join(FILE))
}
