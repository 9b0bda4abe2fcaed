//! Sets of CAs, and the client certificates that they verify.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use ticketing_peer::{ReadFile, read_certificates};
use x509_parser::prelude::{FromDer as _, GeneralName, X509Certificate};

use crate::credentials::certificate::{parse, provider};

/// The CAs in one file.
#[derive(Debug)]
pub(crate) struct Issuers {
    pub(crate) certificates: Vec<CertificateDer<'static>>,
    /// Accepts a valid client certificate, or none.
    pub(super) verifier: Arc<dyn ClientCertVerifier>,
}

impl Issuers {
    /// # Errors
    /// The path and the cause.
    pub(crate) fn read(path: &Path, read: ReadFile<'_>) -> Result<Self, String> {
        let certificates =
            read_certificates(path, "CA certificate (PEM)", read).map_err(|error| error.to_string())?;
        let invalid =
            |error: &dyn std::error::Error| format!("{}: invalid CA certificate: {error}", path.display());
        let mut roots = RootCertStore::empty();
        for certificate in &certificates {
            roots.add(certificate.clone()).map_err(|error| invalid(&error))?;
        }
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider());
        Ok(Self {
            certificates,
            verifier: verifier.allow_unauthenticated().build().map_err(|error| invalid(&error))?,
        })
    }

    /// Whether one of the CAs has issued the certificate, directly or through its intermediates.
    pub(crate) fn have_issued(&self, client: &ClientCertificate) -> bool {
        client.chain.split_first().zip(client.verified_at).is_some_and(|((own, intermediates), time)| {
            self.verifier.verify_client_cert(own, intermediates, time).is_ok()
        })
    }

    /// Whether one of these CAs is among `roots`.
    pub(super) fn include_any(&self, roots: &[CertificateDer<'_>]) -> bool {
        parse(&self.certificates)
            .any(|own| parse(roots).any(|root| root.public_key().raw == own.public_key().raw))
    }

    /// The public keys of those CAs whose certificates a node that trusts `roots` would trust. The chain to a root may
    /// lead through `intermediates`.
    pub(super) fn keys_under(
        &self,
        roots: &[CertificateDer<'_>],
        intermediates: &[CertificateDer<'_>],
    ) -> BTreeSet<Vec<u8>> {
        let mut trusted: Vec<_> = parse(roots).collect();
        let mut others: Vec<_> = parse(&self.certificates).chain(parse(intermediates)).collect();
        while let Some(at) = others.iter().position(|other| trusted.iter().any(|ca| has_signed(ca, other))) {
            trusted.push(others.swap_remove(at));
        }
        // Keys are compared, because a reissued CA certificate verifies the same signatures.
        let keys = parse(&self.certificates).map(|own| own.public_key().raw.to_vec());
        keys.filter(|key| trusted.iter().any(|ca| ca.public_key().raw == key.as_slice())).collect()
    }
}

fn has_signed(ca: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
    let (key, signed) = (&ca.public_key().subject_public_key.data, certificate.tbs_certificate.as_ref());
    ca.subject().as_raw() == certificate.issuer().as_raw()
        && (provider().signature_verification_algorithms.all.iter()).any(|algorithm| {
            algorithm.verify_signature(key, signed, &certificate.signature_value.data).is_ok()
        })
}

/// The certificate that a client has presented and `--tls-client-ca` has verified. The default stands for none.
#[derive(Debug, Default)]
pub(crate) struct ClientCertificate {
    /// Its URI and DNS subject alternative names, verbatim.
    pub(crate) sans: Vec<String>,
    chain: Vec<CertificateDer<'static>>,
    /// A session outlives its certificate, so later checks use the time of the handshake.
    verified_at: Option<UnixTime>,
}

impl ClientCertificate {
    pub(crate) fn new(chain: Vec<CertificateDer<'static>>) -> Self {
        let own = chain.first();
        Self { sans: own.map(sans).unwrap_or_default(), verified_at: own.map(|_| UnixTime::now()), chain }
    }

    #[cfg(test)]
    pub(crate) fn named(sans: Vec<String>) -> Self {
        Self { sans, ..Self::default() }
    }
}

fn sans(certificate: &CertificateDer<'_>) -> Vec<String> {
    let Ok((_, certificate)) = X509Certificate::from_der(certificate) else { return Vec::new() };
    let Ok(Some(extension)) = certificate.subject_alternative_name() else { return Vec::new() };
    let text = |name: &GeneralName<'_>| {
        let (GeneralName::DNSName(text) | GeneralName::URI(text)) = *name else { return None };
        // A CA's name constraints apply by type, so a name of one type must not pass as the other.
        (text.contains(':') == matches!(name, GeneralName::URI(_))).then(|| text.to_owned())
    };
    extension.value.general_names.iter().filter_map(text).collect()
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, SanType};

    use super::*;

    type Ca = CertifiedIssuer<'static, KeyPair>;

    /// All have the same name, so only signatures distinguish them.
    fn ca(parent: Option<&Ca>) -> Ca {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        match parent {
            Some(parent) => CertifiedIssuer::signed_by(params, key, parent).unwrap(),
            None => CertifiedIssuer::self_signed(params, key).unwrap(),
        }
    }

    fn issuers(cas: &[&Ca]) -> Issuers {
        let pem: String = cas.iter().map(|ca| ca.pem()).collect();
        Issuers::read(Path::new("ca.pem"), &mut |_, _| Ok(pem.clone().into())).unwrap()
    }

    #[test]
    fn a_ca_under_the_peer_root_is_not_separate() {
        let (root, other) = (ca(None), ca(None));
        let (child, sibling) = (ca(Some(&root)), ca(Some(&root)));
        let grandchild = ca(Some(&child));
        for (number, (clients, peers, chain, expected)) in [
            (&[&other, &root][..], &root, None, true),
            (&[&other, &child], &root, None, true),
            (&[&grandchild], &root, Some(&child), true),
            (&[&other], &root, Some(&child), false),
            (&[&child], &sibling, None, false),
        ]
        .into_iter()
        .enumerate()
        {
            let chain = chain.map(|ca: &Ca| ca.der().clone());
            assert_eq!(
                !issuers(clients).keys_under(&[peers.der().clone()], chain.as_slice()).is_empty(),
                expected,
                "{number}"
            );
        }
    }

    #[test]
    fn one_intermediate_cannot_pass_as_another() {
        let root = ca(None);
        let (shop, mail) = (ca(Some(&root)), ca(Some(&root)));
        let client = |issuer: &Ca| {
            let own = CertificateParams::default().signed_by(&KeyPair::generate().unwrap(), issuer).unwrap();
            ClientCertificate::new([own.der(), shop.der(), mail.der()].map(Clone::clone).into())
        };
        assert!(
            issuers(&[&shop]).have_issued(&client(&shop)) && issuers(&[&root]).have_issued(&client(&mail))
        );
        for foreign in [client(&mail), client(&root), ClientCertificate::default()] {
            assert!(!issuers(&[&shop]).have_issued(&foreign));
        }
    }

    #[test]
    fn only_uri_and_dns_names_identify_a_client() {
        let mut params = CertificateParams::new(["web.shop".into(), "127.0.0.1".into()]).unwrap();
        params.distinguished_name.push(rcgen::DnType::CommonName, "common.name");
        params.subject_alt_names.extend([
            SanType::URI("spiffe://shop/web".try_into().unwrap()),
            SanType::Rfc822Name("web@shop".try_into().unwrap()),
            SanType::URI("not.a.uri".try_into().unwrap()),
            SanType::DnsName("spiffe://not/dns".try_into().unwrap()),
        ]);
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        assert_eq!(sans(certificate.der()), ["web.shop", "spiffe://shop/web"]);
    }
}
