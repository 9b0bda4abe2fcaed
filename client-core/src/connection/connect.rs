//! Connection setup: name resolution, and then TCP, TLS and handshake within 5 s.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::AlertDescription;
use ticketing_inputs::invisible;
use ticketing_protocol::handshake::{Domain, Introduction, owner_prefix};
use ticketing_protocol::limits::HANDSHAKE_TIMEOUT;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;

use super::credential::Credential;
use super::handshake::{ServerInfo, handshake};
use super::race::first_success;
use super::resolver::Resolver;
use super::socket::TcpSocket;
use crate::config::address::Address;
use crate::config::identity::Identity;
use crate::config::tls::{Tls, Unverified};
use crate::system::environment::{ByteStream, Environment};
use crate::types::connection_error::{ConnectionError, Stage};

/// For connect, TLS and handshake together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Settings shared by all connections of a client.
#[derive(Debug)]
pub(crate) struct Config {
    pub(crate) sources: Sources,
    pub(crate) expected_domain: Option<Domain>,
    /// The name reported to servers; empty for none.
    pub(crate) client_name: String,
    /// How long a close waits for running critical sections.
    pub(crate) drain_timeout: Duration,
    /// The owner of the first acquire. Owners are sequential from a random start, so they are unique
    /// within a client, and across clients up to 64-bit collisions.
    pub(crate) first_owner: u64,
    pub(crate) environment: Environment,
}

/// What a client has read from files and name servers. A forked child may no longer be able to read it.
#[derive(Clone, Debug)]
pub(crate) struct Sources {
    secret: Arc<Credential<Vec<u8>>>,
    tls: Arc<Credential<Option<Tls>>>,
    identity: Arc<Credential<Option<Identity>>>,
    resolver: Resolver,
}

impl Sources {
    pub(crate) fn new(
        secret: Arc<Credential<Vec<u8>>>,
        identity: Arc<Credential<Option<Identity>>>,
        tls: Arc<Credential<Option<Tls>>>,
    ) -> Self {
        Self { secret, tls, identity, resolver: Resolver::default() }
    }

    /// The sources of a forked child. `tls` is a new configuration, if one could be loaded: the parent's has a
    /// session cache, whose mutex may be locked.
    pub(crate) fn inherit(&self, tls: Option<Arc<Credential<Option<Tls>>>>) -> Self {
        Self {
            secret: self.secret.inherit(),
            tls: tls.unwrap_or_else(|| self.tls.inherit()),
            identity: self.identity.inherit(),
            resolver: self.resolver.inherit(),
        }
    }
}

impl Config {
    /// Reads the credential files again.
    pub(crate) async fn reload(&self) {
        let Sources { secret, tls, identity, .. } = &self.sources;
        if self.environment.connect.is_some() {
            // Virtual time would not wait for a thread. A simulated transport has no TLS.
            secret.read();
        } else {
            tokio::join!(secret.reload(), tls.reload(), identity.reload());
        }
    }
}

/// A connected socket.
pub(crate) enum Stream {
    Plain(TcpSocket),
    Tls(Box<TlsStream<TcpSocket>>),
    Simulated(Box<dyn ByteStream>),
}

/// A connection that has completed its handshake.
pub(crate) struct Dialled {
    pub(crate) stream: Stream,
    pub(crate) server_info: ServerInfo,
    /// The bytes received after the handshake.
    pub(crate) first: Vec<u8>,
}

/// Connects to a server of the expected domain, reporting progress through `stage`.
///
/// # Errors
/// The connection or the handshake failed, or timed out.
pub(crate) async fn connect(
    config: &Config,
    address: &Address,
    expected: Option<Domain>,
    stage: &watch::Sender<Stage>,
) -> Result<Dialled, ConnectionError> {
    let (mut secret, mut tls) = (config.sources.secret.candidate(), config.sources.tls.candidate());
    let mut identity = config.sources.identity.candidate();
    loop {
        let credentials = (&*secret.value, tls.value.as_ref(), identity.value.as_ref());
        match connect_with(config, credentials, address, expected, stage).await {
            Err(ConnectionError::AuthFailed(_) | ConnectionError::NoCredential(_)) if secret.fall_back() => {}
            // The server does not say whether the secret or the certificate is wrong, so both secrets are
            // tried again. A reset before the greeting can hide the TLS alert.
            Err(
                ConnectionError::NoCredential(_)
                | ConnectionError::CertificateRejected(_)
                | ConnectionError::ClosedBefore(Stage::Greeting),
            ) if identity.fall_back() => secret = config.sources.secret.candidate(),
            Err(ConnectionError::Tls(_)) if tls.fall_back() => {}
            Err(error) => return Err(error),
            Ok(connected) => {
                secret.accept();
                tls.accept();
                identity.accept();
                return Ok(connected);
            }
        }
    }
}

async fn connect_with(
    config: &Config,
    (secret, tls, identity): (&[u8], Option<&Tls>, Option<&Identity>),
    address: &Address,
    expected: Option<Domain>,
    stage: &watch::Sender<Stage>,
) -> Result<Dialled, ConnectionError> {
    let introduction = Introduction {
        name: Some(&config.client_name),
        owner_prefix: Some(owner_prefix(config.first_owner)),
    };
    let credentials = (secret, introduction);
    let attempt = |candidate| async move {
        let mut tcp = TcpSocket::connect(candidate).await.map_err(ConnectionError::Connect)?;
        let Some(tls) = tls else {
            let (server_info, first) = handshake(&mut tcp, credentials, expected, stage).await?;
            return Ok(Dialled { stream: Stream::Plain(tcp), server_info, first });
        };
        stage.send_replace(Stage::Tls);
        let mut stream = Box::new(tls.connect(&address.host, identity, tcp).await.map_err(tls_error)?);
        match handshake(&mut *stream, credentials, expected, stage).await {
            Ok((server_info, first)) => Ok(Dialled { stream: Stream::Tls(stream), server_info, first }),
            // In TLS 1.3, the server verifies the client certificate after the client's handshake has completed.
            Err(ConnectionError::Io(error)) => {
                Err(certificate_rejection(&error).unwrap_or(ConnectionError::Io(error)))
            }
            Err(ConnectionError::AuthFailed(_) | ConnectionError::SecretRequired) if identity.is_some() => {
                Err(ConnectionError::NoCredential(invisible(secret)))
            }
            Err(error) => Err(error),
        }
    };
    // Outside the timeout, which a slow name server would use up.
    let mut resolved = None;
    if config.environment.connect.is_none() {
        stage.send_replace(Stage::Lookup);
        resolved = Some(config.sources.resolver.resolve(address).await);
        stage.send_replace(Stage::Connection);
    }
    let opening = async {
        if let Some(connect) = config.environment.connect {
            let mut stream = connect(&address.text).await.map_err(ConnectionError::Connect)?;
            let (server_info, first) = handshake(&mut stream, credentials, expected, stage).await?;
            return Ok(Dialled { stream: Stream::Simulated(stream), server_info, first });
        }
        let resolved = resolved.ok_or(ConnectionError::NoAddress)?;
        let outcome = tokio::select! {
            biased;
            outcome = first_success(resolved.addresses.iter().copied().map(attempt)) => outcome,
            // The known addresses may drop packets, as those of a deleted pod do.
            outcome = async { first_success(resolved.moved().await.into_iter().map(attempt)).await } => outcome,
        };
        match (outcome, resolved.error) {
            (Err(ConnectionError::NoAddress | ConnectionError::Connect(_)), Some(error)) => {
                Err(ConnectionError::Resolve(error))
            }
            (outcome, _) => outcome,
        }
    };
    let now = config.environment.now;
    let started = now();
    let is_late = || Duration::from_nanos(now().saturating_sub(started)) >= HANDSHAKE_TIMEOUT;
    match timeout(CONNECT_TIMEOUT, opening).await {
        // After a pause of this process, the server reports its own timeout as an authentication failure.
        Ok(outcome) if outcome.is_ok() || !is_late() => outcome,
        Ok(_) | Err(_) => Err(ConnectionError::Timeout(*stage.borrow())),
    }
}

/// Separates certificate and protocol errors, which are permanent, from IO errors during the handshake,
/// which may be transient.
fn tls_error(error: io::Error) -> ConnectionError {
    let refused = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    if let Some(rejection) = certificate_rejection(&error) {
        rejection
    } else if let Some(refused) = refused {
        ConnectionError::Tls(io::Error::new(error.kind(), Unverified(refused.clone())))
    } else if matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) {
        // A server that closes without reading the hello causes a reset.
        ConnectionError::ClosedBefore(Stage::Tls)
    } else {
        ConnectionError::Io(error)
    }
}

/// Interprets a TLS alert about the client certificate.
#[allow(clippy::wildcard_enum_match_arm)] // All other alerts have other causes.
fn certificate_rejection(error: &io::Error) -> Option<ConnectionError> {
    let rustls::Error::AlertReceived(alert) = error.get_ref()?.downcast_ref()? else { return None };
    Some(ConnectionError::CertificateRejected(match alert {
        AlertDescription::UnknownCA => {
            "it is not signed by a CA in --tls-client-ca, or an intermediate certificate is missing"
        }
        // An alert cannot tell an unsupported signature from one by another CA with a trusted name.
        AlertDescription::DecryptError => {
            "its chain has an unsupported key type or signature algorithm, such as P-521 or SHA-1, or it is not signed \
             by a CA in --tls-client-ca; the server log says which"
        }
        AlertDescription::CertificateExpired => "it has expired or is not valid yet",
        AlertDescription::UnsupportedCertificate => "its extended key usage must include clientAuth",
        AlertDescription::CertificateRequired => "none is set",
        AlertDescription::CertificateUnknown => {
            "its CA has a name constraint that is violated or unsupported, such as one on URIs, or it is a CA or X.509 \
             version 1 certificate, or has an unknown critical extension; the server log says which"
        }
        AlertDescription::BadCertificate => "see the server log",
        _ => return None,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_close_during_the_tls_handshake_suggests_a_connection_limit() {
        for kind in [io::ErrorKind::UnexpectedEof, io::ErrorKind::ConnectionReset] {
            assert!(tls_error(kind.into()).to_string().contains("connection limit"), "{kind}");
        }
    }
}
