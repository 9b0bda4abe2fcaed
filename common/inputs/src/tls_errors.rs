//! Explains the rejection of certificates that other TLS libraries accept.

use std::io;

use rustls::{CertificateError, Error};

/// The cause and the remedy, if a chain has failed verification because of a limitation or a strict rule of rustls.
#[must_use]
#[allow(clippy::wildcard_enum_match_arm)] // rustls describes all other variants, including future ones.
pub fn unsupported_certificate(error: &Error) -> Option<&'static str> {
    const CRITICAL_EXTENSION: &str =
        "a certificate in the chain has an unsupported critical extension: reissue it without";
    let Error::InvalidCertificate(problem) = error else { return None };
    Some(match problem {
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "the chain has an unsupported key type or signature algorithm: use P-256 or P-384 with SHA-256 or SHA-384, \
             Ed25519, or RSA with SHA-2 (P-521 and SHA-1 are not supported)"
        }
        CertificateError::UnhandledCriticalExtension => CRITICAL_EXTENSION,
        // rustls has no dedicated variants for these errors.
        CertificateError::Other(other) => match other.0.downcast_ref()? {
            webpki::Error::NameConstraintViolation => {
                "the certificate violates a name constraint of its CA, or the constraint is of an unsupported type: only \
                 DNS and IP address constraints are supported, not URI, email or directory name constraints"
            }
            webpki::Error::UnsupportedCriticalExtension => CRITICAL_EXTENSION,
            webpki::Error::UnsupportedCertVersion => {
                "X.509 version 1 certificates are not supported: reissue it with extensions (`openssl x509 -extfile`)"
            }
            webpki::Error::CaUsedAsEndEntity => {
                "a CA certificate cannot identify a client or server: issue one with basicConstraints CA:FALSE"
            }
            webpki::Error::MaximumPathDepthExceeded => {
                "chains with more than 6 intermediates are not supported"
            }
            _ => return None,
        },
        _ => return None,
    })
}

/// Describes an error, with the [explanation](unsupported_certificate) if there is one.
#[must_use]
pub fn describe_tls_error(error: &Error) -> String {
    unsupported_certificate(error).map_or_else(|| error.to_string(), str::to_owned)
}

/// Like [`describe_tls_error`], for the result of a handshake.
#[must_use]
pub fn describe_handshake_error(error: &io::Error) -> String {
    error
        .get_ref()
        .and_then(|cause| cause.downcast_ref())
        .map_or_else(|| error.to_string(), describe_tls_error)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rustls::OtherError;

    use super::*;

    #[test]
    fn an_unsupported_chain_is_not_reported_as_an_untrusted_one() {
        let other = |error: webpki::Error| CertificateError::Other(OtherError(Arc::new(error)));
        let algorithm = CertificateError::UnsupportedSignatureAlgorithmContext {
            signature_algorithm_id: Vec::new(),
            supported_algorithms: Vec::new(),
        };
        for (problem, cause) in [
            (algorithm, "P-521"),
            (other(webpki::Error::NameConstraintViolation), "URI"),
            (other(webpki::Error::UnsupportedCertVersion), "version 1"),
            (other(webpki::Error::UnsupportedCriticalExtension), "critical extension"),
            (CertificateError::UnknownIssuer, "UnknownIssuer"),
        ] {
            let text = describe_handshake_error(&io::Error::other(Error::from(problem)));
            assert!(text.contains(cause), "{text}");
        }
    }
}
