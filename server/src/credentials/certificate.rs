//! The certificates of the listeners, and the checks that a replaced certificate file must pass.

use std::sync::Arc;

use rustls::ServerConfig;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use ticketing_peer::{CertifiedPair, PairError, ReadFile};
use x509_parser::prelude::{ASN1Time, FromDer as _, X509Certificate};

use crate::config::TlsFiles;

/// A certificate that was issued a moment ago can appear to be from the future.
pub(super) const MAX_CLOCK_SKEW_SECS: i64 = 300;

type Verifier = Arc<dyn rustls::server::danger::ClientCertVerifier>;

/// Reads a certificate and its key, and checks that they match.
pub(super) fn read_pair(files: &TlsFiles, read: ReadFile<'_>) -> Result<CertifiedPair, PairError> {
    let pair = CertifiedPair::read(&files.cert, &files.key, read)?;
    listener_config(&pair, None)?;
    Ok(pair)
}

/// Builds a listener's TLS configuration. With `clients`, it requests client certificates.
pub(super) fn listener_config(
    pair: &CertifiedPair,
    clients: Option<Verifier>,
) -> Result<Arc<ServerConfig>, PairError> {
    let (chain, private) = pair.parts();
    let verifies_clients = clients.is_some();
    let verifier = clients.unwrap_or_else(WebPkiClientVerifier::no_client_auth);
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .and_then(|builder| builder.with_client_cert_verifier(verifier).with_single_cert(chain, private))
        .map_err(|source| pair.unfit(source))?;
    if verifies_clients {
        // A resumed session skips verification, so an expired certificate would stay usable.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
    }
    Ok(Arc::new(config))
}

/// Rejects a chain that is not valid for a server at `now`, in Unix seconds. Only the certificate and its issuer count, because
/// verifiers ignore an expired cross-signature further up.
pub(super) fn check_chain(chain: &[CertificateDer<'_>], now: i64) -> Result<(), String> {
    for (certificate, what) in parse(chain).zip(["the certificate", "its intermediate certificate"]) {
        let validity = certificate.validity();
        if validity.not_after.timestamp() < now {
            return Err(format!("{what} has expired (on {}){}", validity.not_after, clock_hint(now)));
        }
        if validity.not_before.timestamp() > now.saturating_add(MAX_CLOCK_SKEW_SECS) {
            return Err(format!(
                "{what} is not valid yet (until {}){}",
                validity.not_before,
                clock_hint(now)
            ));
        }
        if certificate.extended_key_usage().ok().flatten().is_some_and(|usage| !usage.value.server_auth) {
            return Err(format!("{what} is not for a server: its extended key usage lacks serverAuth"));
        }
    }
    Ok(())
}

/// Rejects a CA file that has no usable certificate at `now`. A bundle commonly contains some that are not.
pub(crate) fn check_cas(cas: &[CertificateDer<'_>], now: i64) -> Result<(), String> {
    let algorithms = provider().signature_verification_algorithms.all;
    let is_supported = |ca: &X509Certificate<'_>| {
        let mut ids = algorithms.iter().map(|algorithm| algorithm.public_key_alg_id());
        ids.any(|id| ca.public_key().raw.windows(id.len()).any(|part| *part == *id))
    };
    let current: Vec<_> = parse(cas).filter(|ca| ca.validity().not_after.timestamp() >= now).collect();
    if current.is_empty() && parse(cas).next().is_some() {
        Err(format!("every CA certificate has expired{}", clock_hint(now)))
    } else if !current.is_empty() && !current.iter().any(is_supported) {
        Err("the CA has an unsupported key type: use P-256, P-384, Ed25519 or RSA (P-521 is not supported)"
            .to_owned())
    } else {
        Ok(())
    }
}

fn clock_hint(now: i64) -> String {
    format!(", or this machine's clock is wrong (it reads {})", date(now))
}

/// Formats Unix seconds like the dates of a certificate.
pub(super) fn date(secs: i64) -> String {
    ASN1Time::from_timestamp(secs).map_or_else(|_| secs.to_string(), |time| time.to_string())
}

/// Skips a certificate that only the TLS library can parse.
pub(super) fn parse<'a>(certificates: &'a [CertificateDer<'_>]) -> impl Iterator<Item = X509Certificate<'a>> {
    certificates.iter().filter_map(|certificate| Some(X509Certificate::from_der(certificate).ok()?.1))
}

pub(super) fn provider() -> Arc<CryptoProvider> {
    #[allow(deprecated)] // Since rustls 0.23.48. client-core/Cargo.toml explains the choice of `ring`.
    Arc::new(rustls::crypto::ring::default_provider())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use rcgen::ExtendedKeyUsagePurpose::{self, ClientAuth, ServerAuth};
    use ticketing_peer::read_file;

    use super::*;

    fn certificate(from: i32, until: i32) -> CertificateDer<'static> {
        let mut params = rcgen::CertificateParams::default();
        (params.not_before, params.not_after) =
            (rcgen::date_time_ymd(from, 1, 1), rcgen::date_time_ymd(until, 1, 1));
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        params.self_signed(&key).unwrap().der().clone()
    }

    #[test]
    fn a_file_is_rejected_only_if_it_cannot_work() {
        let now = 1_893_456_000; // date -d 2030-01-01Z +%s
        let (valid, expired) = (|| certificate(2020, 2040), || certificate(2020, 2029));
        assert_eq!(check_chain(&[valid(), valid(), expired()], now), Ok(()));
        assert_eq!(check_chain(&[certificate(2030, 2040)], now - MAX_CLOCK_SKEW_SECS), Ok(()));
        assert_eq!(check_cas(&[expired(), valid()], now), Ok(()));

        let with_usage = |usages: &[ExtendedKeyUsagePurpose]| {
            let mut params = rcgen::CertificateParams::default();
            params.extended_key_usages = usages.to_vec();
            params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().der().clone()
        };
        assert_eq!(check_chain(&[with_usage(&[ClientAuth, ServerAuth])], now), Ok(()));

        // The last byte of the OID of P-256, changed to that of another curve.
        let mut other_curve = valid().to_vec();
        let at = other_curve.windows(5).position(|part| part == [0xce, 0x3d, 3, 1, 7]).unwrap();
        other_curve[at + 4] = 1;
        for (result, cause) in [
            (check_chain(&[expired(), valid()], now), "the certificate has expired"),
            (check_chain(&[valid(), expired()], now), "intermediate certificate has expired"),
            (check_chain(&[certificate(2031, 2040)], now), "not valid yet"),
            (check_chain(&[with_usage(&[ClientAuth])], now), "lacks serverAuth"),
            (check_chain(&[valid(), with_usage(&[ClientAuth])], now), "lacks serverAuth"),
            (check_cas(&[expired()], now), "has expired"),
            (check_cas(&[expired(), other_curve.into()], now), "unsupported key type"),
        ] {
            assert!(result.as_ref().is_err_and(|error| error.contains(cause)), "{cause}: {result:?}");
        }
    }

    #[test]
    fn each_error_names_its_file() {
        let directory = tempfile::tempdir().unwrap();
        let (cert, key) = (directory.path().join("chain.pem"), directory.path().join("key.pem"));
        let files = TlsFiles { cert: cert.clone(), key: key.clone() };
        let assert_rejected = |path: &Path, what: &str| {
            let error = read_pair(&files, &mut read_file).unwrap_err().to_string();
            assert!(error.contains(path.to_str().unwrap()) && error.contains(what), "{error}");
        };
        assert_rejected(&cert, "No such file");
        fs::write(&cert, "not PEM at all").unwrap();
        assert_rejected(&cert, "no certificate");

        let ours = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        fs::write(&cert, ours.cert.pem()).unwrap();
        assert_rejected(&key, "No such file");
        fs::write(&key, ours.cert.pem()).unwrap();
        assert_rejected(&key, "private key");
        let other = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        fs::write(&key, other.signing_key.serialize_pem()).unwrap();
        assert_rejected(&key, "the private key does not match");
        fs::write(&key, ours.signing_key.serialize_pem()).unwrap();
        assert!(read_pair(&files, &mut read_file).is_ok());
    }
}
