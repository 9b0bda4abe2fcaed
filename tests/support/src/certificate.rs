//! Test certificates.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, SanType, date_time_ymd};
use rustls::client::WantsClientCert;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, ConfigBuilder, RootCertStore, ServerConfig};
use tempfile::TempDir;

/// A certificate authority whose files are deleted when it is dropped.
#[derive(Debug)]
pub struct Authority {
    dir: TempDir,
    issuer: Issuer<'static, KeyPair>,
    root: CertificateDer<'static>,
}

/// The certificate and key files of a server or client.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The certificate chain, in PEM format.
    pub certificate: PathBuf,
    /// The private key, in PEM format.
    pub key: PathBuf,
}

impl Identity {
    /// A server configuration with this certificate. With `client_ca`, it requires client certificates.
    #[must_use]
    pub fn server_config(&self, client_ca: Option<&Authority>) -> Arc<ServerConfig> {
        let clients = client_ca.map_or_else(WebPkiClientVerifier::no_client_auth, |ca| {
            WebPkiClientVerifier::builder_with_provider(ca.roots(), provider()).build().expect("a verifier")
        });
        let (chain, key) = self.read();
        let config = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
        let config = config.expect("protocol versions").with_client_cert_verifier(clients);
        Arc::new(config.with_single_cert(chain, key).expect("a matching key"))
    }

    fn read(&self) -> (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>) {
        let certificate = CertificateDer::from_pem_file(&self.certificate).expect("a certificate");
        (vec![certificate], PrivateKeyDer::from_pem_file(&self.key).expect("a key"))
    }
}

impl Default for Authority {
    fn default() -> Self {
        Self::new()
    }
}

impl Authority {
    /// Generates a root certificate.
    #[must_use]
    pub fn new() -> Self {
        Self::with(CertificateParams::default())
    }

    /// Like [`Self::new`], with a common name. A verifier then reports the certificates of another authority
    /// as having an unknown issuer, and not a bad signature.
    #[must_use]
    pub fn named(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        Self::with(params)
    }

    fn with(mut params: CertificateParams) -> Self {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        let root = params.self_signed(&key).expect("a root certificate");
        fs::write(dir.path().join("ca.pem"), root.pem()).expect("write the root certificate");
        Self { dir, root: root.der().clone(), issuer: Issuer::new(params, key) }
    }

    /// The path of the root certificate, in PEM format.
    #[must_use]
    pub fn root_file(&self) -> PathBuf {
        self.dir.path().join("ca.pem")
    }

    /// Issues a certificate for `hosts` (host names, IP addresses or URIs). The files are named after
    /// `name` and replace any earlier files of that name.
    #[must_use]
    pub fn issue(&self, name: &str, hosts: &[&str]) -> Identity {
        self.issue_with(name, hosts, |_| ())
    }

    /// Like [`Self::issue`], but the certificate expires after `time`.
    #[must_use]
    pub fn issue_for(&self, name: &str, hosts: &[&str], time: Duration) -> Identity {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock after 1970");
        self.issue_with(name, hosts, |params| params.not_after = date_time_ymd(1970, 1, 1) + since + time)
    }

    /// Like [`Self::issue`], but the certificate has expired.
    #[must_use]
    pub fn issue_expired(&self, name: &str, hosts: &[&str]) -> Identity {
        self.issue_with(name, hosts, |params| {
            (params.not_before, params.not_after) = (date_time_ymd(2001, 1, 1), date_time_ymd(2002, 1, 1));
        })
    }

    fn issue_with(
        &self,
        name: &str,
        hosts: &[&str],
        change: impl FnOnce(&mut CertificateParams),
    ) -> Identity {
        let file = |extension: &str| self.dir.path().join(format!("{name}.{extension}"));
        let key = KeyPair::generate().expect("a key");
        let params = CertificateParams::new(hosts.iter().map(|&host| host.to_owned()).collect::<Vec<_>>());
        let mut params = params.expect("host names");
        for (san, &host) in params.subject_alt_names.iter_mut().zip(hosts) {
            if host.contains("://") {
                *san = SanType::URI(host.try_into().expect("an ASCII URI"));
            }
        }
        change(&mut params);
        let leaf = params.signed_by(&key, &self.issuer).expect("a certificate");
        write(&file("pem"), &leaf.pem());
        write(&file("key"), &key.serialize_pem());
        Identity { certificate: file("pem"), key: file("key") }
    }

    /// Creates a self-signed certificate that is both a CA and a server certificate, as `openssl req
    /// -x509` does.
    #[must_use]
    pub fn issue_self_signed(&self, name: &str, hosts: &[&str]) -> Identity {
        let file = |extension: &str| self.dir.path().join(format!("{name}.{extension}"));
        let key = KeyPair::generate().expect("a key");
        let params = CertificateParams::new(hosts.iter().map(|&host| host.to_owned()).collect::<Vec<_>>());
        let mut params = params.expect("host names");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        write(&file("pem"), &params.self_signed(&key).expect("a certificate").pem());
        write(&file("key"), &key.serialize_pem());
        Identity { certificate: file("pem"), key: file("key") }
    }

    /// A client configuration that trusts only this authority.
    #[must_use]
    pub fn client_config(&self) -> Arc<ClientConfig> {
        Arc::new(self.trusting().with_no_client_auth())
    }

    /// Like [`Self::client_config`], with a client certificate.
    #[must_use]
    pub fn client_config_with(&self, identity: &Identity) -> Arc<ClientConfig> {
        let (chain, key) = identity.read();
        Arc::new(self.trusting().with_client_auth_cert(chain, key).expect("a matching key"))
    }

    fn trusting(&self) -> ConfigBuilder<ClientConfig, WantsClientCert> {
        let config = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
        config.expect("protocol versions").with_root_certificates(self.roots())
    }

    fn roots(&self) -> Arc<RootCertStore> {
        let mut roots = RootCertStore::empty();
        roots.add(self.root.clone()).expect("a root certificate");
        Arc::new(roots)
    }
}

fn provider() -> Arc<CryptoProvider> {
    #[allow(deprecated)] // Since rustls 0.23.48. client-core/Cargo.toml explains the choice of `ring`.
    Arc::new(rustls::crypto::ring::default_provider())
}

fn write(file: &Path, text: &str) {
    fs::write(file, text).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
}
