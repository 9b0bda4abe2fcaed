//! Describes the certificate of the client port to the other members.

use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use ticketing_cluster::PortCertificate;

use crate::credentials::certificate::{check_chain, parse};

/// What a client finds when it verifies `chain` for `address` (`host:port`) at `now`, in Unix seconds.
pub(super) fn describe(chain: &[CertificateDer<'_>], address: &str, now: i64) -> Option<PortCertificate> {
    let host = address.rsplit_once(':')?.0.trim_matches(['[', ']']);
    let leaf = ParsedCertificate::try_from(chain.first()?).ok();
    let both = leaf.zip(ServerName::try_from(host).ok());
    Some(PortCertificate {
        is_valid: check_chain(chain, now).is_ok(),
        not_after: parse(chain).take(2).map(|it| it.validity().not_after.timestamp()).min()?,
        covers_address: both.is_some_and(|(leaf, name)| verify_server_name(&leaf, &name).is_ok()),
    })
}
