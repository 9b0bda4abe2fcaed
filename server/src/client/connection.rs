//! The life of a connection: TLS, handshake, session. Each has its own task, so
//! that nothing that a client does or leaves undone holds the accept loop up.

use std::net::SocketAddr;
use std::sync::Arc;

use socket2::{SockRef, TcpKeepalive};
use ticketing_protocol::Reason;
use ticketing_protocol::limits::{HANDSHAKE_TIMEOUT, REFUSAL_DELAY};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_rustls::TlsAcceptor;
use tracing::{debug, warn};

use crate::client::addresses::Client;
use crate::client::admission::Admission;
use crate::client::closing::refuse;
use crate::client::handshake::{Authenticated, HandshakeError, authenticate};
use crate::client::mailbox::Mailbox;
use crate::client::output::Transport;
use crate::client::refusals::RefusalKind;
use crate::client::session::Session;
use crate::counters::Counted;
use crate::credentials::Current;
use crate::phase::{Phase, reached};
use crate::shared::Shared;
use crate::status::Status;

/// A connection that was accepted and has not authenticated yet.
pub(crate) struct Accepted {
    pub(crate) peer: SocketAddr,
    pub(crate) at: Instant,
    /// Counts it among all connections.
    pub(crate) counted: Counted,
    /// Its permit for the handshake.
    pub(crate) admission: Admission,
}

/// Serves a connection until it ends.
pub(crate) async fn serve(tcp: TcpStream, accepted: Accepted, shared: Arc<Shared>) {
    if let Err(error) = tune(&tcp) {
        debug!(peer = %accepted.peer, %error, "the connection ended before it began");
        return;
    }
    let Ok(local) = tcp.local_addr() else { return };
    let own_address = shared.advertise.clone().unwrap_or_else(|| local.to_string());
    let current = shared.credentials.current();
    let Some(tls) = current.tls.clone() else {
        // In boxes, so that a plain connection does not pay for the memory of one under TLS.
        return Box::pin(serve_stream(tcp, accepted, shared, current, own_address)).await;
    };
    let handshake = Box::pin(TlsAcceptor::from(tls).accept(tcp));
    let problem = match timeout_at(accepted.at + HANDSHAKE_TIMEOUT, handshake).await {
        Ok(Ok(stream)) => {
            return Box::pin(serve_stream(stream, accepted, shared, current, own_address)).await;
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => "it took too long".to_owned(),
    };
    shared.counters.tls_failures.add(1);
    if shared.may_log(RefusalKind::Tls) {
        warn!(peer = %accepted.peer, problem, "a TLS handshake failed (a client without TLS, or one that does not trust the certificate?)");
    }
}

/// Bytes that the system takes from us before it has sent them: what it has
/// taken cannot be taken back, and a client that reads slowly shows that it reads.
#[cfg(any(target_os = "linux", target_os = "android"))]
const UNSENT_BYTES: u32 = 64 * 1024;

/// A peer that vanished without a word is noticed within about 10 seconds.
fn tune(tcp: &TcpStream) -> std::io::Result<()> {
    use std::time::Duration;

    let socket = SockRef::from(tcp);
    socket.set_tcp_nodelay(true)?;
    let keep_alive =
        TcpKeepalive::new().with_time(Duration::from_secs(5)).with_interval(Duration::from_secs(2));
    #[cfg(not(target_os = "windows"))]
    let keep_alive = keep_alive.with_retries(3);
    socket.set_tcp_keepalive(&keep_alive)?;
    #[cfg(any(target_os = "linux", target_os = "android"))]
    {
        socket.set_tcp_user_timeout(Some(Duration::from_secs(10)))?;
        socket.set_tcp_notsent_lowat(UNSENT_BYTES)?;
    }
    Ok(())
}

/// Why a client is refused, and after what pause.
enum Refusal {
    AtOnce(Reason),
    AfterAPause(Reason),
    /// After a pause too; with what is worth a line in the log.
    Unproved(RefusalKind, &'static str),
    /// There is nobody to refuse.
    Gone,
}

/// Serves a client from its handshake to its end.
pub(crate) async fn serve_stream<S: Transport>(
    mut stream: S,
    accepted: Accepted,
    shared: Arc<Shared>,
    current: Current,
    own_address: String,
) {
    let Accepted { peer, at, counted, admission } = accepted;
    let (reason, pause) = match handshake(&mut stream, &shared, &current, &own_address, at).await {
        Ok(authenticated) => {
            drop((admission, current));
            shared.counters.authenticated.add(1);
            let mailbox = Arc::new(Mailbox::new(shared.next_conn(), authenticated.extensions));
            debug!(%peer, conn = mailbox.id.0, extensions = ?authenticated.extensions, "a session begins");
            let client =
                Client { address: peer, name: authenticated.name, owner_prefix: authenticated.owner_prefix };
            // In a box, as nobody needs them before the end.
            let guards = Box::new((shared.addresses.opened(mailbox.id, client), counted));
            let stopping = reached(&shared.phase, Phase::Ending);
            let session = Session::new(stream, mailbox, Arc::clone(&shared), own_address);
            session.run(authenticated.pipelined, stopping).await;
            debug!(conn = guards.0.connection().0, "a session ended");
            drop(guards);
            return;
        }
        Err(Refusal::Gone) => return,
        Err(Refusal::AtOnce(reason)) => (reason, false),
        Err(Refusal::AfterAPause(reason)) => (reason, true),
        Err(Refusal::Unproved(sort, what)) => {
            if shared.may_log(sort) {
                warn!(%peer, "{what} (more such lines are left out for a while)");
            }
            (Reason::AuthFailed, true)
        }
    };
    if pause {
        // Published clients come back without a pause.
        sleep(REFUSAL_DELAY).await;
    }
    // What is left to do for it keeps nobody out who could authenticate.
    drop(admission);
    shared.counters.errors(reason).add(1);
    refuse(stream, reason).await;
}

/// The handshake, if the server takes clients at all.
async fn handshake<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    shared: &Shared,
    current: &Current,
    own_address: &str,
    accepted_at: Instant,
) -> Result<Box<Authenticated>, Refusal> {
    if *shared.phase.borrow() >= Phase::Draining {
        return Err(Refusal::AtOnce(Reason::ShuttingDown));
    }
    let Status { domain, node, .. } = shared.status.borrow().clone();
    let deadline = accepted_at + HANDSHAKE_TIMEOUT;
    let outcome = tokio::select! {
        biased;
        outcome = authenticate(stream, (domain, node, shared.run), own_address, shared.offered, &current.secrets, deadline) => outcome,
        () = reached(&shared.phase, Phase::Ending) => return Err(Refusal::AtOnce(Reason::ShuttingDown)),
    };
    match outcome {
        Ok(_) if *shared.phase.borrow() == Phase::Grace => Err(Refusal::AfterAPause(Reason::NotActive)),
        // It takes part in nothing, or in something else than a moment ago.
        Ok(_) if domain.is_none() || shared.status.borrow().domain != domain => {
            Err(Refusal::AfterAPause(Reason::NotActive))
        }
        Ok(authenticated) => Ok(authenticated),
        Err(HandshakeError::Wrong) if current.secrets.are_needed() => Err(Refusal::Unproved(
            RefusalKind::Unproved,
            "a client did not prove that it knows the client secret",
        )),
        Err(HandshakeError::Wrong) => Err(Refusal::Unproved(
            RefusalKind::Unproved,
            "the handshake of a client was wrong (has it a client secret? this server asks for none)",
        )),
        Err(HandshakeError::Late) => {
            Err(Refusal::Unproved(RefusalKind::Silent, "a client did not answer the greeting in time"))
        }
        Err(HandshakeError::Gone) => Err(Refusal::Gone),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};

    use super::*;
    use crate::client::admission::AdmissionQueue;
    use crate::testing::shared;

    async fn accepted(shared: &Arc<Shared>) -> Accepted {
        Accepted {
            peer: SocketAddr::from(([127, 0, 0, 1], 1)),
            at: Instant::now(),
            counted: shared.counters.count(|counters| &counters.connections),
            admission: AdmissionQueue::new(1).admit(&shared.counters).await.unwrap(),
        }
    }

    /// A client of a server in this phase.
    async fn client(phase: Phase) -> (DuplexStream, Arc<Shared>) {
        let (shared, inbox) = shared();
        // The driver of these tests listens and does nothing.
        tokio::spawn(async move {
            let mut inbox = inbox;
            while inbox.recv().await.is_some() {}
        });
        shared.phase.send_replace(phase);
        let (client, server) = duplex(1024);
        let (current, accepted) = (shared.credentials.current(), accepted(&shared).await);
        tokio::spawn(serve_stream(server, accepted, Arc::clone(&shared), current, "me:1".to_owned()));
        (client, shared)
    }

    async fn line(client: &mut DuplexStream) -> String {
        let mut line = Vec::new();
        loop {
            match client.read_u8().await.unwrap() {
                b'\n' => return String::from_utf8(line).unwrap(),
                byte => line.push(byte),
            }
        }
    }

    async fn answer(client: &mut DuplexStream, secret: &[u8]) {
        let greeting = line(client).await;
        let (_, nonce) = greeting.split_once(' ').unwrap();
        let mut line = Vec::new();
        ticketing_protocol::handshake::encode_response(secret, nonce, false, &mut line);
        client.write_all(&line).await.unwrap();
    }

    async fn expect_end(client: &mut DuplexStream, text: &str) {
        let mut rest = String::new();
        client.read_to_string(&mut rest).await.unwrap();
        assert_eq!(rest, text);
    }

    /// Ten thousand idle connections are ten thousand of these.
    #[tokio::test]
    async fn a_connection_takes_little_memory() {
        let (shared, _inbox) = shared();
        let (_client, server) = duplex(1);
        let current = shared.credentials.current();
        let connection =
            serve_stream(server, accepted(&shared).await, Arc::clone(&shared), current, String::new());
        assert!(size_of_val(&connection) <= 2048, "{} bytes", size_of_val(&connection));
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_frame_says_that_the_session_is_open() {
        let (mut client, shared) = client(Phase::Serving).await;
        assert_eq!(shared.counters.unauthenticated.get(), 1);
        answer(&mut client, b"").await;
        assert_eq!(line(&mut client).await, "Lme:1");
        assert_eq!((shared.counters.unauthenticated.get(), shared.counters.connections.get()), (0, 1));
        client.shutdown().await.unwrap();
        expect_end(&mut client, "").await;
        drop(client);
        sleep(Duration::from_millis(1)).await;
        assert_eq!(shared.counters.connections.get(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_client_is_told_after_a_pause() {
        let (mut client, shared) = client(Phase::Serving).await;
        let start = Instant::now();
        answer(&mut client, b"wrong").await;
        expect_end(&mut client, "Eauth_failed\n").await;
        assert_eq!(start.elapsed(), REFUSAL_DELAY);
        assert_eq!(shared.counters.errors(Reason::AuthFailed).get(), 1);
        assert_eq!(shared.counters.authenticated.get(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_is_silent_to_the_end_takes_no_place_of_others_for_longer() {
        let (_client, shared) = client(Phase::Serving).await;
        let start = Instant::now();
        while shared.counters.unauthenticated.get() > 0 {
            sleep(Duration::from_millis(10)).await;
        }
        let took = start.elapsed();
        let most = HANDSHAKE_TIMEOUT + REFUSAL_DELAY;
        assert!(took >= most && took <= most + Duration::from_millis(100), "{took:?}");
        // It still is a connection, which does not read what it is told.
        assert_eq!(shared.counters.connections.get(), 1);
        sleep(crate::client::closing::LINGER).await;
        assert_eq!(shared.counters.connections.get(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_is_served_before_old_leases_have_run_out() {
        let (mut client, _hub) = client(Phase::Grace).await;
        let start = Instant::now();
        answer(&mut client, b"").await;
        expect_end(&mut client, "Enot_active\n").await;
        assert_eq!(start.elapsed(), REFUSAL_DELAY);
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_that_takes_part_in_nothing_says_so_after_the_handshake() {
        let (mut client, shared) = client(Phase::Serving).await;
        shared.status.send_modify(|status| status.domain = None);
        let start = Instant::now();
        answer(&mut client, b"").await;
        expect_end(&mut client, "Enot_active\n").await;
        assert_eq!(start.elapsed(), REFUSAL_DELAY);
    }

    #[tokio::test(start_paused = true)]
    async fn a_draining_server_does_not_even_greet() {
        let (mut newcomer, _hub) = client(Phase::Draining).await;
        expect_end(&mut newcomer, "Eshutting_down\n").await;

        let (mut unauthenticated, shared) = client(Phase::Serving).await;
        line(&mut unauthenticated).await;
        shared.phase.send_replace(Phase::Ending);
        expect_end(&mut unauthenticated, "Eshutting_down\n").await;
    }
}
