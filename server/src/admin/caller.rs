//! Access control for lock details: local callers only, and no cross-site browser requests.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::extract::connect_info::Connected;
use axum::http::{HeaderMap, StatusCode, header};
use axum::serve::IncomingStream;
use ticketing_admin_client::OPERATOR_HEADER;

use crate::admin::listener::BoundedListener;
use crate::admin::listener::pool::Connection;
use crate::client::addresses::Client;
use crate::policy::{Credential, Right};

/// The operator's name is truncated to this many characters.
const MAX_NAME_CHARS: usize = 48;

/// An HTTP error response.
pub(crate) type ErrorResponse = (StatusCode, String);

/// Protects mutations against cross-site requests. A page cannot make a browser send the operator
/// header to another site. Browsers also add `origin` to every same-site mutation, which covers DNS
/// rebinding.
pub(crate) fn check_change(headers: &HeaderMap) -> Result<(), ErrorResponse> {
    if !headers.contains_key(OPERATOR_HEADER) {
        return Err((StatusCode::FORBIDDEN, format!("the header {OPERATOR_HEADER} is missing\n")));
    }
    if headers.contains_key(header::ORIGIN) {
        return Err((StatusCode::FORBIDDEN, "browser requests may not make changes\n".to_owned()));
    }
    Ok(())
}

/// The two ends of an admin connection.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    pub(crate) from: SocketAddr,
    to: Option<SocketAddr>,
    pub(super) connection: Arc<Connection>,
    /// Whether the caller authenticated with a secret.
    pub(crate) is_authenticated: bool,
    /// Whether the caller has reached an open route without the password that the other routes require.
    pub(crate) lacks_password: bool,
    /// A tenant's credential, which limits the caller to its keys.
    pub(crate) credential: Option<Arc<Credential>>,
}

impl Connected<IncomingStream<'_, BoundedListener>> for Caller {
    fn connect_info(stream: IncomingStream<'_, BoundedListener>) -> Self {
        Self {
            from: *stream.remote_addr(),
            to: stream.io().local_addr,
            connection: Arc::clone(&stream.io().connection),
            is_authenticated: false,
            lacks_password: false,
            credential: None,
        }
    }
}

impl Caller {
    /// The caller's self-reported name and its address, for the audit log.
    pub(crate) fn describe(&self, headers: &HeaderMap) -> String {
        format!("{}@{}", operator_name(headers), self.from)
    }

    /// The caller's identity in the lock history.
    pub(crate) fn client(&self, headers: &HeaderMap) -> Client {
        let credential = self.credential.as_ref().map(|credential| Arc::clone(&credential.name));
        Client {
            address: self.from,
            name: Some(operator_name(headers).into()),
            owner_prefix: None,
            credential,
        }
    }

    pub(crate) fn credential_name(&self) -> Option<&str> {
        Some(&self.credential.as_ref()?.name)
    }

    pub(crate) fn may(&self, right: Right, key: &[u8]) -> bool {
        self.credential.as_ref().is_none_or(|credential| credential.may(right, key))
    }

    /// Must precede any read, so that a denial does not depend on the state of the key.
    pub(crate) fn require(&self, right: Right, key: &str) -> Result<(), ErrorResponse> {
        let Some(name) = self.credential_name().filter(|_| !self.may(right, key.as_bytes())) else {
            return Ok(());
        };
        let right = match right {
            Right::Acquire => "acquire",
            Right::Observe => "observe",
            Right::ForceRelease => "force_release",
        };
        Err((StatusCode::FORBIDDEN, format!("credential {name} lacks the {right} right for this key\n")))
    }

    /// Allows access to keys and client names only from this machine, and only if `host` is an
    /// address: a DNS rebinding page sends its own name there. A caller with the admin secret is
    /// always allowed, because a browser sends credentials only to the host that they were entered
    /// for.
    pub(crate) fn check(&self, headers: &HeaderMap) -> Result<(), ErrorResponse> {
        if self.is_authenticated {
            return Ok(());
        }
        let from = self.from.ip().to_canonical();
        if !from.is_loopback() && self.to.map(|to| to.ip().to_canonical()) != Some(from) {
            let message =
                "only local requests are allowed: connect from the server's machine, or use a tunnel\n";
            return Err((StatusCode::FORBIDDEN, message.to_owned()));
        }
        let host = headers.get(header::HOST).map(|host| host.to_str().unwrap_or_default());
        if host.is_some_and(|host| !is_address(host)) {
            let message = "the host header must be localhost or an IP address: use http://127.0.0.1:PORT\n";
            return Err((StatusCode::FORBIDDEN, message.to_owned()));
        }
        Ok(())
    }
}

fn operator_name(headers: &HeaderMap) -> String {
    let name = headers.get(OPERATOR_HEADER).and_then(|name| name.to_str().ok()).unwrap_or_default();
    name.chars().filter(char::is_ascii_graphic).take(MAX_NAME_CHARS).collect()
}

/// Whether `host` is `localhost` or an IP address, with an optional port.
fn is_address(host: &str) -> bool {
    let is_ip = |name: &str| name.parse::<IpAddr>().is_ok();
    let name = host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    let name = name.map_or(host, |(name, _)| name);
    let bare = name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(name);
    // An IPv6 address may come without brackets.
    name.eq_ignore_ascii_case("localhost") || is_ip(host) || is_ip(bare)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rebinding_host_names_are_not_addresses() {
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
