//! Who may ask about locks: somebody on this machine, and no page that a browser shows.

use std::net::{IpAddr, SocketAddr};

use axum::extract::connect_info::Connected;
use axum::http::{HeaderMap, StatusCode, header};
use axum::serve::IncomingStream;
use ticketing_admin_client::OPERATOR_HEADER;

use crate::admin::listener::BoundedListener;

/// Of the name of an operator, so many characters are kept.
const LONGEST_NAME: usize = 48;

/// What is said instead of an answer.
pub(crate) type Refusal = (StatusCode, String);

/// Whoever wants a change must say so in a way that pages cannot make a browser say to another site. Browsers
/// add `origin` to whatever a page changes, also at its own site, as which this address may pose.
pub(crate) fn check_change(headers: &HeaderMap) -> Result<(), Refusal> {
    if !headers.contains_key(OPERATOR_HEADER) {
        return Err((StatusCode::FORBIDDEN, format!("the header {OPERATOR_HEADER} is missing\n")));
    }
    if headers.contains_key(header::ORIGIN) {
        return Err((StatusCode::FORBIDDEN, "no page in a browser may ask for this\n".to_owned()));
    }
    Ok(())
}

/// Who asks, and where.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Caller {
    pub(crate) from: SocketAddr,
    to: Option<SocketAddr>,
    /// Whether the secret of the operators was proved.
    pub(crate) is_operator: bool,
}

impl Connected<IncomingStream<'_, BoundedListener>> for Caller {
    fn connect_info(stream: IncomingStream<'_, BoundedListener>) -> Self {
        Self { from: *stream.remote_addr(), to: stream.io().local_addr(), is_operator: false }
    }
}

impl Caller {
    /// Who asks for a change, by their own word, and from where.
    pub(crate) fn describe(&self, headers: &HeaderMap) -> String {
        let name = headers.get(OPERATOR_HEADER).and_then(|name| name.to_str().ok()).unwrap_or_default();
        let name = name.chars().filter(char::is_ascii_graphic).take(LONGEST_NAME).collect::<String>();
        format!("{name}@{}", self.from)
    }

    /// Names of locks, and of who holds them, are told on this machine alone, and to no page that a
    /// browser shows: one whose name leads here all of a sudden has that name in `host`. Who knows the secret may
    /// ask from anywhere, and a browser sends it to no other name than the one it was typed for.
    pub(crate) fn check(&self, headers: &HeaderMap) -> Result<(), Refusal> {
        if self.is_operator {
            return Ok(());
        }
        let from = self.from.ip().to_canonical();
        if !from.is_loopback() && self.to.map(|to| to.ip().to_canonical()) != Some(from) {
            let told =
                "this is told on the machine of the server only: ask there, or through a tunnel to it\n";
            return Err((StatusCode::FORBIDDEN, told.to_owned()));
        }
        let host = headers.get(header::HOST).map(|host| host.to_str().unwrap_or_default());
        if host.is_some_and(|host| !is_address(host)) {
            let told = "the header host names no address: ask for http://127.0.0.1 and the port\n";
            return Err((StatusCode::FORBIDDEN, told.to_owned()));
        }
        Ok(())
    }
}

/// `localhost` or an IP address, with a port or without.
fn is_address(host: &str) -> bool {
    let is_ip = |name: &str| name.parse::<IpAddr>().is_ok();
    let name = host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    let name = name.map_or(host, |(name, _)| name);
    let bare = name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(name);
    // An address of IPv6 may stand there without brackets.
    name.eq_ignore_ascii_case("localhost") || is_ip(host) || is_ip(bare)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_leads_here_is_no_address() {
        for host in
            ["127.0.0.1:9225", "127.0.0.1", "[::1]:9225", "::1", "localhost:9225", "LOCALHOST", "10.0.0.5:1"]
        {
            assert!(is_address(host), "{host}");
        }
        for host in
            ["evil.example:9225", "localhost.evil.example", "", "127.0.0.1.evil.example:1", "127.0.0.1:x"]
        {
            assert!(!is_address(host), "{host}");
        }
    }
}
