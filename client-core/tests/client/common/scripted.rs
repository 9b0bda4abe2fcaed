//! A server that does what the test says, frame by frame.

use std::collections::VecDeque;

use ticketing_protocol::handshake::{Domain, Greeting, Response};
use ticketing_protocol::{
    ClientFrame, ClientMessage, Decoder, Extensions, Key, ServerFrame, ServerMessage, ToServer,
};
use ticketing_test_support::free_addr;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, DuplexStream};
use tokio::net::TcpListener;
use tokio::sync::Mutex;
use tokio::sync::mpsc::UnboundedReceiver;

use super::{TIMEOUT, simulated, soon};

pub(crate) const NONCE: &str = "AAAAAAAAAAAAAAAAAAAAAA";

/// What a client asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Asked {
    Acquire { wait: u8, lease: u8, owner: u64, key: String },
    Release { token: u64, key: String },
    Cancel { owner: u64, key: String },
    Place { owner: u64, key: String },
    Verify { owner: u64, key: String },
    Attach { lease: u8, owner: u64, key: String },
    Renew { lease: u8, token: u64, key: String },
}

pub(crate) trait Wire: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Wire for S {}

/// One listening address.
pub(crate) struct Scripted {
    listener: Listener,
    pub(crate) address: String,
}

enum Listener {
    Tcp(TcpListener),
    Simulated(Mutex<UnboundedReceiver<DuplexStream>>),
}

/// How a server introduces itself.
#[derive(Clone, Debug)]
pub(crate) struct Intro {
    pub(crate) greeting: String,
    pub(crate) extensions: Extensions,
    /// The address in the first `L`; `None`: no first frame.
    pub(crate) leader: Option<String>,
}

impl Intro {
    /// Extension 1, and it leads itself, under this name.
    pub(crate) fn leader(name: &str) -> Self {
        Self::follower(name, name)
    }

    /// Extension 1, under this name, and it says that `leader` leads.
    pub(crate) fn follower(name: &str, leader: &str) -> Self {
        let greeting = Greeting { own_address: Some(name), nonce: NONCE, ..Greeting::default() };
        Self::speaking(&greeting, Extensions::FIRST, leader)
    }

    /// The same, and it leads itself and keeps places.
    pub(crate) fn keeper(name: &str) -> Self {
        let greeting = Greeting { own_address: Some(name), nonce: NONCE, ..Greeting::default() };
        Self::speaking(&greeting, Extensions::PLACES, name)
    }

    /// The same, and it leads itself and renews leases.
    pub(crate) fn renewer(name: &str) -> Self {
        let greeting = Greeting { own_address: Some(name), nonce: NONCE, ..Greeting::default() };
        Self::speaking(&greeting, Extensions::RENEWALS, name)
    }

    fn speaking(greeting: &Greeting<'_>, extensions: Extensions, leader: &str) -> Self {
        let mut line = Vec::new();
        greeting.encode_offering(extensions, None, false, &mut line);
        Self { greeting: String::from_utf8(line).unwrap(), extensions, leader: Some(leader.to_owned()) }
    }

    /// The same, as a member of a cluster with this fencing domain.
    pub(crate) fn member(name: &str, leader: &str, domain: Domain) -> Self {
        let greeting =
            Greeting { domain: Some(domain), own_address: Some(name), nonce: NONCE, ..Greeting::default() };
        Self::speaking(&greeting, Extensions::FIRST, leader)
    }

    /// Base version 1: no field, no first frame.
    pub(crate) fn base() -> Self {
        let greeting = Greeting { nonce: NONCE, ..Greeting::default() };
        Self { leader: None, ..Self::speaking(&greeting, Extensions::NONE, "") }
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
        // Not a port that another test has had: its broker may still dial it.
        let listener = TcpListener::bind(free_addr()).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        Self { listener: Listener::Tcp(listener), address }
    }

    /// A raw connection, before any byte.
    pub(crate) async fn accept_raw(&self) -> Box<dyn Wire> {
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

    /// A connection behind its handshake.
    pub(crate) async fn accept(&self, intro: &Intro) -> Peer {
        Peer::greet(self.accept_raw().await, intro).await
    }

    /// Leading itself, under its own address, with extension 1.
    pub(crate) async fn accept_leading(&self) -> Peer {
        self.accept(&Intro::leader(&self.address)).await
    }
}

/// The server's end of one connection.
pub(crate) struct Peer {
    stream: Box<dyn Wire>,
    decoder: Decoder<ToServer>,
    asked: VecDeque<Asked>,
}

impl Peer {
    /// The handshake, from the server's end. The token is not looked at.
    pub(crate) async fn greet(mut stream: Box<dyn Wire>, intro: &Intro) -> Self {
        stream.write_all(intro.greeting.as_bytes()).await.unwrap();
        stream.flush().await.unwrap();
        let mut response = Vec::new();
        while response.last() != Some(&b'\n') {
            response.push(soon("a response", stream.read_u8()).await.unwrap());
        }
        response.pop();
        let extensions = Response::parse(&response).unwrap().extensions;
        assert_eq!(extensions, intro.extensions, "the client wants what the server announces");
        let decoder = Decoder::with(extensions);
        let mut peer = Self { stream, decoder, asked: VecDeque::new() };
        if let Some(leader) = &intro.leader {
            peer.send(ServerFrame::Leader { address: leader }).await;
        }
        peer
    }

    pub(crate) async fn send<'a>(&mut self, message: impl Into<ServerMessage<'a>>) {
        let mut bytes = Vec::new();
        message.into().encode(&mut bytes);
        self.send_raw(&bytes).await;
    }

    pub(crate) async fn send_raw(&mut self, bytes: &[u8]) {
        // A client that has gone is the test's business.
        let _ = self.stream.write_all(bytes).await;
        let _ = self.stream.flush().await;
    }

    pub(crate) async fn grant(&mut self, owner: u64, token: u64, ends_ms: u32, key: &str) {
        let key = Key::new(key).unwrap();
        self.send(ServerFrame::GrantedUntil { token, owner, ends_ms, key }).await;
    }

    pub(crate) async fn busy(&mut self, owner: u64, key: &str) {
        self.send(ServerFrame::Busy { owner, key: Key::new(key).unwrap() }).await;
    }

    pub(crate) async fn released(&mut self, token: u64, key: &str) {
        self.send(ServerFrame::Released { token, key: Key::new(key).unwrap() }).await;
    }

    pub(crate) async fn renewed(&mut self, token: u64, ends_ms: u32, key: &str) {
        self.send(ServerMessage::Renewed { token, ends_ms, key: Key::new(key).unwrap() }).await;
    }

    /// The next request; `None`: the client closed the connection.
    pub(crate) async fn next_or_end(&mut self) -> Option<Asked> {
        loop {
            if let Some(asked) = self.asked.pop_front() {
                return Some(asked);
            }
            let mut bytes = [0; 4096];
            let count = match self.stream.read(&mut bytes).await {
                Ok(0) | Err(_) => return None,
                Ok(count) => count,
            };
            let asked = &mut self.asked;
            self.decoder.feed(&bytes[..count], |message| asked.push_back(own(message))).unwrap();
        }
    }

    pub(crate) async fn next(&mut self) -> Asked {
        soon("a request", self.next_or_end()).await.expect("the client closed the connection")
    }

    /// The owner of the acquire that must come next.
    pub(crate) async fn next_acquire(&mut self) -> u64 {
        match self.next().await {
            Asked::Acquire { owner, .. } => owner,
            other => panic!("an acquire was expected, not {other:?}"),
        }
    }

    /// The owner of the attach that must come next.
    pub(crate) async fn next_attach(&mut self) -> u64 {
        match self.next().await {
            Asked::Attach { owner, .. } => owner,
            other => panic!("an attach was expected, not {other:?}"),
        }
    }

    /// The token of the release that must come next.
    pub(crate) async fn next_release(&mut self) -> u64 {
        match self.next().await {
            Asked::Release { token, .. } => token,
            other => panic!("a release was expected, not {other:?}"),
        }
    }

    /// Nothing but keep-alives comes for that long.
    pub(crate) async fn quiet_for(&mut self, time: std::time::Duration) {
        if let Ok(asked) = tokio::time::timeout(time, self.next_or_end()).await {
            panic!("nothing was expected, not {asked:?}");
        }
    }

    /// The client closes the connection, and asks nothing more before.
    pub(crate) async fn ended(&mut self) {
        let end = tokio::time::timeout(TIMEOUT, self.next_or_end()).await;
        assert_eq!(end.expect("the connection did not end"), None);
    }
}

fn own(message: ClientMessage<'_>) -> Asked {
    let text = |key: Key<'_>| key.as_str().to_owned();
    let frame = match message {
        ClientMessage::Frame(frame) => frame,
        ClientMessage::Attach { lease, owner, key } => return Asked::Attach { lease, owner, key: text(key) },
        ClientMessage::Renew { lease, token, key } => return Asked::Renew { lease, token, key: text(key) },
    };
    match frame {
        ClientFrame::Acquire { wait, lease, owner, key } => {
            Asked::Acquire { wait, lease, owner, key: text(key) }
        }
        ClientFrame::Release { token, key } => Asked::Release { token, key: text(key) },
        ClientFrame::Cancel { owner, key } => Asked::Cancel { owner, key: text(key) },
        ClientFrame::Place { owner, key } => Asked::Place { owner, key: text(key) },
        ClientFrame::Verify { owner, key } => Asked::Verify { owner, key: text(key) },
    }
}
