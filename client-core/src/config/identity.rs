//! The client certificate and its private key.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::sign::CertifiedKey;
use ticketing_inputs::{BadPem, certificates, private_key, read_credential};

use crate::system::environment::crypto_provider;

/// Why a client certificate is unusable.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BadIdentity {
    #[error("a client certificate requires both a certificate file and a key file")]
    Incomplete,
    #[error(
        "no TLS provider: call `install_default` on a rustls provider first, or enable the feature `ring`"
    )]
    NoProvider,
    #[error("cannot read client {0} file {1}")]
    File(&'static str, String, #[source] io::Error),
    #[error("the private key in {key} does not match the first certificate in {cert}")]
    Mismatch { cert: PathBuf, key: PathBuf },
    #[error("unsupported private key type in {0}: use P-256, P-384, Ed25519, or RSA with 2048 to 4096 bits")]
    KeyType(PathBuf),
    #[error("invalid client certificate in {0}: expected X.509 version 3")]
    Certificate(PathBuf, #[source] rustls::Error),
}

/// A certificate chain with the matching key.
#[derive(Clone)]
pub(crate) struct Identity(pub(super) Arc<CertifiedKey>);

impl PartialEq for Identity {
    fn eq(&self, other: &Self) -> bool {
        self.0.cert == other.0.cert
    }
}

impl Identity {
    /// Reads two PEM files. The key is checked against the certificate, because a rotation replaces one first.
    pub(crate) fn read(cert: &Path, key: &Path) -> Result<Self, BadIdentity> {
        let chain = parse(cert, certificates)
            .map_err(|error| BadIdentity::File("certificate", cert.display().to_string(), error))?;
        let private = parse(key, private_key)
            .map_err(|error| BadIdentity::File("key", ticketing_inputs::quote_path(key), error))?;
        let provider = crypto_provider().ok_or(BadIdentity::NoProvider)?;
        match CertifiedKey::from_der(chain, private, &provider) {
            Ok(pair) => Ok(Self(Arc::new(pair))),
            Err(rustls::Error::InconsistentKeys(_)) => {
                Err(BadIdentity::Mismatch { cert: cert.into(), key: key.into() })
            }
            // In this context, rustls returns `General` only for keys.
            Err(rustls::Error::General(_)) => Err(BadIdentity::KeyType(key.into())),
            Err(error) => Err(BadIdentity::Certificate(cert.into(), error)),
        }
    }
}

fn parse<T>(path: &Path, parser: fn(&[u8]) -> Result<T, BadPem>) -> io::Result<T> {
    read_credential(path).and_then(|pem| parser(&pem).map_err(io::Error::other))
}
