//! Certificate expiry. The server logs warnings from 30 days before it.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls::pki_types::CertificateDer;
use tracing::{error, warn};
use x509_parser::prelude::{FromDer as _, X509Certificate};

pub(crate) const DAY: Duration = Duration::from_secs(24 * 3600);

/// Warnings start this many days before expiry.
const WARNING_DAYS: i64 = 30;

/// The earliest expiry among the certificates in one setting's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Expiry {
    /// The setting, without its dashes.
    pub(crate) setting: &'static str,
    /// Unix time in seconds.
    pub(crate) not_after: i64,
}

impl Expiry {
    /// The earliest expiry of certificates that the TLS library has accepted; `None` if there are none.
    pub(crate) fn of(setting: &'static str, certificates: &[CertificateDer<'_>]) -> Option<Self> {
        let end = |certificate: &CertificateDer<'_>| {
            let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
            Some(certificate.validity().not_after.timestamp())
        };
        certificates.iter().filter_map(end).min().map(|not_after| Self { setting, not_after })
    }

    /// Whole days left, negative after expiry; `None` before the warning period.
    pub(crate) fn days_left(self, now: i64) -> Option<i64> {
        let days = self.not_after.saturating_sub(now).div_euclid(DAY.as_secs().cast_signed());
        (days < WARNING_DAYS).then_some(days)
    }

    fn log(self, now: i64) {
        let setting = self.setting;
        match self.days_left(now) {
            None => {}
            Some(days_left @ 0..) => {
                warn!(setting, days_left, "TLS certificate expires soon: replace the file and send SIGHUP");
            }
            Some(_) => {
                error!(setting, "TLS certificate has expired: replace the file and send SIGHUP");
            }
        }
    }
}

/// Logs each certificate that has expired or expires soon.
pub(crate) fn log(certificates: &[Expiry]) {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    certificates.iter().for_each(|certificate| certificate.log(now));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earliest_expiry_in_a_file_counts() {
        let certificate = |year| {
            let mut params = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
            params.not_after = rcgen::date_time_ymd(year, 1, 2);
            let key = rcgen::KeyPair::generate().unwrap();
            params.self_signed(&key).unwrap().der().clone()
        };
        let chain = [certificate(2031), certificate(2030), certificate(2055)];
        let not_after = 1_893_542_400; // date -d 2030-01-02Z +%s
        assert_eq!(Expiry::of("tls-cert", &chain), Some(Expiry { setting: "tls-cert", not_after }));
        assert_eq!(Expiry::of("tls-cert", &[]), None);
    }

    #[test]
    fn warnings_start_thirty_days_before_expiry() {
        let day = 24 * 3600;
        let expiry = Expiry { setting: "tls-cert", not_after: 100 * day };
        for (now, left) in [
            (70 * day, None),
            (70 * day + 1, Some(29)),
            (100 * day - 1, Some(0)),
            (100 * day + 1, Some(-1)),
            (200 * day, Some(-100)),
        ] {
            assert_eq!(expiry.days_left(now), left, "{now}");
        }
    }
}
