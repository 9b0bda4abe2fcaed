//! Driver tests, using a socket that fails after a set number of bytes.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use ticketing_protocol::Extensions;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf, duplex};
use tokio::sync::{mpsc, oneshot};

use super::driver::{Driver, Socket};
use super::{Directory, Shared};
use crate::connection::{Caller, Command, Config, Credential, Response, ServerInfo, SessionHandle, Sources};
use crate::session::{Kind, LeaderNotice, Outcome, Reply as _, Request, UnansweredReason};
use crate::state::quota::{QuotaClass, Quotas};
use crate::system::clock::SECOND;
use crate::system::environment::{ByteStream, Environment};
use crate::types::connection_error::{At, ConnectionError};

/// Accepts `room` bytes, then fails or blocks. Reads are always pending.
#[derive(Debug)]
struct FaultySocket<const LEAKY: bool> {
    room: usize,
    step: usize,
    then_fail: bool,
    taken: Arc<Mutex<Vec<u8>>>,
    waker: Arc<Mutex<Option<Waker>>>,
}

impl<const LEAKY: bool> Socket for FaultySocket<LEAKY> {
    const FAILED_WRITE_MAY_LEAK: bool = LEAKY;
}

impl<const LEAKY: bool> AsyncRead for FaultySocket<LEAKY> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, _: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        *self.waker.lock().unwrap() = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl<const LEAKY: bool> AsyncWrite for FaultySocket<LEAKY> {
    fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let take = bytes.len().min(self.room).min(self.step);
        if take == 0 {
            return if self.then_fail {
                Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()))
            } else {
                Poll::Pending
            };
        }
        self.room -= take;
        self.taken.lock().unwrap().extend_from_slice(&bytes[..take]);
        Poll::Ready(Ok(take))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

fn shared() -> Arc<Shared> {
    shared_with(&["here:1"])
}

fn shared_with(addresses: &[&str]) -> Arc<Shared> {
    let environment = Environment::SYSTEM;
    let config = Config {
        drain_timeout: std::time::Duration::from_secs(5),
        sources: Sources::new(
            Credential::fixed(Vec::new()),
            Credential::fixed(None),
            Credential::fixed(None),
        ),
        expected_domain: None,
        client_name: String::new(),
        first_owner: 0,
        environment,
    };
    let directory = Directory::new(addresses.iter().map(|&address| address.into()), false);
    let (compensations, _) = mpsc::unbounded_channel();
    Arc::new(Shared::new(
        tokio::runtime::Handle::current(),
        None,
        config,
        directory,
        Quotas::new(100, compensations, environment.now),
    ))
}

fn session() -> (Arc<SessionHandle>, mpsc::UnboundedReceiver<Command>) {
    let server_info = ServerInfo { extensions: Extensions::FIRST, ..ServerInfo::default() };
    SessionHandle::new(0, "here:1".into(), server_info)
}

fn acquire(shared: &Arc<Shared>, handle: &SessionHandle, owner: u64) -> oneshot::Receiver<Response> {
    let (caller, response) = Caller::new(shared.quotas.admit(QuotaClass::Acquire).unwrap());
    let kind = Kind::Acquire { owner, wait_secs: u8::MAX, lease_secs: 10, limit: None };
    let request = Request::new("seat:12".into(), kind, shared.now() + 30 * SECOND);
    handle.send(Command::Submit(request, caller)).unwrap();
    response
}

fn is_unsent(response: &Response) -> bool {
    matches!(response, Response::Unsent(_))
}

fn is_lost(response: &Response) -> bool {
    matches!(response, Response::Unanswered(inner) if matches!(inner.why, UnansweredReason::Lost(_)))
}

/// The length of an acquire of "seat:12".
const FRAME: usize = 1 + 10 + 7 + 1;

/// Sends two acquires, `step` bytes per write, and fails the connection after `cut` bytes.
async fn cut_after<const LEAKY: bool>(cut: usize, step: usize) -> (Response, Response, usize) {
    let shared = shared();
    let (handle, queue) = session();
    let taken = Arc::default();
    let socket: FaultySocket<LEAKY> =
        FaultySocket { room: cut, step, then_fail: true, taken: Arc::clone(&taken), waker: Arc::default() };
    let driver = Driver::open(socket, b"", Arc::clone(&handle), queue, Arc::clone(&shared)).unwrap().unwrap();
    let (first, second) = (acquire(&shared, &handle, 1), acquire(&shared, &handle, 2));
    driver.await;
    assert!(shared.pick().is_none(), "a closed session is not routable");
    let responses = (first.await.unwrap(), second.await.unwrap());
    let taken = taken.lock().unwrap().len();
    (responses.0, responses.1, taken)
}

#[tokio::test]
async fn only_sent_requests_are_lost() {
    for step in [1, 5, usize::MAX] {
        for cut in 0..2 * FRAME {
            let (first, second, taken) = cut_after::<false>(cut, step).await;
            assert_eq!(taken, cut, "exactly the accepted bytes are written");
            assert!(if cut == 0 { is_unsent(&first) } else { is_lost(&first) }, "{cut}/{step}: {first:?}");
            assert!(
                if cut <= FRAME { is_unsent(&second) } else { is_lost(&second) },
                "{cut}/{step}: {second:?}"
            );
        }
    }
}

#[tokio::test]
async fn failed_write_that_may_have_leaked_loses_all_its_requests() {
    for cut in [0, 1, FRAME, FRAME + 1] {
        let (first, second, _) = cut_after::<true>(cut, usize::MAX).await;
        assert!(is_lost(&first) && is_lost(&second), "{cut}");
    }
}

#[tokio::test]
async fn dropped_driver_reports_correct_outcomes() {
    let shared = shared();
    let (handle, queue) = session();
    let socket: FaultySocket<false> = FaultySocket {
        room: FRAME,
        step: usize::MAX,
        then_fail: false,
        taken: Arc::default(),
        waker: Arc::default(),
    };
    let mut driver =
        Driver::open(socket, b"", Arc::clone(&handle), queue, Arc::clone(&shared)).unwrap().unwrap();
    let sent = acquire(&shared, &handle, 1);
    let offered = acquire(&shared, &handle, 2);
    let polled = Pin::new(&mut driver).poll(&mut Context::from_waker(Waker::noop()));
    assert!(polled.is_pending());
    let queued = acquire(&shared, &handle, 3);
    drop(driver);
    assert!(is_lost(&sent.await.unwrap()));
    assert!(is_unsent(&offered.await.unwrap()));
    assert!(is_unsent(&queued.await.unwrap()));
    let (caller, _response) = Caller::new(shared.quotas.admit(QuotaClass::Acquire).unwrap());
    let request = Request::new("k".into(), Kind::Release { token: 1 }, u64::MAX);
    assert!(handle.send(Command::Submit(request, caller)).is_err(), "the command queue is closed");
}

#[tokio::test]
async fn burst_wakes_the_task_once() {
    let shared = shared();
    let (handle, queue) = session();
    let socket: FaultySocket<false> = FaultySocket {
        room: usize::MAX,
        step: usize::MAX,
        then_fail: false,
        taken: Arc::default(),
        waker: Arc::default(),
    };
    let taken = Arc::clone(&socket.taken);
    let mut driver =
        Driver::open(socket, b"", Arc::clone(&handle), queue, Arc::clone(&shared)).unwrap().unwrap();
    let wakes = Arc::new(Wakes::default());
    let waker = Waker::from(Arc::clone(&wakes));
    let mut cx = Context::from_waker(&waker);
    assert!(Pin::new(&mut driver).poll(&mut cx).is_pending());
    let woken = wakes.0.load(std::sync::atomic::Ordering::SeqCst);
    let responses = (1..=64).map(|owner| acquire(&shared, &handle, owner)).collect::<Vec<_>>();
    assert_eq!(wakes.0.load(std::sync::atomic::Ordering::SeqCst) - woken, 1);
    assert!(Pin::new(&mut driver).poll(&mut cx).is_pending());
    assert_eq!(taken.lock().unwrap().len(), 64 * FRAME, "one poll sends them all");
    drop(responses);
}

#[derive(Default)]
struct Wakes(std::sync::atomic::AtomicUsize);

impl std::task::Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
    }
}

/// The caller may be on another thread and submit its next request immediately.
#[tokio::test]
async fn permit_is_released_with_the_final_response() {
    let shared = shared();
    let kind = Kind::Acquire { owner: 1, wait_secs: 1, lease_secs: 1, limit: None };
    let request = Request::new("k".into(), kind, u64::MAX);
    let error = Arc::new(At { address: "here:1".into(), what: ConnectionError::RuntimeShutdown });
    let unanswered = |why| Outcome::Unanswered { sent_at: 0, why };
    let ends = [
        (Outcome::TimedOut(None), 0),
        (Outcome::Busy, 0),
        (Outcome::Released, 0),
        (Outcome::NotHeld, 0),
        (Outcome::Place { place: 1, waiters: 1 }, 0),
        (unanswered(UnansweredReason::Lost(error)), 0),
        (unanswered(UnansweredReason::Overdue), 1),
    ];
    for (outcome, pending) in ends {
        let (mut caller, mut response) = Caller::new(shared.quotas.admit(QuotaClass::Acquire).unwrap());
        caller.notify(&request, outcome);
        let response = response.try_recv().unwrap();
        assert_eq!(shared.quotas.pending(QuotaClass::Acquire), pending, "{response:?}");
    }
}

#[tokio::test]
async fn dropped_tickets_have_a_separate_quota() {
    let shared = shared();
    let waiting = (0..16_384).map(|_| shared.quotas.admit(QuotaClass::Dropped).unwrap()).collect::<Vec<_>>();
    assert!(shared.quotas.admit(QuotaClass::Dropped).is_none());
    assert!(
        shared.quotas.admit(QuotaClass::Acquire).is_some()
            && shared.quotas.admit(QuotaClass::Release).is_some()
    );
    drop(waiting);
    assert!(shared.quotas.admit(QuotaClass::Dropped).is_some());
}

/// Otherwise the session would reject every request that the directory routes to it, in a busy loop.
#[tokio::test]
async fn stale_leadership_command_does_not_override_a_newer_notice() {
    let shared = shared_with(&["here:1", "there:1"]);
    let open = |connection: usize, address: &str| {
        let server_info = ServerInfo { own_address: Some(address.into()), ..ServerInfo::default() };
        SessionHandle::new(connection, address.into(), server_info)
    };
    let ((here, queue), (there, _commands)) = (open(0, "here:1"), open(1, "there:1"));
    let (socket, mut server) = duplex(1024);
    let socket: Box<dyn ByteStream> = Box::new(socket);
    let driver = Driver::open(socket, b"Lhere:1\n", Arc::clone(&here), queue, Arc::clone(&shared));
    let driver = driver.unwrap().unwrap();

    // The other server claims leadership. Before this session processes that, its own server reclaims it.
    shared.directory.opened(&there, Some(LeaderNotice::Leader("there:1".into()))).unwrap();
    server.write_all(b"Lthere:1\nLhere:1\n").await.unwrap();
    tokio::spawn(driver);
    tokio::task::yield_now().await;
    let _response = acquire(&shared, &here, 1);
    assert_eq!(server.read_u8().await.unwrap(), b'A');
}
