//! Requests to the admin address of a server, for the programs of operators.
//!
//! One request a connection, over plain HTTP/1.0: an admin page is small, and the address is as a rule
//! one of this machine.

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

/// What a page of another site cannot make a browser send. Its value names who asks.
pub const OPERATOR_HEADER: &str = "ticketing-operator";

/// How long a server may take.
const PATIENCE: Duration = Duration::from_secs(10);

/// How long it may take to say that it is there.
const PATIENCE_TO_REACH: Duration = Duration::from_secs(3);

/// The HTTP status of who asks for a secret.
const UNAUTHORIZED: u16 = 401;

/// No answer is longer.
const LONGEST: u64 = 16 << 20;

/// Why there is no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdminError {
    /// Nobody answers there, or no server of ours.
    #[error("{0}")]
    Unreachable(String),
    /// The server says no.
    #[error("{said}")]
    Refused {
        /// The HTTP status.
        status: u16,
        /// Why.
        said: String,
    },
}

/// A text as a part of a path or of a query.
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

/// The secret that an admin address asks for. Never shown.
#[derive(Clone)]
pub struct AdminSecret {
    /// The value of the header `authorization` that proves it.
    credentials: String,
}

impl AdminSecret {
    /// The first one in a file, as the server takes it for its `--admin-secret-file`.
    ///
    /// # Errors
    /// What is wrong with the file, with its name.
    pub fn read(path: &Path) -> Result<Self, String> {
        let wrong = |problem: String| format!("--admin-secret-file {}: {problem}", path.display());
        let bytes = fs::read(path).map_err(|error| wrong(error.to_string()))?;
        let secrets = ticketing_inputs::secrets(&bytes).map_err(|problem| wrong(problem.to_string()))?;
        let first = secrets.first().ok_or_else(|| wrong("there is no secret in it".to_owned()))?;
        Ok(Self::new(first))
    }

    /// This secret.
    #[must_use]
    pub fn new(secret: &[u8]) -> Self {
        // Any name will do.
        let named = [b"operator:", secret].concat();
        Self { credentials: format!("Basic {}", BASE64_STANDARD.encode(named)) }
    }
}

impl fmt::Debug for AdminSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AdminSecret")
    }
}

/// Finds out within three seconds whether a server answers at all, for whoever can ask another one.
///
/// # Errors
/// [`AdminError::Unreachable`], in words for whoever named the address.
pub async fn reach(admin: SocketAddr) -> Result<(), AdminError> {
    match ask(admin, None, "GET", "/healthz", PATIENCE_TO_REACH).await {
        // It may be unwell, but it is there.
        Ok(_) | Err(AdminError::Refused { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Sends a request with an empty body, and returns the body of the answer. `secret`: that of the admin
/// address, if it has one.
///
/// # Errors
/// [`AdminError`], in words for whoever named the address.
pub async fn request(
    admin: SocketAddr,
    secret: Option<&AdminSecret>,
    method: &str,
    path: &str,
) -> Result<String, AdminError> {
    ask(admin, secret, method, path, PATIENCE).await
}

/// Who runs this program, for the server's log.
fn user() -> String {
    let named = |variable| std::env::var(variable).ok().filter(|name| !name.is_empty());
    let name = ["SUDO_USER", "USER", "USERNAME"].into_iter().find_map(named);
    escape(name.as_deref().unwrap_or("somebody"))
}

async fn ask(
    admin: SocketAddr,
    secret: Option<&AdminSecret>,
    method: &str,
    path: &str,
    patience: Duration,
) -> Result<String, AdminError> {
    let unreachable = |problem: String| AdminError::Unreachable(problem);
    if path.bytes().any(|byte| !byte.is_ascii_graphic()) {
        return Err(unreachable(format!("{path:?} cannot be asked for")));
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
        let mut answer = Vec::new();
        stream.take(LONGEST).read_to_end(&mut answer).await?;
        Ok::<_, std::io::Error>(answer)
    };
    let answer = timeout(patience, exchange).await;
    let answer = answer.map_err(|_| unreachable(format!("{admin} does not answer")))?.map_err(|error| {
        unreachable(format!("{admin}: {error} (is it the --admin address of a running server?)"))
    })?;
    let answer = String::from_utf8_lossy(&answer).into_owned();
    let nonsense =
        || unreachable(format!("{admin} does not speak HTTP (is it the --admin address of a server?)"));
    let (head, body) = answer.split_once("\r\n\r\n").ok_or_else(nonsense)?;
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).ok_or_else(nonsense)?;
    match status {
        200 => Ok(body.to_owned()),
        UNAUTHORIZED => {
            let said = match secret {
                None => {
                    format!("{admin} asks for its secret: name the file that has it with --admin-secret-file")
                }
                Some(_) => format!("{admin} has another secret than the one in --admin-secret-file"),
            };
            Err(AdminError::Refused { status, said })
        }
        status => Err(AdminError::Refused { status, said: body.trim().to_owned() }),
    }
}
