//! Requests to one admin address.

use std::fmt;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt as _, Limited};
use hyper::client::conn::http1;
use hyper::{Request, Response, StatusCode, header};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use ticketing_inputs::AdminUrl;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::password::{DerivedPassword, PASSWORD_CHALLENGE};
use crate::resolver::Resolver;
use crate::secret::AdminSecret;
use crate::text::escape;
use crate::{pinned, tls};

/// The header that mutations require. A cross-site page cannot make a browser send it. Its value
/// names the operator.
pub const OPERATOR_HEADER: &str = "ticketing-operator";

/// The response header with the server's fencing domain. Only an authenticated caller receives it.
pub const DOMAIN_HEADER: &str = "ticketing-domain";

/// The timeout for a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout for a reachability probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// The size limit of a response.
const MAX_RESPONSE_BYTES: usize = 16 << 20;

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

/// A response from a server.
#[derive(Debug)]
pub struct Reply {
    /// The value of [`DOMAIN_HEADER`], which an error can have too.
    pub domain: Option<String>,
    /// The body, or the error for a status other than 200.
    pub body: Result<String, AdminError>,
}

/// The cause of [`AdminError::Unreachable`].
type Cause = Box<dyn std::error::Error + Send + Sync>;

/// A client for one admin address, which `Display` shows.
#[derive(Clone, Debug)]
pub struct AdminClient {
    url: AdminUrl,
    secret: Option<AdminSecret>,
    password: DerivedPassword,
    tls: Option<Arc<ClientConfig>>,
    resolver: Resolver,
}

impl AdminClient {
    /// Creates a client that connects directly to a server.
    #[must_use]
    pub fn new(address: SocketAddr, secret: Option<AdminSecret>) -> Self {
        Self {
            url: address.into(),
            secret,
            password: DerivedPassword::default(),
            tls: None,
            resolver: Resolver::default(),
        }
    }

    /// Sets the password for a server that requests it, unless this client has an admin secret.
    #[must_use]
    pub fn with_password(self, password: &DerivedPassword) -> Self {
        Self { password: password.clone(), ..self }
    }

    /// Creates one client per address, from `--admin`, `--admin-secret-file` and `--admin-tls-ca`.
    ///
    /// # Errors
    /// A message that names the flag, if a file is unusable or a CA is set for an address without TLS.
    pub fn from_flags(
        urls: &[AdminUrl],
        secret_file: Option<&Path>,
        ca_file: Option<&Path>,
    ) -> Result<Vec<Self>, String> {
        // The operator expects encryption, so the secret must not be sent in the clear.
        if let Some(plain) = ca_file.and(urls.iter().find(|url| !is_https(url))) {
            return Err(format!("--admin-tls-ca is set, but --admin {plain} is not an https:// URL"));
        }
        Self::with_tls(urls, secret_file, || tls::config(ca_file))
    }

    /// Like [`Self::from_flags`], but trusts only a server that presents the first certificate in `certificate_file`.
    ///
    /// # Errors
    /// A message that names the setting, if a file is unusable.
    pub fn pinned(
        urls: &[AdminUrl],
        secret_file: Option<&Path>,
        certificate_file: &Path,
    ) -> Result<Vec<Self>, String> {
        Self::with_tls(urls, secret_file, || {
            pinned::config(certificate_file)
                .map_err(|error| format!("admin-tls-cert {}: {error}", certificate_file.display()))
        })
    }

    fn with_tls(
        urls: &[AdminUrl],
        secret_file: Option<&Path>,
        tls: impl FnOnce() -> Result<Arc<ClientConfig>, String>,
    ) -> Result<Vec<Self>, String> {
        let secret = secret_file.map(AdminSecret::read).transpose()?;
        let tls = urls.iter().any(is_https).then(tls).transpose()?;
        let resolver = Resolver::default();
        let client = |url: &AdminUrl| Self {
            url: url.clone(),
            secret: secret.clone(),
            password: DerivedPassword::default(),
            tls: tls.clone().filter(|_| is_https(url)),
            resolver: resolver.clone(),
        };
        Ok(urls.iter().map(client).collect())
    }

    /// Checks whether the server responds within three seconds, so that the caller can fall back to another.
    /// The DNS lookup counts only once another of the clients from [`Self::from_flags`] has had a response.
    ///
    /// # Errors
    /// [`AdminError::Unreachable`], with a message for the user.
    pub async fn reach(&self) -> Result<(), AdminError> {
        let anonymous = Self { secret: None, ..self.clone() };
        match anonymous.send("GET", "/healthz", PROBE_TIMEOUT).await?.status() {
            // A server never returns this for `/healthz`, but a proxy without a backend does.
            status @ StatusCode::SERVICE_UNAVAILABLE => Err(self.not_forwarded(status)),
            _ => Ok(()),
        }
    }

    /// Sends a request with an empty body and returns the response body. It times out ten seconds after
    /// the DNS lookup, and follows no redirects.
    ///
    /// # Errors
    /// [`AdminError`], with a message that names this address.
    pub async fn request(&self, method: &str, path: &str) -> Result<String, AdminError> {
        self.reply(method, path).await?.body
    }

    /// Like [`Self::request`], and also returns the server's fencing domain.
    ///
    /// # Errors
    /// [`AdminError`] if no server responded, or if authentication failed.
    pub async fn reply(&self, method: &str, path: &str) -> Result<Reply, AdminError> {
        let mut response = self.send(method, path, REQUEST_TIMEOUT).await?;
        // A request that failed authentication had no effect, so it can be repeated.
        if self.secret.is_none() && requests_password(&response) {
            let rejected = |cause: &str| AdminError::Refused {
                status: StatusCode::UNAUTHORIZED.as_u16(),
                said: format!("{self} requires the server's client secret: {cause}"),
            };
            let password = self.password.get().map_err(|problem| rejected(&problem))?;
            let password = password.ok_or_else(|| rejected("set TICKETING_CLIENT_SECRET_FILE"))?;
            let authenticated = Self { secret: Some(AdminSecret::new(password.as_bytes())), ..self.clone() };
            response = authenticated.send(method, path, REQUEST_TIMEOUT).await?;
            if requests_password(&response) {
                return Err(rejected("it rejected the one that this command has"));
            }
        }
        let (head, body) = response.into_parts();
        let content_type = head.headers.get(header::CONTENT_TYPE);
        let is_html = content_type.is_some_and(|value| value.as_bytes().starts_with(b"text/html"));
        let refused = |said| AdminError::Refused { status: head.status.as_u16(), said };
        let body = match head.status {
            StatusCode::OK => Ok(body),
            StatusCode::UNAUTHORIZED if self.secret.is_some() => {
                return Err(refused(format!("{self} rejected the secret in --admin-secret-file")));
            }
            StatusCode::UNAUTHORIZED => {
                return Err(refused(format!("{self} requires authentication: set --admin-secret-file")));
            }
            // The API's errors are plain text. A proxy's 404 page must not be reported as "not held".
            status if is_html => return Err(self.not_forwarded(status)),
            status if body.trim().is_empty() => Err(refused(format!("{self}: HTTP {status}"))),
            _ => Err(refused(format!("{self}: {}", body.trim()))),
        };
        let domain = head.headers.get(DOMAIN_HEADER).and_then(|value| value.to_str().ok());
        Ok(Reply { domain: domain.map(str::to_owned), body })
    }

    fn not_forwarded(&self, status: StatusCode) -> AdminError {
        AdminError::Unreachable(format!("{self}: HTTP {status} (does this URL lead to a running server?)"))
    }

    async fn send(&self, method: &str, path: &str, limit: Duration) -> Result<Response<String>, AdminError> {
        let addresses = self.resolver.resolve(&self.url.target, limit).await;
        let addresses = addresses
            .map_err(|error| AdminError::Unreachable(format!("{self}: cannot resolve the host: {error}")))?;
        let response = timeout(limit, self.connect_and_send(&addresses, method, path)).await;
        self.resolver.record(&self.url.target, matches!(response, Ok(Ok(_))));
        let response = response
            .map_err(|_| AdminError::Unreachable(format!("{self} did not respond within {limit:?}")))?
            .map_err(|cause| AdminError::Unreachable(format!("{self}: {cause}")))?;
        match response.status().as_u16() {
            // Only a proxy returns redirects and gateway errors.
            300..400 | 502 | 504 => Err(self.not_forwarded(response.status())),
            _ => Ok(response),
        }
    }

    async fn connect_and_send(
        &self,
        addresses: &[SocketAddr],
        method: &str,
        path: &str,
    ) -> Result<Response<String>, Cause> {
        let url = &self.url;
        let stream = TcpStream::connect(addresses).await.map_err(no_server)?;
        // A proxy routes by name. A server without an admin secret rejects names, against DNS rebinding.
        let host = match (url.scheme, addresses.first()) {
            (None, Some(address)) => address.to_string(),
            _ => url.authority.clone(),
        };
        let mut request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", url.path))
            .header(header::HOST, host)
            .header(header::CONNECTION, "close")
            .header(header::CONTENT_LENGTH, 0)
            .header(OPERATOR_HEADER, user());
        if let Some(secret) = &self.secret {
            request = request.header(header::AUTHORIZATION, &secret.credentials);
        }
        let request = request.body(String::new())?;
        let Some(config) = &self.tls else { return exchange(stream, request).await };
        let name = ServerName::try_from(url.host.clone())?;
        let stream = TlsConnector::from(Arc::clone(config)).connect(name, stream).await;
        exchange(stream.map_err(|error| tls::describe(&error))?, request).await
    }
}

impl fmt::Display for AdminClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.url.fmt(f)
    }
}

fn requests_password(response: &Response<String>) -> bool {
    response.status() == StatusCode::UNAUTHORIZED
        && response.headers().get(header::WWW_AUTHENTICATE).is_some_and(|it| it == PASSWORD_CHALLENGE)
}

fn is_https(url: &AdminUrl) -> bool {
    url.scheme == Some("https")
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<String>,
) -> Result<Response<String>, Cause> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    let response = async move {
        let response = sender.send_request(request).await;
        let (head, body) =
            response.map_err(|error| no_server(format!("no HTTP response: {error}")))?.into_parts();
        let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await?.to_bytes();
        Ok(Response::from_parts(head, String::from_utf8_lossy(&body).into_owned()))
    };
    // Not spawned, so that a timeout closes the connection. Its errors also fail the response.
    tokio::join!(response, connection).0
}

fn no_server(error: impl fmt::Display) -> Cause {
    format!("{error} (is it the --admin address of a running server?)").into()
}

/// The user name, for the server's audit log.
fn user() -> String {
    let named = |variable| std::env::var(variable).ok().filter(|name| !name.is_empty());
    let name = ["SUDO_USER", "USER", "USERNAME"].into_iter().find_map(named);
    escape(name.as_deref().unwrap_or("unknown"))
}

#[cfg(test)]
mod tests;
