//! Certificate expiry. Warnings start 30 days before it, or in the last third of a shorter lifetime.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls::pki_types::CertificateDer;
use tracing::{error, warn};

use crate::credentials::certificate::{MAX_CLOCK_SKEW_SECS, date, parse};

pub(crate) const DAY_SECS: i64 = 24 * 3600;

/// Warnings start this many days before expiry.
const WARNING_DAYS: i64 = 30;

/// The earliest expiry among the certificates in one setting's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Expiry {
    /// The setting, without its dashes.
    pub(crate) setting: &'static str,
    /// Unix time in seconds.
    pub(crate) not_after: i64,
    /// The length of that certificate's validity period.
    pub(crate) lifetime_secs: i64,
}

impl Expiry {
    /// The earliest expiry of certificates that the TLS library has accepted; `None` if there are none.
    pub(crate) fn of(setting: &'static str, certificates: &[CertificateDer<'_>]) -> Option<Self> {
        let periods = parse(certificates)
            .map(|it| (it.validity().not_after.timestamp(), it.validity().not_before.timestamp()));
        let (not_after, not_before) = periods.min()?;
        Some(Self { setting, not_after, lifetime_secs: not_after.saturating_sub(not_before) })
    }

    /// Whole days left, negative after expiry; `None` before the warning period.
    pub(crate) fn days_left(self, now: i64) -> Option<i64> {
        let left = self.not_after.saturating_sub(now);
        // Issuers of short-lived certificates renew them before the last third.
        (left < (self.lifetime_secs / 3).clamp(0, WARNING_DAYS * DAY_SECS)).then(|| left.div_euclid(DAY_SECS))
    }

    /// The time until it counts as expired; `None` if it already does.
    pub(crate) fn time_left(self, now: i64) -> Option<Duration> {
        u64::try_from(self.not_after.saturating_sub(now)).ok().map(|secs| Duration::from_secs(secs + 1))
    }

    /// Logs the certificate if it is not valid or expires soon. A wrong clock looks the same, so the line has both dates.
    pub(crate) fn log(self, now: i64) {
        let (setting, clock, not_after) = (self.setting, date(now), date(self.not_after));
        let not_before = self.not_after.saturating_sub(self.lifetime_secs);
        match self.days_left(now) {
            None if not_before > now.saturating_add(MAX_CLOCK_SKEW_SECS) => {
                let not_before = date(not_before);
                warn!(
                    setting,
                    not_before, clock, "TLS certificate is not valid yet: check this machine's clock"
                );
            }
            None => {}
            Some(days_left @ 0..) => {
                warn!(
                    setting,
                    days_left,
                    not_after,
                    clock,
                    "TLS certificate expires soon: replace the file and send SIGHUP"
                );
            }
            Some(_) => {
                error!(
                    setting,
                    not_after,
                    clock,
                    "TLS certificate has expired, or this machine's clock is wrong: if the clock is correct, replace \
                     the file and send SIGHUP"
                );
            }
        }
    }
}

/// The Unix time in seconds.
pub(crate) fn now() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_secs()).unwrap_or(i64::MAX)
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
        let lifetime_secs = not_after - 157_766_400; // date -d 1975-01-01Z +%s
        assert_eq!(
            Expiry::of("tls-cert", &chain),
            Some(Expiry { setting: "tls-cert", not_after, lifetime_secs })
        );
        assert_eq!(Expiry::of("tls-cert", &[]), None);
    }

    #[test]
    fn warnings_start_thirty_days_before_expiry() {
        let day = 24 * 3600;
        let expiry = Expiry { setting: "tls-cert", not_after: 100 * day, lifetime_secs: 365 * day };
        for (now, left) in [
            (70 * day, None),
            (70 * day + 1, Some(29)),
            (100 * day - 1, Some(0)),
            (100 * day + 1, Some(-1)),
            (200 * day, Some(-100)),
        ] {
            assert_eq!(expiry.days_left(now), left, "{now}");
            assert_eq!(expiry.time_left(now).is_none(), left.is_some_and(i64::is_negative), "{now}");
        }
    }

    #[test]
    fn a_short_lived_certificate_causes_warnings_only_in_its_last_third() {
        for lifetime_secs in [3600, DAY_SECS, 7 * DAY_SECS, 47 * DAY_SECS] {
            let expiry = Expiry { setting: "tls-cert", not_after: lifetime_secs, lifetime_secs };
            let last_third = lifetime_secs / 3 * 2;
            let warns =
                [0, last_third, last_third + 1, lifetime_secs + 1].map(|now| expiry.days_left(now).is_some());
            assert_eq!(warns, [false, false, true, true], "{lifetime_secs}");
        }
    }
}
