//! A minimal lock server with FIFO queues, fencing tokens, leases and renewals, which counts grants and
//! releases. It runs either on the simulated network or on a TCP port in a thread of its own.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use ticketing_protocol::handshake::{Domain, Greeting, Response};
use ticketing_protocol::{
    ClientFrame, ClientMessage, Decoder, Extensions, Key, ServerFrame, ServerMessage, ToServer,
};
use ticketing_test_support::free_addr;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::time::Instant;

use super::scripted::Stream;
use super::simulated;

const NONCE: &str = "BBBBBBBBBBBBBBBBBBBBBB";
const DOMAIN: Domain = Domain([7; 16]);

/// A running server. Dropping it stops the server.
pub(crate) struct LockServer {
    pub(crate) address: String,
    table: Arc<Mutex<Table>>,
    _stop: tokio::sync::oneshot::Sender<()>,
}

/// The server's configuration.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Behaviour {
    pub(crate) extensions: Extensions,
    pub(crate) secret: &'static str,
}

impl Default for Behaviour {
    fn default() -> Self {
        Self { extensions: Extensions::RENEWALS, secret: "" }
    }
}

/// Request counters and the current number of locks, waiters and connections.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) acquires: usize,
    pub(crate) granted: usize,
    /// Successful releases.
    pub(crate) released: usize,
    /// Releases of a lock that was no longer held.
    pub(crate) not_held: usize,
    pub(crate) held: usize,
    pub(crate) waiting: usize,
    pub(crate) connections: usize,
}

#[derive(Default)]
struct Table {
    locks: HashMap<String, Lock>,
    last_token: u64,
    counts: Counts,
}

#[derive(Default)]
struct Lock {
    holder: Option<Holder>,
    queue: VecDeque<Waiter>,
}

#[derive(Clone, Copy)]
struct Holder {
    token: u64,
    owner: u64,
    expires: Instant,
}

struct Waiter {
    owner: u64,
    lease: u8,
    enqueued_at: Instant,
    connection: Connection,
}

/// The sending half of a client connection.
#[derive(Clone)]
struct Connection {
    id: u64,
    extension: bool,
    bytes: UnboundedSender<Vec<u8>>,
}

impl Connection {
    fn send<'a>(&self, message: impl Into<ServerMessage<'a>>) {
        let mut bytes = Vec::new();
        message.into().encode(&mut bytes);
        let _ = self.bytes.send(bytes);
    }
}

type Shared = Arc<Mutex<Table>>;

impl LockServer {
    /// Starts a server on the simulated network, as a task of the current runtime.
    pub(crate) fn simulated(behaviour: Behaviour) -> Self {
        let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
        let (address, table) = (simulated::new_address(), Shared::default());
        let (own_address, shared) = (address.clone(), Arc::clone(&table));
        let mut listener = simulated::listen(&address);
        let accept = async move {
            for id in 1.. {
                let stream = Box::new(listener.recv().await.unwrap());
                tokio::spawn(serve(stream, id, own_address.clone(), behaviour, Arc::clone(&shared)));
            }
        };
        tokio::spawn(async {
            tokio::select! {
                _ = stopped => {}
                () = accept => {}
            }
        });
        Self { address, table, _stop: stop }
    }

    /// Starts a server on a loopback TCP port.
    pub(crate) fn start() -> Self {
        let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
        let (address_tx, address_rx) = mpsc::channel();
        let table = Shared::default();
        let shared = Arc::clone(&table);
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async move {
                // Do not reuse another test's port, because its client may still be reconnecting.
                let listener = TcpListener::bind(free_addr()).await.unwrap();
                let address = listener.local_addr().unwrap().to_string();
                address_tx.send(address.clone()).unwrap();
                tokio::select! {
                    _ = stopped => {}
                    () = listen(listener, address, shared) => {}
                }
            });
        });
        Self { address: address_rx.recv().unwrap(), table, _stop: stop }
    }

    pub(crate) fn counts(&self) -> Counts {
        let table = self.table.lock().unwrap();
        let held = table.locks.values().filter(|lock| lock.holder.is_some()).count();
        let waiting = table.locks.values().map(|lock| lock.queue.len()).sum();
        Counts { held, waiting, ..table.counts.clone() }
    }

    /// Whether there are no holders and no waiters, so nothing was leaked.
    pub(crate) fn is_clean(&self) -> bool {
        let counts = self.counts();
        counts.held == 0 && counts.waiting == 0
    }
}

async fn listen(listener: TcpListener, address: String, shared: Shared) {
    for id in 1.. {
        let (stream, _) = listener.accept().await.unwrap();
        stream.set_nodelay(true).unwrap();
        tokio::spawn(serve(Box::new(stream), id, address.clone(), Behaviour::default(), Arc::clone(&shared)));
    }
}

async fn serve(mut stream: Box<dyn Stream>, id: u64, address: String, behaviour: Behaviour, shared: Shared) {
    let Some(extensions) = handshake(&mut stream, &address, behaviour).await else { return };
    shared.lock().unwrap().counts.connections += 1;
    let (mut reader, mut writer) = tokio::io::split(stream);
    let (bytes, mut out) = unbounded_channel::<Vec<u8>>();
    let connection = Connection { id, extension: extensions != Extensions::NONE, bytes };
    connection.send(ServerFrame::Leader { address: &address });
    tokio::spawn(async move {
        let mut batch = Vec::new();
        while out.recv_many(&mut batch, 1024).await > 0 {
            if writer.write_all(&batch.concat()).await.is_err() {
                return;
            }
            batch.clear();
        }
    });
    let mut decoder = Decoder::<ToServer>::with(extensions);
    let mut buffer = vec![0; 64 * 1024];
    while let Ok(count @ 1..) = reader.read(&mut buffer).await {
        let decoded = decoder.feed(&buffer[..count], |message| match message {
            ClientMessage::Frame(frame) => handle(frame, &connection, &shared),
            ClientMessage::Renew { lease, token, key } => renew(key, token, lease, &connection, &shared),
            ClientMessage::Attach { .. } => panic!("this server does not offer extension 2"),
        });
        if decoded.is_err() {
            break;
        }
    }
    // Remove the waiters of the closed connection.
    let mut table = shared.lock().unwrap();
    table.counts.connections -= 1;
    for lock in table.locks.values_mut() {
        lock.queue.retain(|waiter| waiter.connection.id != id);
    }
}

/// Returns the extensions that the client accepted, or `None` if the handshake failed.
async fn handshake(stream: &mut Box<dyn Stream>, address: &str, behaviour: Behaviour) -> Option<Extensions> {
    let greeting = Greeting {
        domain: Some(DOMAIN),
        node: Some(1),
        own_address: Some(address),
        nonce: NONCE,
        ..Greeting::default()
    };
    let mut line = Vec::new();
    greeting.encode_offering(behaviour.extensions, None, false, &mut line);
    stream.write_all(&line).await.ok()?;
    let mut response = Vec::new();
    loop {
        match stream.read_u8().await.ok()? {
            b'\n' => break,
            byte => response.push(byte),
        }
    }
    let response = Response::parse(&response).ok()?;
    if !response.proves(behaviour.secret.as_bytes(), NONCE) {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let _ = stream.write_all(b"Eauth_failed\n").await;
        return None;
    }
    Some(response.extensions)
}

fn handle(frame: ClientFrame<'_>, connection: &Connection, shared: &Shared) {
    let mut table = shared.lock().unwrap();
    let table = &mut *table;
    match frame {
        ClientFrame::Acquire { wait, lease, owner, key } => {
            table.counts.acquires += 1;
            let lock = table.locks.entry(key.as_str().to_owned()).or_default();
            let waiter = Waiter { owner, lease, enqueued_at: Instant::now(), connection: connection.clone() };
            if lock.holder.is_none() {
                grant(table, key, waiter, shared);
            } else if wait == 0 {
                connection.send(ServerFrame::TimedOut { owner, key });
            } else {
                lock.queue.push_back(waiter);
                let (shared, name) = (Arc::clone(shared), key.as_str().to_owned());
                tokio::spawn(async move {
                    tokio::time::sleep(Duration::from_secs(wait.into())).await;
                    let key = Key::new(&name).unwrap();
                    if let Some(waiter) = remove_waiter(&mut shared.lock().unwrap(), &name, owner) {
                        waiter.connection.send(ServerFrame::TimedOut { owner, key });
                    }
                });
            }
        }
        ClientFrame::Release { token, key } => {
            if release(table, key, token, shared) {
                table.counts.released += 1;
                connection.send(ServerFrame::Released { token, key });
            } else {
                table.counts.not_held += 1;
                connection.send(ServerFrame::NotHeld { token, key });
            }
        }
        ClientFrame::Cancel { owner, key } => {
            if let Some(waiter) = remove_waiter(table, key.as_str(), owner) {
                waiter.connection.send(ServerFrame::Busy { owner, key });
            }
        }
        ClientFrame::Place { owner, key } => {
            let queue = table.locks.get(key.as_str()).map(|lock| &lock.queue);
            let place = queue.and_then(|queue| queue.iter().position(|waiter| waiter.owner == owner));
            let number = |count: usize| u32::try_from(count).unwrap();
            let (place, waiters) =
                (place.map_or(0, |at| number(at + 1)), queue.map_or(0, |queue| number(queue.len())));
            connection.send(ServerFrame::Place { owner, place, waiters, key });
        }
        ClientFrame::Verify { owner, key } => {
            if let Some(waiter) = remove_waiter(table, key.as_str(), owner) {
                waiter.connection.send(ServerFrame::Busy { owner, key });
            }
            match table.locks.get(key.as_str()).and_then(|lock| lock.holder) {
                Some(Holder { token, owner: holder, .. }) if holder == owner => {
                    connection.send(ServerFrame::GrantedUntil { token, owner, ends_ms: 0, key });
                }
                _ => connection.send(ServerFrame::Busy { owner, key }),
            }
        }
    }
}

fn remove_waiter(table: &mut Table, key: &str, owner: u64) -> Option<Waiter> {
    let queue = &mut table.locks.get_mut(key)?.queue;
    let at = queue.iter().position(|waiter| waiter.owner == owner)?;
    queue.remove(at)
}

fn grant(table: &mut Table, key: Key<'_>, waiter: Waiter, shared: &Shared) {
    let Waiter { owner, lease, enqueued_at, connection } = waiter;
    table.last_token += 1;
    table.counts.granted += 1;
    let token = table.last_token;
    let name = key.as_str().to_owned();
    let lease = Duration::from_secs(lease.into());
    let expires = Instant::now() + lease;
    table.locks.entry(name.clone()).or_default().holder = Some(Holder { token, owner, expires });
    if connection.extension {
        let ends_ms = u32::try_from((enqueued_at.elapsed() + lease).as_millis()).unwrap();
        connection.send(ServerFrame::GrantedUntil { token, owner, ends_ms, key });
    } else {
        connection.send(ServerFrame::Granted { token, owner, key });
    }
    tokio::spawn(expire(name, token, expires, Arc::clone(shared)));
}

fn holder<'a>(table: &'a mut Table, key: &str, token: u64) -> Option<&'a mut Holder> {
    table.locks.get_mut(key)?.holder.as_mut().filter(|holder| holder.token == token)
}

fn renew(key: Key<'_>, token: u64, lease: u8, connection: &Connection, shared: &Shared) {
    let mut table = shared.lock().unwrap();
    let Some(holder) = holder(&mut table, key.as_str(), token) else {
        return connection.send(ServerFrame::NotHeld { token, key });
    };
    let now = Instant::now();
    holder.expires = holder.expires.max(now + Duration::from_secs(lease.into()));
    let ends_ms = u32::try_from((holder.expires - now).as_millis()).unwrap();
    connection.send(ServerMessage::Renewed { token, ends_ms, key });
}

/// Expires a lease at `expires`, or later if it is renewed.
async fn expire(name: String, token: u64, mut expires: Instant, shared: Shared) {
    loop {
        tokio::time::sleep_until(expires).await;
        let mut table = shared.lock().unwrap();
        match holder(&mut table, &name, token) {
            Some(holder) if holder.expires > expires => expires = holder.expires,
            _ => {
                release(&mut table, Key::new(&name).unwrap(), token, &shared);
                return;
            }
        }
    }
}

/// Releases a lock if it is held with `token`, and grants it to the next waiter.
fn release(table: &mut Table, key: Key<'_>, token: u64, shared: &Shared) -> bool {
    let Some(lock) = table.locks.get_mut(key.as_str()) else { return false };
    if lock.holder.is_none_or(|holder| holder.token != token) {
        return false;
    }
    lock.holder = None;
    match lock.queue.pop_front() {
        Some(next) => grant(table, key, next, shared),
        None => drop(table.locks.remove(key.as_str())),
    }
    true
}
