//! A certificate chain and its private key.

use std::path::{Path, PathBuf};

use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::files::{FileError, ReadFile, read_certificates, read_private_key};

/// A certificate chain and its private key, loaded from two PEM files.
#[derive(Debug)]
pub struct CertifiedPair {
    cert: PathBuf,
    key: PathBuf,
    chain: Vec<CertificateDer<'static>>,
    private: PrivateKeyDer<'static>,
}

/// The reason why the certificate or key is unusable.
#[derive(Debug, thiserror::Error)]
pub enum PairError {
    /// One of the files cannot be read or parsed.
    #[error(transparent)]
    File(#[from] FileError),
    /// The key does not match the certificate, or its type is unsupported.
    #[error("{} and {}: {}", cert.display(), key.display(), describe(source))]
    Unfit {
        /// The certificate file.
        cert: PathBuf,
        /// The key file.
        key: PathBuf,
        /// The rustls error.
        source: rustls::Error,
    },
}

#[allow(clippy::wildcard_enum_match_arm)] // All other variants, including future ones, keep the rustls message.
fn describe(error: &rustls::Error) -> String {
    match error {
        rustls::Error::InconsistentKeys(_) => {
            "the private key does not match the first certificate in the chain".to_owned()
        }
        // In this context, rustls returns `General` only for keys.
        rustls::Error::General(_) => "unsupported private key type: use P-256, P-384, \
             Ed25519, or RSA with 2048 to 8192 bits (P-521 is not supported)"
            .to_owned(),
        _ => ticketing_inputs::describe_tls_error(error),
    }
}

impl CertifiedPair {
    /// Reads both files, also if the first is unusable.
    ///
    /// # Errors
    /// [`FileError`] with the path and the cause.
    pub fn read(cert: &Path, key: &Path, read: ReadFile<'_>) -> Result<Self, FileError> {
        let (chain, private) =
            (read_certificates(cert, "certificate chain (PEM)", read), read_private_key(key, read));
        Ok(Self { cert: cert.to_owned(), key: key.to_owned(), chain: chain?, private: private? })
    }

    /// The certificate, followed by any intermediates.
    #[must_use]
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        &self.chain
    }

    /// Copies of the chain and the key, for a TLS configuration.
    #[must_use]
    pub fn parts(&self) -> (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>) {
        (self.chain.clone(), self.private.clone_key())
    }

    /// Adds both paths to a rustls error about this pair.
    #[must_use]
    pub fn unfit(&self, source: rustls::Error) -> PairError {
        PairError::Unfit { cert: self.cert.clone(), key: self.key.clone(), source }
    }
}
