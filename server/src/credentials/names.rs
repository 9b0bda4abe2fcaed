//! Detects a reload that removes names from the certificate of the client port.
//!
//! The server does not know which names its clients verify, and the change may be deliberate. It therefore uses the
//! new certificate, and warns until a client has accepted it, and again while clients fail to connect to a removed name.
//!
//! The warning has gaps: a handshake does not name an IP address, so the clients of a removed one are not recognized. A
//! restart forgets the old names, and the names of peer and admin certificates are not compared.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use tokio::time::Instant;
use x509_parser::extensions::GeneralName;

use crate::credentials::certificate::parse;

/// The warning lists this many names.
const MAX_LISTED: usize = 5;

/// The warning lasts this long after a failed handshake for a removed name.
const REJECTION_WINDOW: Duration = Duration::from_secs(300);

/// The names of a certificate, compared with those that clients may rely on.
#[derive(Debug)]
pub(crate) struct CertificateNames {
    own: Vec<String>,
    /// The names that clients may rely on: those of the last certificate that was replaced without a pending warning.
    expected: Vec<String>,
    /// The expected names that this certificate does not cover.
    missing: Vec<String>,
    is_accepted: AtomicBool,
    rejected_at: Mutex<Option<Instant>>,
}

impl CertificateNames {
    pub(super) fn new(chain: &[CertificateDer<'_>], previous: Option<&Self>) -> Self {
        let own = names(chain).unwrap_or_default();
        // Every reload calls this, even if it only renews the certificate or changes another file. If the names are
        // the same, the previous state carries over, so that such a reload neither raises nor clears the warning.
        let same = previous.filter(|it| it.own == own);
        let is_accepted = same.is_some_and(|it| it.is_accepted.load(Ordering::Relaxed)).into();
        let rejected_at = same.and_then(|it| *it.rejected_at()).into();
        // A suspect certificate does not become the reference. Otherwise a second wrong one would clear the warning.
        let expected = previous
            .map_or(&own, |it| if same.is_some() || it.is_suspect() { &it.expected } else { &it.own })
            .clone();
        let missing =
            expected.iter().filter(|name| !own.contains(name) && !covers(chain, name)).cloned().collect();
        Self { own, expected, missing, is_accepted, rejected_at }
    }

    pub(super) fn mark_accepted(&self) {
        self.is_accepted.store(true, Ordering::Relaxed);
    }

    /// Records a failed handshake for the lowercase server name (SNI) `host`.
    pub(crate) fn record_rejection(&self, host: &str) {
        let matches = |name: &String| match name.strip_prefix("*.") {
            Some(domain) => host.split_once('.').is_some_and(|(_, rest)| rest == domain),
            None => name == host,
        };
        if self.missing.iter().any(matches) && !self.own.iter().any(matches) {
            *self.rejected_at() = Some(Instant::now());
        }
    }

    fn rejected_at(&self) -> MutexGuard<'_, Option<Instant>> {
        self.rejected_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_rejected(&self) -> bool {
        self.rejected_at().is_some_and(|at| at.elapsed() < REJECTION_WINDOW)
    }

    fn is_suspect(&self) -> bool {
        !self.missing.is_empty() && (!self.is_accepted.load(Ordering::Relaxed) || self.is_rejected())
    }

    pub(crate) fn warning(&self) -> Option<String> {
        let names = self.missing.chunks(MAX_LISTED).next().filter(|_| self.is_suspect())?.join(", ");
        let advice = if self.is_rejected() {
            "a client that uses a removed name failed in the last 5 minutes: restore the name, or update the client"
        } else {
            "no client has accepted it yet: run `ticketing ping` with each address that clients use"
        };
        Some(format!("The certificate of --tls-cert no longer names {}, and {advice}", names.escape_debug()))
    }
}

/// Whether a client that connects to `host` accepts the names of the chain's first certificate.
pub(super) fn covers(chain: &[CertificateDer<'_>], host: &str) -> bool {
    let leaf = chain.first().and_then(|leaf| ParsedCertificate::try_from(leaf).ok());
    leaf.zip(ServerName::try_from(host).ok())
        .is_some_and(|(leaf, name)| verify_server_name(&leaf, &name).is_ok())
}

fn names(chain: &[CertificateDer<'_>]) -> Option<Vec<String>> {
    let leaf = parse(chain).next()?;
    Some(leaf.subject_alternative_name().ok()??.value.general_names.iter().filter_map(host).collect())
}

fn host(name: &GeneralName<'_>) -> Option<String> {
    if let GeneralName::DNSName(name) = name {
        return Some(name.to_ascii_lowercase());
    }
    let GeneralName::IPAddress(bytes) = *name else { return None };
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    Some(v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()?.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(names: &str, previous: Option<&CertificateNames>) -> CertificateNames {
        let issued =
            rcgen::generate_simple_self_signed(names.split(' ').map(str::to_owned).collect::<Vec<_>>());
        CertificateNames::new(&[issued.unwrap().cert.into()], previous)
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_of_a_removed_name_restores_the_warning() {
        let mut names = load("a.pods.test", Some(&load("locks.test *.pods.test", None)));
        names.mark_accepted();
        for (host, warns) in
            [("locks.test", true), ("a.pods.test", false), ("b.pods.test", true), ("other.test", false)]
        {
            names.record_rejection(host);
            names.mark_accepted();
            names = load("a.pods.test", Some(&names));
            assert_eq!(names.warning().is_some(), warns, "{host}");
            tokio::time::advance(REJECTION_WINDOW).await;
            assert_eq!(names.warning(), None);
        }
    }

    #[test]
    fn a_name_is_missing_until_it_is_restored() {
        let mut previous = None;
        for (names, missing) in [
            ("a.locks.test 10.0.0.1 ::1", ""),
            ("other.test", "a.locks.test 10.0.0.1 ::1"),
            ("other.test", "a.locks.test 10.0.0.1 ::1"),
            ("*.locks.test 10.0.0.1 ::1", ""),
            ("*.locks.test 10.0.0.1", "::1"),
            ("a.locks.test 10.0.0.1 ::1", "*.locks.test"),
        ] {
            let new = load(names, previous.as_ref());
            assert_eq!((&*new.missing.join(" "), new.warning().is_none()), (missing, missing.is_empty()));
            previous = Some(new);
        }
    }
}
