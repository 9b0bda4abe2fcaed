//! Certificate expiry times for the admin API.

use serde::Serialize;

use crate::credentials::expiry::{self, Expiry};
use crate::shared::Shared;

/// The earliest expiry among the certificates in one file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Certificate {
    pub(crate) setting: &'static str,
    pub(crate) ends_ms: i64,
    /// Whole days left, negative after expiry; `None` before the warning period.
    pub(crate) days_left: Option<i64>,
}

/// All configured certificates, ordered by expiry.
pub(crate) fn certificates(shared: &Shared) -> Vec<Certificate> {
    let now = expiry::now();
    let certificate = |expiry: Expiry| Certificate {
        setting: expiry.setting,
        ends_ms: expiry.not_after.saturating_mul(1000),
        days_left: expiry.days_left(now),
    };
    let mut certificates = shared.credentials.expiries().into_iter().map(certificate).collect::<Vec<_>>();
    certificates.sort_by_key(|certificate| certificate.ends_ms);
    certificates
}
