//! Certificates, generated for each run.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result};
use tempfile::{NamedTempFile, TempPath};
use ticketing_test_support::{Authority, Identity};
use tokio_rustls::TlsAcceptor;

use crate::scenario::{Ca, ClientCertificate, NodeTls};

/// The two certificate authorities. Clients initially trust only `known`.
pub(crate) struct Authorities {
    known: Authority,
    other: Authority,
    file: TempPath,
    pub(crate) cert_file: TempPath,
    pub(crate) key_file: TempPath,
}

impl Authorities {
    pub(crate) fn new() -> Result<Self> {
        let file =
            || NamedTempFile::new().map(NamedTempFile::into_temp_path).context("cannot create a PEM file");
        let this = Self {
            known: Authority::named("Known authority"),
            other: Authority::named("Other authority"),
            file: file()?,
            cert_file: file()?,
            key_file: file()?,
        };
        this.write_file(Ca::Known)?;
        Ok(this)
    }

    const fn issuer(&self, ca: Ca) -> &Authority {
        match ca {
            Ca::Known => &self.known,
            Ca::Other => &self.other,
        }
    }

    pub(crate) fn known_pem(&self) -> Result<String> {
        self.pem(Ca::Known)
    }

    fn pem(&self, ca: Ca) -> Result<String> {
        Ok(fs::read_to_string(self.issuer(ca).root_file())?)
    }

    /// The client's CA file.
    pub(crate) fn file(&self) -> &Path {
        &self.file
    }

    pub(crate) fn write_file(&self, ca: Ca) -> Result<()> {
        fs::write(&self.file, self.pem(ca)?).context("cannot write the CA file")
    }

    /// Writes the client's certificate and key files.
    pub(crate) fn write_certificate(&self, kind: ClientCertificate) -> Result<()> {
        let ca = if kind == ClientCertificate::Other { Ca::Other } else { Ca::Known };
        let client = self.issue(ca, "client", &["client"], kind == ClientCertificate::Expired);
        let mut pem = fs::read(client.certificate)?;
        if kind == ClientCertificate::Truncated {
            pem.truncate(pem.len() / 2);
        }
        let key =
            if kind == ClientCertificate::WrongKey { self.known.issue("wrong", &[]).key } else { client.key };
        fs::write(&self.cert_file, pem).context("cannot write the certificate file")?;
        fs::write(&self.key_file, fs::read(key)?).context("cannot write the key file")
    }

    fn issue(&self, ca: Ca, name: &str, hosts: &[&str], is_expired: bool) -> Identity {
        let issue = if is_expired { Authority::issue_expired } else { Authority::issue };
        issue(self.issuer(ca), name, hosts)
    }

    pub(crate) fn acceptor(&self, tls: &NodeTls) -> TlsAcceptor {
        let hosts: Vec<_> = tls.names.iter().map(String::as_str).collect();
        let node = self.issue(tls.issuer, "node", &hosts, tls.expired);
        node.server_config(tls.client_ca.map(|ca| self.issuer(ca))).into()
    }
}
