//! A blocking client that sends arbitrary bytes.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use ticketing_protocol::handshake::{Greeting, digest};

use crate::stream::Stream;
use crate::{Reply, TIMEOUT, wire};

/// How a connection was closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Closed {
    /// Gracefully: everything that the server sent was read.
    Eof,
    /// By a reset, or without TLS `close_notify`. Data may have been lost.
    Cut,
}

/// One connection to a server, without automatic keep-alives or retries.
///
/// Empty frames from the server are skipped and counted in [`Raw::keep_alives`]. Blocking calls time out
/// after [`TIMEOUT`] unless they take a timeout, and panic on an unexpected response.
#[derive(Debug)]
pub struct Raw {
    stream: Stream,
    /// The receive buffer. Bytes from `used` onwards have not been parsed.
    received: Vec<u8>,
    used: usize,
    greeting: String,
    keep_alives: u64,
    closed: Option<Closed>,
}

impl Raw {
    /// Opens a TCP connection without performing the handshake.
    #[must_use]
    #[track_caller]
    pub fn connect(addr: SocketAddr) -> Self {
        Self::try_connect(addr).unwrap_or_else(|error| panic!("cannot connect to {addr}: {error}"))
    }

    /// Opens a TCP connection without performing the handshake.
    ///
    /// # Errors
    /// If the connection cannot be established.
    pub fn try_connect(addr: SocketAddr) -> io::Result<Self> {
        let tcp = TcpStream::connect_timeout(&addr, TIMEOUT)?;
        tcp.set_nodelay(true)?;
        tcp.set_write_timeout(Some(TIMEOUT))?;
        Ok(Self::over(Stream::Plain(tcp)))
    }

    /// Opens a TLS connection. The TLS handshake happens on the first read or write.
    #[must_use]
    #[track_caller]
    pub fn connect_tls(addr: SocketAddr, host: &str, config: Arc<ClientConfig>) -> Self {
        let plain = Self::connect(addr);
        let host = ServerName::try_from(host.to_owned()).expect("a host name or an address");
        let conn = ClientConnection::new(config, host).expect("a TLS configuration");
        let Stream::Plain(tcp) = plain.stream else { unreachable!("just connected") };
        Self::over(Stream::Tls(Box::new(StreamOwned::new(conn, tcp))))
    }

    const fn over(stream: Stream) -> Self {
        Self { stream, received: Vec::new(), used: 0, greeting: String::new(), keep_alives: 0, closed: None }
    }

    /// Opens a base protocol session with the empty secret.
    #[must_use]
    #[track_caller]
    pub fn open(addr: SocketAddr) -> Self {
        Self::open_with(addr, b"", false)
    }

    /// Opens a session with extension 1 and the empty secret.
    #[must_use]
    #[track_caller]
    pub fn open_extended(addr: SocketAddr) -> Self {
        Self::open_with(addr, b"", true)
    }

    /// Opens a session with extensions 1 and 2 and the empty secret. Its queue positions survive a
    /// disconnect.
    #[must_use]
    #[track_caller]
    pub fn open_keeping_places(addr: SocketAddr) -> Self {
        let mut raw = Self::connect(addr);
        raw.greet_with(b"", ";ext=1;ext=2").unwrap_or_else(|reply| panic!("handshake failed: {reply:?}"));
        raw
    }

    /// Opens a session with extensions 1 and 3 and the empty secret. It can renew leases.
    #[must_use]
    #[track_caller]
    pub fn open_renewing(addr: SocketAddr) -> Self {
        let mut raw = Self::connect(addr);
        raw.greet_with(b"", ";ext=1;ext=3").unwrap_or_else(|reply| panic!("handshake failed: {reply:?}"));
        raw
    }

    /// Opens a session with extensions 1, 4 and 8 and the empty secret. It can defer releases.
    #[must_use]
    #[track_caller]
    pub fn open_deferring(addr: SocketAddr) -> Self {
        let mut raw = Self::connect(addr);
        raw.greet_with(b"", ";ext=1;ext=4;ext=8")
            .unwrap_or_else(|reply| panic!("handshake failed: {reply:?}"));
        raw
    }

    /// Opens a session with extensions 1 to 6 and the empty secret.
    #[must_use]
    #[track_caller]
    pub fn open_with_all_extensions(addr: SocketAddr) -> Self {
        let mut raw = Self::connect(addr);
        let greeted = raw.greet_with(b"", ";ext=1;ext=2;ext=3;ext=4;ext=5;ext=6");
        greeted.unwrap_or_else(|reply| panic!("handshake failed: {reply:?}"));
        raw
    }

    /// Opens a session, with extension 1 if `extension` is set.
    #[must_use]
    #[track_caller]
    pub fn open_with(addr: SocketAddr, secret: &[u8], extension: bool) -> Self {
        let mut raw = Self::connect(addr);
        raw.handshake(secret, extension);
        raw
    }

    /// Like [`Self::open`], but returns `None` if the connection or the handshake fails.
    #[must_use]
    pub fn try_open(addr: SocketAddr) -> Option<Self> {
        Self::try_open_with(addr, b"", "")
    }

    /// Like [`Raw::try_open`], with a secret and the `fields` of the handshake response.
    #[must_use]
    pub fn try_open_with(addr: SocketAddr, secret: &[u8], fields: &str) -> Option<Self> {
        let mut raw = Self::try_connect(addr).ok()?;
        let line = raw.try_read_line()?;
        let answer = digest(secret, Greeting::parse(line.as_bytes()).ok()?.nonce);
        raw.try_send(format!("{answer}{fields}\n")).ok()?;
        raw.greeting = line;
        matches!(raw.read_within(TIMEOUT)?, Reply::Leader(_)).then_some(raw)
    }

    /// Performs the handshake and returns the leader address from the first frame.
    #[track_caller]
    pub fn handshake(&mut self, secret: &[u8], extension: bool) -> String {
        self.greet(secret, extension).unwrap_or_else(|reply| panic!("handshake failed: {reply:?}"))
    }

    /// Performs the handshake and returns the leader address from the first frame.
    ///
    /// # Errors
    /// What the server sent in place of the greeting or the leader frame.
    #[track_caller]
    pub fn greet(&mut self, secret: &[u8], extension: bool) -> Result<String, String> {
        self.greet_with(secret, if extension { ";ext=1" } else { "" })
    }

    /// Like [`Self::greet`]. `fields` is appended to the digest to request extensions.
    ///
    /// # Errors
    /// What the server sent in place of the greeting or the leader frame.
    pub fn greet_with(&mut self, secret: &[u8], fields: &str) -> Result<String, String> {
        let line = self.read_line();
        let Ok(greeting) = Greeting::parse(line.as_bytes()) else { return Err(line) };
        let nonce = greeting.nonce.to_owned();
        self.greeting = line;
        self.send(format!("{}{fields}\n", digest(secret, &nonce)));
        match self.read() {
            Reply::Leader(address) => Ok(address),
            other => Err(format!("{other:?}")),
        }
    }

    /// Reads the greeting and returns its nonce.
    #[track_caller]
    pub fn read_greeting(&mut self) -> String {
        let line = self.read_line();
        let greeting = Greeting::parse(line.as_bytes()).unwrap_or_else(|error| panic!("{error}: {line:?}"));
        let nonce = greeting.nonce.to_owned();
        self.greeting = line;
        nonce
    }

    /// The greeting without its LF. Empty until the greeting has been read.
    #[must_use]
    pub fn greeting(&self) -> &str {
        &self.greeting
    }

    /// The number of empty frames skipped so far.
    #[must_use]
    pub const fn keep_alives(&self) -> u64 {
        self.keep_alives
    }

    /// The underlying socket, for setting options or writing from another thread.
    #[must_use]
    pub const fn tcp(&self) -> &TcpStream {
        self.stream.tcp()
    }

    /// Sends bytes.
    #[track_caller]
    pub fn send(&mut self, bytes: impl AsRef<[u8]>) {
        self.try_send(bytes).unwrap_or_else(|error| panic!("cannot send: {error}"));
    }

    /// Sends bytes.
    ///
    /// # Errors
    /// If the write fails.
    pub fn try_send(&mut self, bytes: impl AsRef<[u8]>) -> io::Result<()> {
        self.stream.write_all(bytes.as_ref())?;
        self.stream.flush()
    }

    /// Sends bytes in chunks of `size`, pausing between them so that the server is likely to read each
    /// separately.
    #[track_caller]
    pub fn send_in_pieces(&mut self, bytes: impl AsRef<[u8]>, size: usize, pause: Duration) {
        for (index, piece) in bytes.as_ref().chunks(size).enumerate() {
            if index > 0 {
                std::thread::sleep(pause);
            }
            self.send(piece);
        }
    }

    /// Sends an acquire.
    #[track_caller]
    pub fn acquire(&mut self, key: impl AsRef<[u8]>, owner: u64, wait_secs: u8, lease_secs: u8) {
        self.send(wire::acquire(key, owner, wait_secs, lease_secs));
    }

    /// Sends a release.
    #[track_caller]
    pub fn release(&mut self, key: impl AsRef<[u8]>, token: u64) {
        self.send(wire::release(key, token));
    }

    /// Acquires a free key and returns the token.
    #[track_caller]
    pub fn take(&mut self, key: impl AsRef<[u8]>, owner: u64, lease_secs: u8) -> u64 {
        self.acquire(key.as_ref(), owner, 0, lease_secs);
        self.expect_granted(key, owner)
    }

    /// Acquires a free key with the longest lease, defers its release by `delay`, and returns the token.
    #[track_caller]
    pub fn take_and_defer(&mut self, key: &str, delay: Duration) -> u64 {
        self.acquire(key, 1, 0, 250);
        let (token, _) = self.expect_granted_until(key, 1);
        let delay_ms = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
        self.send(wire::defer_release(key, token, delay_ms));
        self.expect(&Reply::ReleaseDeferred { token, delay_ms, key: key.into() });
        token
    }

    /// Releases a lock and waits for the acknowledgement.
    ///
    /// # Panics
    /// If the lock is not held with this token.
    #[track_caller]
    pub fn release_held(&mut self, key: impl AsRef<[u8]>, token: u64) {
        self.release(key.as_ref(), token);
        self.expect(&Reply::released(token, key));
    }

    /// Acquires a free key and releases it.
    ///
    /// # Panics
    /// If the key is held or the server rejects a request.
    #[track_caller]
    pub fn acquire_and_release(&mut self, key: impl AsRef<[u8]>) {
        let token = self.take(key.as_ref(), 1, 60);
        self.release_held(key, token);
    }

    /// Shuts down the write side of the connection.
    #[track_caller]
    pub fn half_close(&mut self) {
        self.stream.half_close().unwrap_or_else(|error| panic!("cannot half-close: {error}"));
    }

    /// Closes the connection with a TCP reset.
    #[track_caller]
    pub fn reset(self) {
        rustix::net::sockopt::set_socket_linger(self.tcp(), Some(Duration::ZERO)).expect("a socket option");
    }

    /// Reads the next frame.
    #[track_caller]
    pub fn read(&mut self) -> Reply {
        match self.read_within(TIMEOUT) {
            Some(reply) => reply,
            None => panic!("no frame within {TIMEOUT:?}; closed: {:?}", self.closed),
        }
    }

    /// Reads the next frame. Returns `None` on timeout or if the connection is closed; [`Raw::closed`]
    /// distinguishes the two.
    #[track_caller]
    pub fn read_within(&mut self, timeout: Duration) -> Option<Reply> {
        let deadline = Instant::now() + timeout;
        loop {
            while self.received.get(self.used) == Some(&b'\n') {
                self.used += 1;
                self.keep_alives += 1;
            }
            if let Some((reply, used)) = Reply::parse(&self.received[self.used..]) {
                self.used += used;
                return Some(reply);
            }
            if !self.receive(deadline) {
                return None;
            }
        }
    }

    /// How the connection was closed, or `None` if it is open.
    #[must_use]
    pub const fn closed(&self) -> Option<Closed> {
        self.closed
    }

    /// Asserts that the next frame is `expected`.
    #[track_caller]
    pub fn expect(&mut self, expected: &Reply) {
        let reply = self.read();
        assert_eq!(&reply, expected);
    }

    /// Asserts that the next frame is a base protocol grant, and returns its token.
    #[track_caller]
    pub fn expect_granted(&mut self, key: impl AsRef<[u8]>, owner: u64) -> u64 {
        match self.read() {
            Reply::Granted { token, owner: id, key: of } if id == owner && of == key.as_ref() => token,
            other => {
                panic!("expected a grant of {} to owner {owner}, got {other:?}", key.as_ref().escape_ascii())
            }
        }
    }

    /// Asserts that the next frame is an extension 1 grant, and returns its token and `ends_ms`.
    #[track_caller]
    pub fn expect_granted_until(&mut self, key: impl AsRef<[u8]>, owner: u64) -> (u64, u32) {
        match self.read() {
            Reply::GrantedUntil { token, owner: id, ends_ms, key: of }
                if id == owner && of == key.as_ref() =>
            {
                (token, ends_ms)
            }
            other => {
                panic!("expected a grant of {} to owner {owner}, got {other:?}", key.as_ref().escape_ascii())
            }
        }
    }

    /// Asserts that the next frame is `E` with this reason, followed by a graceful close.
    #[track_caller]
    pub fn expect_error(&mut self, reason: &str) {
        self.expect(&Reply::error(reason));
        assert_eq!(self.expect_closed(), Closed::Eof, "after E {reason}");
    }

    /// Asserts that the connection closes without another frame.
    #[track_caller]
    pub fn expect_closed(&mut self) -> Closed {
        if let Some(reply) = self.read_within(TIMEOUT) {
            panic!("expected the connection to close, got {reply:?}");
        }
        let rest = self.received[self.used..].escape_ascii().to_string();
        assert_eq!(rest, "", "the last frame is truncated");
        self.closed.unwrap_or_else(|| panic!("still open after {TIMEOUT:?}"))
    }

    /// Asserts that the connection stays open and delivers only keep-alives for `time`.
    #[track_caller]
    pub fn expect_silence(&mut self, time: Duration) {
        if let Some(reply) = self.read_within(time) {
            panic!("expected no frame, got {reply:?}");
        }
        assert_eq!(self.closed, None, "the connection was closed");
    }

    /// Reads all frames until the connection closes.
    #[track_caller]
    pub fn read_to_end(&mut self) -> Vec<Reply> {
        let mut replies = Vec::new();
        while let Some(reply) = self.read_within(TIMEOUT) {
            replies.push(reply);
        }
        self.expect_closed();
        replies
    }

    /// Reads a line of the handshake, without its LF.
    #[track_caller]
    pub fn read_line(&mut self) -> String {
        self.try_read_line().unwrap_or_else(|| {
            let rest = self.received[self.used..].escape_ascii();
            panic!("no handshake line; closed: {:?}, received: {rest}", self.closed)
        })
    }

    fn try_read_line(&mut self) -> Option<String> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let rest = &self.received[self.used..];
            if let Some(end) = rest.iter().position(|&byte| byte == b'\n') {
                let line = String::from_utf8(rest[..end].to_vec()).expect("a line of text");
                self.used += end + 1;
                return Some(line);
            }
            if !self.receive(deadline) {
                return None;
            }
        }
    }

    /// Reads more bytes. Returns `false` at the deadline or if the connection is closed.
    #[track_caller]
    fn receive(&mut self, deadline: Instant) -> bool {
        if self.closed.is_some() {
            return false;
        }
        self.received.drain(..self.used);
        self.used = 0;
        let left = deadline.saturating_duration_since(Instant::now()).max(Duration::from_millis(1));
        self.tcp().set_read_timeout(Some(left)).expect("a socket option");
        let mut buffer = [0; 16 * 1024];
        let outcome = loop {
            match self.stream.read(&mut buffer) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                outcome => break outcome,
            }
        };
        match outcome {
            Ok(0) => self.closed = Some(Closed::Eof),
            Ok(read) => {
                self.received.extend_from_slice(&buffer[..read]);
                return true;
            }
            Err(error) => match error.kind() {
                ErrorKind::WouldBlock | ErrorKind::TimedOut => {}
                ErrorKind::ConnectionReset | ErrorKind::BrokenPipe | ErrorKind::UnexpectedEof => {
                    self.closed = Some(Closed::Cut);
                }
                _ => panic!("cannot read: {error}"),
            },
        }
        false
    }
}
