//! A scriptable test node.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use ticketing_peer::{
    Call, CallResult, ClusterId, Config, Handler, Limits, Link, Peer, PeerIdentity, Refusal, Reply, Secret,
    Service,
};
use ticketing_test_support::free_addr;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::logs;

pub(crate) const SECRET: &[u8] = b"the secret of the test cluster";
pub(crate) const CLUSTER: ClusterId = ClusterId([0x5a; 16]);
pub(crate) const ONE: PeerIdentity = PeerIdentity { cluster: CLUSTER, node: 1 };
pub(crate) const TWO: PeerIdentity = PeerIdentity { cluster: CLUSTER, node: 2 };
pub(crate) const THREE: PeerIdentity = PeerIdentity { cluster: CLUSTER, node: 3 };

/// Responds with the request body.
pub(crate) const ECHO: u8 = 1;
/// Holds the call until the test responds.
pub(crate) const HOLD: u8 = 2;
/// Fails with the request body as the message.
pub(crate) const FAIL: u8 = 3;
/// Drops the call without a response.
pub(crate) const DROP: u8 = 4;
/// Responds with the number of bytes given in the body (u32 LE).
pub(crate) const SIZED: u8 = 5;
/// Responds after the number of milliseconds given in the body (u32 LE).
pub(crate) const SLOW: u8 = 6;

/// The default limits, with connection timeouts that a busy machine cannot trigger.
pub(crate) fn test_limits() -> Limits {
    let timeout = Duration::from_secs(120);
    Limits { handshake_timeout: timeout, connect_timeout: timeout, ..Default::default() }
}

pub(crate) fn config() -> Config {
    Config { secret: Secret::new(SECRET).unwrap(), tls: None, limits: test_limits() }
}

pub(crate) fn limited(limits: Limits) -> Config {
    Config { limits, ..config() }
}

/// A deadline that is generous on any machine.
pub(crate) fn soon() -> Instant {
    Instant::now() + Duration::from_secs(30)
}

pub(crate) fn within(ms: u64) -> Instant {
    Instant::now() + Duration::from_millis(ms)
}

/// Awaits a future that must complete, and fails the test instead of hanging.
pub(crate) async fn settled<T>(what: impl Future<Output = T>) -> T {
    timeout(Duration::from_secs(60), what).await.expect("timed out")
}

/// Waits for a condition, and fails the test instead of hanging.
pub(crate) async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let limit = soon();
    while !condition() {
        assert!(Instant::now() < limit, "timed out waiting for {what}");
        sleep(Duration::from_millis(2)).await;
    }
}

/// The node's identity, and a record of its connections and calls.
#[derive(Default)]
pub(crate) struct State {
    pub(crate) me: Mutex<PeerIdentity>,
    pub(crate) refusal: Mutex<Option<Refusal>>,
    pub(crate) links: Mutex<Vec<Link>>,
    pub(crate) open: AtomicUsize,
    pub(crate) bodies: Mutex<Vec<Bytes>>,
    pub(crate) held: Mutex<Vec<Reply>>,
}

impl State {
    pub(crate) fn links(&self) -> usize {
        self.links.lock().unwrap().len()
    }

    pub(crate) fn open(&self) -> usize {
        self.open.load(Ordering::SeqCst)
    }

    pub(crate) fn calls(&self) -> usize {
        self.bodies.lock().unwrap().len()
    }

    pub(crate) fn held(&self) -> usize {
        self.held.lock().unwrap().len()
    }
}

struct TestService(Arc<State>);

impl Service for TestService {
    fn identity(&self) -> PeerIdentity {
        *self.0.me.lock().unwrap()
    }

    fn admit(&self, _: PeerIdentity, _: PeerIdentity) -> Result<(), Refusal> {
        self.0.refusal.lock().unwrap().map_or(Ok(()), Err)
    }

    fn connected(&self, link: Link) -> Box<dyn Handler> {
        self.0.links.lock().unwrap().push(link);
        self.0.open.fetch_add(1, Ordering::SeqCst);
        Box::new(Connection(Arc::clone(&self.0)))
    }
}

struct Connection(Arc<State>);

impl Handler for Connection {
    fn call(&mut self, call: Call) {
        let Call { kind, mut body, reply } = call;
        self.0.bodies.lock().unwrap().push(body.clone());
        match kind {
            ECHO => reply.send(body),
            HOLD => self.0.held.lock().unwrap().push(reply),
            FAIL => reply.fail(std::str::from_utf8(&body).unwrap()),
            DROP => drop(reply),
            SIZED => reply.send(vec![7; body.get_u32_le() as usize]),
            SLOW => {
                tokio::spawn(async move {
                    sleep(Duration::from_millis(body.clone().get_u32_le().into())).await;
                    reply.send(body);
                });
            }
            kind => reply.fail(&format!("unknown kind {kind}")),
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Ordering::SeqCst);
    }
}

/// A listening node.
pub(crate) struct Node {
    pub(crate) at: SocketAddr,
    pub(crate) state: Arc<State>,
    stop: oneshot::Sender<()>,
    serving: JoinHandle<()>,
}

impl Node {
    /// Starts node 2 on a port that no other test reuses after it has stopped.
    pub(crate) async fn start(config: Config) -> Self {
        Self::listen(TWO, config, TcpListener::bind(free_addr()).await.unwrap())
    }

    pub(crate) fn listen(me: PeerIdentity, config: Config, listener: TcpListener) -> Self {
        logs::listen();
        let state = Arc::new(State { me: Mutex::new(me), ..State::default() });
        let at = listener.local_addr().unwrap();
        let (stop, stopped) = oneshot::channel();
        let service = Arc::new(TestService(Arc::clone(&state)));
        let serving = ticketing_peer::serve(listener, service, config, async {
            let _ = stopped.await;
        });
        Self { at, state, stop, serving: tokio::spawn(serving) }
    }

    /// A peer handle through which node 1 calls this node.
    pub(crate) fn peer(&self, config: Config) -> Peer {
        peer_at(self.at, config)
    }

    /// Stops the node, waits for its tasks, and returns its state.
    pub(crate) async fn stop(self) -> Arc<State> {
        self.stop.send(()).unwrap();
        self.serving.await.unwrap();
        self.state
    }
}

pub(crate) fn peer_at(at: SocketAddr, config: Config) -> Peer {
    logs::listen();
    Peer::new(at.to_string(), ONE, TWO, config)
}

pub(crate) async fn echo(peer: &Peer, body: &'static str) -> CallResult {
    settled(peer.call(ECHO, body, soon())).await
}
