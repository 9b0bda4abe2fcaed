//! Connections that fail while grants are being written. A grant that may have been sent must stay held.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};

use rustls::pki_types::PrivateKeyDer;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use ticketing_protocol::frame::ResponseDecoder;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

use super::*;
use crate::testing::shared;

/// A stream that fails after it has accepted `takes` more bytes.
struct Breaking {
    stream: DuplexStream,
    takes: Arc<AtomicUsize>,
}

impl Transport for Breaking {
    const FAILED_WRITE_MAY_SEND: bool = false;
}

impl AsyncRead for Breaking {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Breaking {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let takes = self.takes.load(Ordering::Relaxed).min(bytes.len());
        if takes == 0 {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        let taken = ready!(Pin::new(&mut self.stream).poll_write(cx, &bytes[..takes]))?;
        self.takes.fetch_sub(taken, Ordering::Relaxed);
        Poll::Ready(Ok(taken))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Returns the server's stream, the client's stream, and the byte budget, which starts unlimited.
fn plain() -> (Breaking, DuplexStream, Arc<AtomicUsize>) {
    let takes = Arc::new(AtomicUsize::new(usize::MAX));
    let (client, stream) = duplex(AMPLE_CAPACITY);
    (Breaking { stream, takes: Arc::clone(&takes) }, client, takes)
}

/// The two ends of a TLS connection.
struct Tls {
    acceptor: TlsAcceptor,
    connector: TlsConnector,
}

impl Tls {
    fn new() -> Self {
        let own = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        #[allow(deprecated)] // Since rustls 0.23.48. client-core/Cargo.toml explains the choice of `ring`.
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let key = PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
        let server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![own.cert.der().clone()], key)
            .unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(own.cert.der().clone()).unwrap();
        let client = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        Self { acceptor: Arc::new(server).into(), connector: Arc::new(client).into() }
    }

    async fn connect(
        &self,
    ) -> (server::TlsStream<Breaking>, client::TlsStream<DuplexStream>, Arc<AtomicUsize>) {
        let (stream, client, takes) = plain();
        let connecting = self.connector.connect("localhost".try_into().unwrap(), client);
        let (server, client) = tokio::join!(self.acceptor.accept(stream), connecting);
        (server.unwrap(), client.unwrap(), takes)
    }
}

/// The delivery outcome of a set of grants.
#[derive(Debug, Default)]
struct Delivery {
    /// The tokens that the client received.
    arrived: Vec<u64>,
    returned: Vec<u64>,
    /// Bytes that the stream accepted, counted from the first grant.
    taken: usize,
}

/// Grants locks on a connection that fails after `cut` more bytes.
async fn grant<S, C>(
    (stream, mut client, takes): (S, C, Arc<AtomicUsize>),
    grants: u64,
    cut: usize,
) -> Delivery
where
    S: Transport + Send + 'static,
    C: AsyncRead + Unpin,
{
    let (shared, mut driver) = shared();
    let mailbox = Arc::new(Mailbox::new(ConnId(1), Extensions::NONE));
    let session = Session::new(stream, Arc::clone(&mailbox), Arc::clone(&shared), "me:1".to_owned());
    let (stop, stopped) = oneshot::channel::<()>();
    let session = tokio::spawn(session.run(acquire(1, 0, "k"), async {
        let _ = stopped.await;
    }));
    assert!(matches!(driver.recv().await, Some(Message::Requests(..))));
    settle().await;

    takes.store(cut, Ordering::Relaxed);
    let mut answers = mailbox.writer(None);
    for token in 1..=grants {
        answers.push(granted(token)).unwrap();
    }
    [answers.done(), mailbox.served()].into_iter().flatten().for_each(std::task::Waker::wake);
    settle().await;
    let taken = cut - takes.load(Ordering::Relaxed);
    drop(stop);
    session.await.unwrap();

    let mut delivery = Delivery { taken, ..Delivery::default() };
    while let Ok(message) = driver.try_recv() {
        if let Message::Undelivered(grants) = message {
            delivery.returned.extend(grants.iter().map(|grant| grant.token));
        }
    }
    let mut bytes = Vec::new();
    // EOF without TLS `close_notify` is an error, reported after the received data.
    let _ = client.read_to_end(&mut bytes).await;
    let read = ResponseDecoder::with(Extensions::NONE).feed(&bytes, |frame| {
        if let Response::Granted { token, .. } = frame {
            delivery.arrived.push(token);
        }
    });
    read.unwrap();
    delivery
}

#[tokio::test(start_paused = true)]
async fn plain_tcp_returns_exactly_the_unsent_grants() {
    let frame = granted_frame(1).len();
    for cut in 0..3 * frame {
        let delivery = grant(plain(), 3, cut).await;
        assert_eq!(delivery.taken, cut);
        assert_eq!(delivery.arrived, (1..=cut / frame).map(|token| token as u64).collect::<Vec<_>>());
        let begun = cut.div_ceil(frame) as u64;
        assert_eq!(delivery.returned, (begun + 1..=3).collect::<Vec<_>>(), "after {cut} bytes");
    }
}

#[tokio::test(start_paused = true)]
async fn tls_returns_no_grant_from_a_partly_sent_record() {
    let tls = Tls::new();
    let whole = grant(tls.connect().await, 3, usize::MAX).await.taken;
    assert!(whole > 3 * granted_frame(1).len());
    for cut in 1..whole {
        let delivery = grant(tls.connect().await, 3, cut).await;
        assert_eq!(delivery.taken, cut);
        assert_eq!(delivery.returned, [0; 0], "after {cut} of {whole} bytes");
    }
}

#[tokio::test(start_paused = true)]
async fn tls_never_returns_a_grant_that_arrived() {
    let (tls, grants) = (Tls::new(), 2_000);
    let whole = grant(tls.connect().await, grants, usize::MAX).await.taken;
    let mut arrived = 0;
    for part in 1..20 {
        let delivery = grant(tls.connect().await, grants, whole * part / 20).await;
        assert!(delivery.returned.iter().all(|token| !delivery.arrived.contains(token)), "{part}/20");
        arrived += delivery.arrived.len();
    }
    assert!(arrived > 0, "whole records arrived before the connection broke");
}
