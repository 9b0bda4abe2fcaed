//! An HTTP client for the admin API, shared by the `ticketing` and `ticketing-server` commands.
//!
//! **This crate is internal to Ticketing and has no semver guarantee.** Any release may change its
//! API. Other programs should use the HTTP API that `docs/openapi.yaml` specifies.
//!
//! It sends one HTTP/1.0 request per connection, without TLS: responses are small, and the address
//! is usually local.

use std::fmt;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The header that mutations require. A cross-site page cannot make a browser send it. Its value
/// names the operator.
pub const OPERATOR_HEADER: &str = "ticketing-operator";

/// The timeout for a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout for a reachability probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// The HTTP status for a missing or wrong secret.
const UNAUTHORIZED: u16 = 401;

/// The size limit of a response.
const MAX_RESPONSE_BYTES: u64 = 16 << 20;

/// A failed admin request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdminError {
    /// The address did not respond, or is not a Ticketing server.
    #[error("{0}")]
    Unreachable(String),
    /// The server returned an error status.
    #[error("{said}")]
    Refused {
        /// The HTTP status.
        status: u16,
        /// The error message.
        said: String,
    },
}

/// Percent-encodes a path segment or query value.
///
/// ```
/// use ticketing_admin_client::escape;
/// assert_eq!(escape("seat/12 ü"), "seat%2F12%20%C3%BC");
/// ```
#[must_use]
pub fn escape(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}

/// Returns the display text of a member's `health` in the admin API, or `-` if it is unknown.
#[must_use]
pub fn health_text(health: &str) -> &'static str {
    match health {
        "leads" | "well" => "healthy",
        "behind" => "catching up",
        "slow" => "slow",
        "silent" => "unreachable",
        _ => "-",
    }
}

/// The admin secret. `Debug` hides it.
#[derive(Clone)]
pub struct AdminSecret {
    /// The value of the `authorization` header.
    credentials: String,
}

impl AdminSecret {
    /// Reads the first secret in a file, in the format of the server's `--admin-secret-file`.
    ///
    /// # Errors
    /// A message with the path and the cause, if the file is unreadable or invalid.
    pub fn read(path: &Path) -> Result<Self, String> {
        let wrong = |problem: String| format!("--admin-secret-file {}: {problem}", path.display());
        let bytes = fs::read(path).map_err(|error| wrong(error.to_string()))?;
        let secrets = ticketing_inputs::secrets(&bytes).map_err(|problem| wrong(problem.to_string()))?;
        let first = secrets.first().ok_or_else(|| wrong("no secret found".to_owned()))?;
        Ok(Self::new(first))
    }

    /// Wraps the given secret.
    #[must_use]
    pub fn new(secret: &[u8]) -> Self {
        // The server ignores the user name.
        let named = [b"operator:", secret].concat();
        Self { credentials: format!("Basic {}", BASE64_STANDARD.encode(named)) }
    }
}

impl fmt::Debug for AdminSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AdminSecret")
    }
}

/// Checks within three seconds whether a server responds, so that the caller can fall back to another.
///
/// # Errors
/// [`AdminError::Unreachable`], with a message for the user.
pub async fn reach(admin: SocketAddr) -> Result<(), AdminError> {
    match send(admin, None, "GET", "/healthz", PROBE_TIMEOUT).await {
        // An error status also shows that the server is reachable.
        Ok(_) | Err(AdminError::Refused { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Sends a request with an empty body and returns the response body. Pass `secret` if the admin API
/// requires authentication.
///
/// # Errors
/// [`AdminError`], with a message for the user.
pub async fn request(
    admin: SocketAddr,
    secret: Option<&AdminSecret>,
    method: &str,
    path: &str,
) -> Result<String, AdminError> {
    send(admin, secret, method, path, REQUEST_TIMEOUT).await
}

/// The user name, for the server's audit log.
fn user() -> String {
    let named = |variable| std::env::var(variable).ok().filter(|name| !name.is_empty());
    let name = ["SUDO_USER", "USER", "USERNAME"].into_iter().find_map(named);
    escape(name.as_deref().unwrap_or("unknown"))
}

async fn send(
    admin: SocketAddr,
    secret: Option<&AdminSecret>,
    method: &str,
    path: &str,
    time_limit: Duration,
) -> Result<String, AdminError> {
    let unreachable = |problem: String| AdminError::Unreachable(problem);
    if path.bytes().any(|byte| !byte.is_ascii_graphic()) {
        return Err(unreachable(format!("invalid request path {path:?}")));
    }
    let exchange = async {
        let mut stream = TcpStream::connect(admin).await?;
        let authorization =
            secret.map(|secret| format!("authorization: {}\r\n", secret.credentials)).unwrap_or_default();
        let user = user();
        let head = format!(
            "{method} {path} HTTP/1.0\r\nhost: {admin}\r\n{authorization}{OPERATOR_HEADER}: {user}\r\ncontent-length: 0\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).await?;
        let mut response = Vec::new();
        stream.take(MAX_RESPONSE_BYTES).read_to_end(&mut response).await?;
        Ok::<_, std::io::Error>(response)
    };
    let response = timeout(time_limit, exchange).await;
    let response = response
        .map_err(|_| unreachable(format!("{admin} did not respond within {time_limit:?}")))?
        .map_err(|error| {
            unreachable(format!("{admin}: {error} (is it the --admin address of a running server?)"))
        })?;
    let response = String::from_utf8_lossy(&response).into_owned();
    let not_http =
        || unreachable(format!("{admin} does not speak HTTP (is it the --admin address of a server?)"));
    let (head, body) = response.split_once("\r\n\r\n").ok_or_else(not_http)?;
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).ok_or_else(not_http)?;
    match status {
        200 => Ok(body.to_owned()),
        UNAUTHORIZED => {
            let said = match secret {
                None => {
                    format!("{admin} requires authentication: set --admin-secret-file")
                }
                Some(_) => format!("{admin} rejected the secret in --admin-secret-file"),
            };
            Err(AdminError::Refused { status, said })
        }
        status => Err(AdminError::Refused { status, said: body.trim().to_owned() }),
    }
}
