//! A server that a test scripts frame by frame.

use std::collections::VecDeque;

use ticketing_protocol::frame::{self, RequestDecoder, Response};
use ticketing_protocol::handshake::{self, Domain, Greeting};
use ticketing_protocol::{Extensions, Key};
use ticketing_test_support::free_addr;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, DuplexStream};
use tokio::net::TcpListener;
use tokio::sync::Mutex;
use tokio::sync::mpsc::UnboundedReceiver;

use super::{TIMEOUT, secs, simulated, soon};

pub(crate) const NONCE: &str = "AAAAAAAAAAAAAAAAAAAAAA";

/// A decoded client request that owns its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Request {
    Acquire { wait: u8, lease: u8, owner: u64, key: String },
    Release { token: u64, key: String },
    DeferRelease { token: u64, delay_ms: u64 },
    Cancel { owner: u64, key: String },
    Place { owner: u64, key: String },
    Verify { owner: u64, key: String },
    Attach { lease: u8, owner: u64, key: String },
    Renew { lease: u8, token: u64, key: String },
    AcquireWithLimit { wait: u8, owner: u64, limit: u16 },
    Extend { wait: u8, owner: u64, limit: u16 },
    Declare { token: u64, value: String },
    Observe { wait: u8, id: u64, seen: u64 },
    Adopt { token: u64, owner: u64 },
}

pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

/// A scripted server that listens on one address.
pub(crate) struct Scripted {
    listener: Listener,
    pub(crate) address: String,
}

enum Listener {
    Tcp(TcpListener),
    Simulated(Mutex<UnboundedReceiver<DuplexStream>>),
}

/// The server's side of the handshake.
#[derive(Clone, Debug)]
pub(crate) struct Intro {
    pub(crate) greeting: String,
    pub(crate) extensions: Extensions,
    /// The address in the initial `L` frame, or `None` to send no initial frame.
    pub(crate) leader: Option<String>,
}

impl Intro {
    /// A leader that advertises the address `name` and offers extension 1.
    pub(crate) fn leader(name: &str) -> Self {
        Self::follower(name, name)
    }

    /// A server that advertises the address `name`, offers extension 1 and reports `leader` as the leader.
    pub(crate) fn follower(name: &str, leader: &str) -> Self {
        let greeting = Greeting { own_address: Some(name), nonce: NONCE, ..Greeting::default() };
        Self::offering(&greeting, Extensions::FIRST, leader)
    }

    /// A leader that preserves queue positions across reconnects.
    pub(crate) fn with_reattach(name: &str) -> Self {
        let greeting = Greeting { own_address: Some(name), nonce: NONCE, ..Greeting::default() };
        Self::offering(&greeting, Extensions::PLACES, name)
    }

    /// A leader that supports lease renewal.
    pub(crate) fn with_renewals(name: &str) -> Self {
        let greeting = Greeting { own_address: Some(name), nonce: NONCE, ..Greeting::default() };
        Self::offering(&greeting, Extensions::RENEWALS, name)
    }

    /// A leader that supports renewal and deferred releases.
    pub(crate) fn with_deferrals(name: &str) -> Self {
        let greeting = Greeting { own_address: Some(name), nonce: NONCE, ..Greeting::default() };
        Self::offering(&greeting, Extensions::RENEWALS.union(Extensions::DEFERRALS), name)
    }

    /// A leader with every extension.
    pub(crate) fn complete(name: &str) -> Self {
        let greeting = Greeting { own_address: Some(name), nonce: NONCE, ..Greeting::default() };
        Self::offering(&greeting, Extensions::CURRENT, name)
    }

    /// A leader at which a multi-lock acquire sends one key at a time.
    pub(crate) fn without_chains(name: &str) -> Self {
        let greeting = Greeting { own_address: Some(name), nonce: NONCE, ..Greeting::default() };
        let extensions = Extensions::PLACES.union(Extensions::ELECTIONS).union(Extensions::REVOCATIONS);
        Self::offering(&greeting, extensions, name)
    }

    /// A standalone server process. The zero domain means that it has no data directory.
    pub(crate) fn standalone(name: &str, domain: Domain, run: u32) -> Self {
        let intro = Self::member(name, name, domain);
        Self { greeting: intro.greeting.replace(' ', &format!(";run={run:08x} ")), ..intro }
    }

    fn offering(greeting: &Greeting<'_>, extensions: Extensions, leader: &str) -> Self {
        let mut line = Vec::new();
        greeting.encode(extensions, None, false, &mut line);
        Self { greeting: String::from_utf8(line).unwrap(), extensions, leader: Some(leader.to_owned()) }
    }

    /// Like [`Self::follower`], for a member of the cluster with this fencing domain.
    pub(crate) fn member(name: &str, leader: &str, domain: Domain) -> Self {
        let greeting =
            Greeting { domain: Some(domain), own_address: Some(name), nonce: NONCE, ..Greeting::default() };
        Self::offering(&greeting, Extensions::FIRST, leader)
    }

    /// Base protocol version 1: no greeting fields and no initial frame.
    pub(crate) fn base() -> Self {
        let greeting = Greeting { nonce: NONCE, ..Greeting::default() };
        Self { leader: None, ..Self::offering(&greeting, Extensions::NONE, "") }
    }
}

impl Scripted {
    /// Listens on the simulated network.
    pub(crate) fn listen() -> Self {
        Self::listen_on(simulated::new_address())
    }

    pub(crate) fn listen_on(address: String) -> Self {
        Self { listener: Listener::Simulated(simulated::listen(&address).into()), address }
    }

    /// Listens on a loopback TCP port.
    pub(crate) async fn bind() -> Self {
        // Do not reuse another test's port, because its client may still be reconnecting.
        let listener = TcpListener::bind(free_addr()).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        Self { listener: Listener::Tcp(listener), address }
    }

    /// Accepts a connection without performing the handshake.
    pub(crate) async fn accept_raw(&self) -> Box<dyn Stream> {
        match &self.listener {
            Listener::Tcp(listener) => {
                let (stream, _) = soon("a connection", listener.accept()).await.unwrap();
                stream.set_nodelay(true).unwrap();
                Box::new(stream)
            }
            Listener::Simulated(listener) => {
                Box::new(soon("a connection", listener.lock().await.recv()).await.unwrap())
            }
        }
    }

    /// Accepts a connection and performs the handshake.
    pub(crate) async fn accept(&self, intro: &Intro) -> Peer {
        Peer::greet(self.accept_raw().await, intro).await
    }

    /// Accepts a connection as the leader, with extension 1.
    pub(crate) async fn accept_leading(&self) -> Peer {
        self.accept(&Intro::leader(&self.address)).await
    }
}

/// The server's end of one connection.
pub(crate) struct Peer {
    stream: Box<dyn Stream>,
    decoder: RequestDecoder,
    requests: VecDeque<Request>,
    /// The owners of the chained acquires that have arrived. They are not among `requests`, because a test that leaves
    /// the first acquire of a chain waiting need not respond to them.
    pub(crate) links: Vec<u64>,
}

impl Peer {
    /// Performs the server's side of the handshake. The token is not verified.
    pub(crate) async fn greet(mut stream: Box<dyn Stream>, intro: &Intro) -> Self {
        stream.write_all(intro.greeting.as_bytes()).await.unwrap();
        stream.flush().await.unwrap();
        let mut response = Vec::new();
        while response.last() != Some(&b'\n') {
            response.push(soon("a response", stream.read_u8()).await.unwrap());
        }
        response.pop();
        let extensions = handshake::Response::parse(&response).unwrap().extensions;
        assert_eq!(extensions, intro.extensions, "the client must accept the offered extensions");
        let decoder = RequestDecoder::with(extensions);
        let mut peer = Self { stream, decoder, requests: VecDeque::new(), links: Vec::new() };
        if let Some(leader) = &intro.leader {
            peer.send(Response::Leader { address: leader }).await;
        }
        peer
    }

    pub(crate) async fn send(&mut self, message: Response<'_>) {
        let mut bytes = Vec::new();
        message.encode(&mut bytes);
        self.send_raw(&bytes).await;
    }

    pub(crate) async fn send_raw(&mut self, bytes: &[u8]) {
        // Write errors are ignored: the test decides whether a disconnect is a failure.
        let _ = self.stream.write_all(bytes).await;
        let _ = self.stream.flush().await;
    }

    pub(crate) async fn grant(&mut self, owner: u64, token: u64, ends_ms: u32, key: &str) {
        let key = Key::new(key).unwrap();
        self.send(Response::GrantedUntil { token, owner, ends_ms, key }).await;
    }

    pub(crate) async fn busy(&mut self, owner: u64, key: &str) {
        self.send(Response::Busy { owner, key: Key::new(key).unwrap() }).await;
    }

    pub(crate) async fn released(&mut self, token: u64, key: &str) {
        self.send(Response::Released { token, key: Key::new(key).unwrap() }).await;
    }

    pub(crate) async fn not_held(&mut self, token: u64, key: &str) {
        self.send(Response::NotHeld { token, key: Key::new(key).unwrap() }).await;
    }

    pub(crate) async fn renewed(&mut self, token: u64, ends_ms: u32, key: &str) {
        self.send(Response::Renewed { token, ends_ms, key: Key::new(key).unwrap() }).await;
    }

    /// Returns the next request, or `None` if the client closed the connection.
    pub(crate) async fn next_or_end(&mut self) -> Option<Request> {
        loop {
            if let Some(request) = self.requests.pop_front() {
                return Some(request);
            }
            let mut bytes = [0; 4096];
            let count = match self.stream.read(&mut bytes).await {
                Ok(0) | Err(_) => return None,
                Ok(count) => count,
            };
            let receive = |message: frame::Request<'_>| match message {
                frame::Request::ChainedAcquire { owner, .. } => self.links.push(owner),
                other => self.requests.push_back(to_request(other)),
            };
            self.decoder.feed(&bytes[..count], receive).unwrap();
        }
    }

    /// Returns the next request, however late, and sends keep-alives meanwhile.
    pub(crate) async fn next_alive(&mut self) -> Request {
        loop {
            if let Ok(request) = tokio::time::timeout(secs(1), self.next_or_end()).await {
                return request.expect("the client closed the connection");
            }
            self.send_raw(b"\n").await;
        }
    }

    pub(crate) async fn next(&mut self) -> Request {
        soon("a request", self.next_or_end()).await.expect("the client closed the connection")
    }

    /// Expects an acquire and returns its owner.
    pub(crate) async fn next_acquire(&mut self) -> u64 {
        match self.next().await {
            Request::Acquire { owner, .. } => owner,
            other => panic!("expected an acquire, got {other:?}"),
        }
    }

    /// Expects an `S` acquire with this limit and returns its owner.
    pub(crate) async fn next_with_limit(&mut self, expected: u16) -> u64 {
        match self.next().await {
            Request::AcquireWithLimit { owner, limit, .. } if limit == expected => owner,
            other => panic!("expected an acquire with limit {expected}, got {other:?}"),
        }
    }

    /// Expects an attach and returns its owner.
    pub(crate) async fn next_attach(&mut self) -> u64 {
        match self.next().await {
            Request::Attach { owner, .. } => owner,
            other => panic!("expected an attach, got {other:?}"),
        }
    }

    /// Expects a release and returns its token.
    pub(crate) async fn next_release(&mut self) -> u64 {
        match self.next().await {
            Request::Release { token, .. } => token,
            other => panic!("expected a release, got {other:?}"),
        }
    }

    /// Asserts that only keep-alives arrive for `time`.
    pub(crate) async fn quiet_for(&mut self, time: std::time::Duration) {
        if let Ok(request) = tokio::time::timeout(time, self.next_or_end()).await {
            panic!("expected no request, got {request:?}");
        }
    }

    /// Asserts that the client closes the connection without another request.
    pub(crate) async fn expect_closed(&mut self) {
        let end = tokio::time::timeout(TIMEOUT, self.next_or_end()).await;
        assert_eq!(end.expect("the connection was not closed"), None);
    }
}

fn to_request(frame: frame::Request<'_>) -> Request {
    let text = |key: Key<'_>| key.as_str().to_owned();
    match frame {
        frame::Request::Acquire { wait, lease, owner, key } => {
            Request::Acquire { wait, lease, owner, key: text(key) }
        }
        frame::Request::Release { token, key } => Request::Release { token, key: text(key) },
        frame::Request::Cancel { owner, key } => Request::Cancel { owner, key: text(key) },
        frame::Request::Place { owner, key } => Request::Place { owner, key: text(key) },
        frame::Request::Verify { owner, key } => Request::Verify { owner, key: text(key) },
        frame::Request::Attach { lease, owner, key } => Request::Attach { lease, owner, key: text(key) },
        frame::Request::Renew { lease, token, key } => Request::Renew { lease, token, key: text(key) },
        frame::Request::AcquireWithLimit { wait, owner, limit, .. } => {
            Request::AcquireWithLimit { wait, owner, limit }
        }
        frame::Request::ExtendWait { wait, owner, limit, .. } => Request::Extend { wait, owner, limit },
        frame::Request::Declare { token, value, .. } => Request::Declare { token, value: value.to_string() },
        frame::Request::Observe { wait, id, seen, .. } => Request::Observe { wait, id, seen },
        frame::Request::DeferRelease { token, delay_ms, .. } => Request::DeferRelease { token, delay_ms },
        frame::Request::Adopt { token, owner, .. } => Request::Adopt { token, owner },
        other => panic!("unknown request {other:?}"),
    }
}
