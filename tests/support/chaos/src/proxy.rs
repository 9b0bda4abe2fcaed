//! A TCP proxy that can record, stall, delay or throttle traffic, or close a connection at a given byte.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use rand::RngExt as _;
use ticketing_test_support::{TIMEOUT, wait_until};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::Location;

/// The maximum number of buffered chunks per direction, beyond which TCP backpressure applies.
const MAX_BUFFERED_CHUNKS: usize = 256;

/// A direction through a proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the client to the target.
    Upstream,
    /// From the target to the client.
    Downstream,
}

/// The faults applied to one direction.
#[derive(Clone, Copy, Debug, Default)]
struct Faults {
    stalled: bool,
    delay: Duration,
    jitter: Duration,
    /// Bytes per second, shared by all connections.
    rate: Option<u32>,
    /// Closes the connection once this many bytes in total have passed in this direction.
    cut_at: Option<u64>,
}

/// The state of one direction, shared by all connections.
#[derive(Debug)]
struct Link {
    faults: watch::Sender<Faults>,
    passed: AtomicU64,
    /// The time at which the link finishes transmitting the bytes queued so far.
    idle_at: Mutex<Instant>,
    /// The bytes received on each connection, if recording is enabled.
    recording: OnceLock<Mutex<Vec<Vec<u8>>>>,
}

#[derive(Debug)]
struct Shared {
    target: SocketAddr,
    upstream: Link,
    downstream: Link,
    /// Incremented to close all connections.
    cuts: watch::Sender<u64>,
    /// Notified to silence all open connections.
    silences: watch::Sender<()>,
    refuses: watch::Sender<bool>,
    connect_delay: watch::Sender<Duration>,
    /// The requested and the actual state of the listener.
    should_listen: watch::Sender<bool>,
    listens: AtomicBool,
}

impl Link {
    fn recording(&self) -> Option<MutexGuard<'_, Vec<Vec<u8>>>> {
        Some(self.recording.get()?.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Queues `bytes` on the link and returns the time at which their transmission completes.
    fn transmit(&self, bytes: usize, rate: u32) -> Instant {
        let mut idle_at = self.idle_at.lock().unwrap_or_else(PoisonError::into_inner);
        let takes = Duration::from_secs(bytes as u64) / rate.max(1);
        *idle_at = (*idle_at).max(Instant::now()) + takes;
        *idle_at
    }
}

impl Shared {
    const fn link(&self, direction: Direction) -> &Link {
        match direction {
            Direction::Upstream => &self.upstream,
            Direction::Downstream => &self.downstream,
        }
    }
}

/// Forwards connections to a target address. Dropping the proxy closes them.
#[derive(Debug)]
pub struct Proxy {
    addr: SocketAddr,
    shared: Arc<Shared>,
    _running: oneshot::Sender<()>,
}

impl Proxy {
    /// Listens on `listen` (port 0 picks a free port) and connects to `target`, both at the given
    /// location.
    #[must_use]
    pub fn start(listen: SocketAddr, target: SocketAddr, location: &Location) -> Self {
        let link = || Link {
            faults: watch::Sender::default(),
            passed: AtomicU64::new(0),
            idle_at: Mutex::new(Instant::now()),
            recording: OnceLock::new(),
        };
        let (cuts, refuses) = (watch::Sender::default(), watch::Sender::default());
        let (should_listen, listens) = (watch::Sender::new(true), AtomicBool::new(true));
        let shared = Arc::new(Shared {
            target,
            upstream: link(),
            downstream: link(),
            cuts,
            silences: watch::Sender::default(),
            refuses,
            connect_delay: watch::Sender::default(),
            should_listen,
            listens,
        });
        let (running, stop) = oneshot::channel();
        let (ready, addr) = std::sync::mpsc::channel();
        let (location, served) = (location.clone(), Arc::clone(&shared));
        std::thread::spawn(move || {
            location.enter();
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
            let _ = runtime.block_on(async {
                let listener = match TcpListener::bind(listen).await {
                    Ok(listener) => listener,
                    Err(error) => return ready.send(Err(error)),
                };
                let sent = ready.send(listener.local_addr());
                tokio::select! {
                    () = listen_on_demand(listener, served) => {}
                    _ = stop => {}
                }
                sent
            });
        });
        let addr =
            addr.recv().expect("the proxy's thread").unwrap_or_else(|error| panic!("{listen}: {error}"));
        Self { addr, shared, _running: running }
    }

    /// The listening address.
    #[must_use]
    pub const fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Stalls or resumes one direction, without notifying either side.
    pub fn stall(&self, direction: Direction, stalled: bool) {
        self.shared
            .link(direction)
            .faults
            .send_if_modified(|faults| std::mem::replace(&mut faults.stalled, stalled) != stalled);
    }

    /// Delays subsequent data by `delay` plus up to `jitter`, preserving its order.
    pub fn delay(&self, direction: Direction, delay: Duration, jitter: Duration) {
        self.shared
            .link(direction)
            .faults
            .send_modify(|faults| (faults.delay, faults.jitter) = (delay, jitter));
    }

    /// Simulates distance: delays both directions, and each new connection by the handshakes of TCP and TLS.
    pub fn distance(&self, one_way: Duration) {
        self.delay(Direction::Upstream, one_way, Duration::ZERO);
        self.delay(Direction::Downstream, one_way, Duration::ZERO);
        self.shared.connect_delay.send_replace(4 * one_way);
    }

    /// Limits one direction to `bytes` per second. `None` removes the limit.
    pub fn rate(&self, direction: Direction, bytes: Option<u32>) {
        self.shared.link(direction).faults.send_modify(|faults| faults.rate = bytes);
    }

    /// Forwards `bytes` more bytes in one direction, then closes the connection that sends the next byte,
    /// without forwarding that byte.
    pub fn cut_after(&self, direction: Direction, bytes: u64) {
        let link = self.shared.link(direction);
        let cut_at = Some(link.passed.load(Ordering::Relaxed) + bytes);
        link.faults.send_modify(|faults| faults.cut_at = cut_at);
    }

    /// Closes all connections.
    pub fn cut(&self) {
        self.shared.cuts.send_modify(|cuts| *cuts += 1);
    }

    /// Discards all further traffic of the open connections, including EOF, as a NAT does after it has lost its
    /// state. New connections work.
    pub fn silence(&self) {
        self.shared.silences.send_replace(());
    }

    /// Records one direction of all subsequent connections.
    pub fn record(&self, direction: Direction) {
        self.shared.link(direction).recording.get_or_init(Mutex::default);
    }

    /// The [recorded](Self::record) bytes of each connection, whether or not they were forwarded.
    #[must_use]
    pub fn recorded(&self, direction: Direction) -> Vec<Vec<u8>> {
        self.shared.link(direction).recording().expect("recording is enabled").clone()
    }

    /// Sets whether new connections are closed immediately after they are accepted.
    pub fn refuse(&self, refuses: bool) {
        self.shared.refuses.send_replace(refuses);
    }

    /// Closes or reopens the listening socket. While it is closed, the kernel refuses connections.
    pub fn listen(&self, listens: bool) {
        self.shared.should_listen.send_replace(listens);
        wait_until("the proxy's listener", TIMEOUT, || {
            self.shared.listens.load(Ordering::Relaxed) == listens
        });
    }

    /// The number of bytes forwarded in one direction.
    #[must_use]
    pub fn passed(&self, direction: Direction) -> u64 {
        self.shared.link(direction).passed.load(Ordering::Relaxed)
    }
}

async fn listen_on_demand(mut listener: TcpListener, shared: Arc<Shared>) {
    let addr = listener.local_addr().expect("a bound listener");
    let mut should_listen = shared.should_listen.subscribe();
    loop {
        tokio::select! {
            () = accept(listener, Arc::clone(&shared)) => {}
            _ = should_listen.wait_for(|should| !should) => {}
        }
        shared.listens.store(false, Ordering::Relaxed);
        drop(should_listen.wait_for(|should| *should).await);
        listener = TcpListener::bind(addr).await.expect("the same address");
        shared.listens.store(true, Ordering::Relaxed);
    }
}

async fn accept(listener: TcpListener, shared: Arc<Shared>) {
    loop {
        match listener.accept().await {
            Ok((client, _)) if !*shared.refuses.borrow() => {
                tokio::spawn(connection(client, Arc::clone(&shared)));
            }
            Ok(_) => {}
            // The error may be transient, such as descriptor exhaustion.
            Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
        }
    }
}

async fn connection(mut client: TcpStream, shared: Arc<Shared>) {
    let mut cuts = shared.cuts.subscribe();
    let mut silences = shared.silences.subscribe();
    let connects = Instant::now() + *shared.connect_delay.borrow();
    let serve = async {
        sleep_precisely(connects).await;
        let mut target = TcpStream::connect(shared.target).await?;
        client.set_nodelay(true)?;
        target.set_nodelay(true)?;
        let (client_read, client_write) = client.split();
        let (target_read, target_write) = target.split();
        let forward = async {
            tokio::try_join!(
                pass(client_read, target_write, &shared.upstream),
                pass(target_read, client_write, &shared.downstream)
            )
        };
        tokio::select! {
            result = forward => return result,
            _ = silences.changed() => {}
        }
        Ok(tokio::join!(discard(&mut client), discard(&mut target)))
    };
    // Both sockets are closed in either case.
    tokio::select! {
        _ = serve => {}
        _ = cuts.changed() => {}
    }
}

/// Sleeps on a thread, because Tokio's timers round up to 1 ms, and the benchmarks add shorter delays.
async fn sleep_precisely(until: Instant) {
    if until > Instant::now() {
        let sleep = move || std::thread::sleep(until.saturating_duration_since(Instant::now()));
        // Fails only when the proxy is dropped.
        let _ = tokio::task::spawn_blocking(sleep).await;
    }
}

/// Reads until the peer closes or resets the connection.
async fn discard(stream: &mut TcpStream) {
    let _ = tokio::io::copy(stream, &mut tokio::io::sink()).await;
}

/// A delivery time and the bytes to deliver.
type Chunk = (Instant, Vec<u8>);

/// Forwards one direction of a connection, including its EOF.
async fn pass(read: ReadHalf<'_>, write: WriteHalf<'_>, link: &Link) -> io::Result<()> {
    let (sender, receiver) = mpsc::channel(MAX_BUFFERED_CHUNKS);
    tokio::try_join!(read_chunks(read, sender, link), write_chunks(write, receiver, link)).map(drop)
}

async fn read_chunks(mut read: ReadHalf<'_>, sender: mpsc::Sender<Chunk>, link: &Link) -> io::Result<()> {
    let mut buffer = vec![0; 16 * 1024];
    let mut latest = Instant::now();
    let recorded_as = link.recording().map(|mut streams| {
        streams.push(Vec::new());
        streams.len() - 1
    });
    loop {
        let length = read.read(&mut buffer).await?;
        if length == 0 {
            return Ok(());
        }
        if let Some((index, mut streams)) = recorded_as.zip(link.recording()) {
            streams[index].extend_from_slice(&buffer[..length]);
        }
        let Faults { delay, jitter, rate, .. } = *link.faults.borrow();
        if let Some(rate) = rate {
            // The link is shared, so these bytes queue behind those of other connections.
            tokio::time::sleep_until(link.transmit(length, rate)).await;
        }
        latest = latest.max(Instant::now() + delay + jitter.mul_f64(rand::rng().random()));
        if sender.send((latest, buffer[..length].to_vec())).await.is_err() {
            return Ok(());
        }
    }
}

async fn write_chunks(
    mut write: WriteHalf<'_>,
    mut receiver: mpsc::Receiver<Chunk>,
    link: &Link,
) -> io::Result<()> {
    let mut faults = link.faults.subscribe();
    while let Some((arrives, chunk)) = receiver.recv().await {
        sleep_precisely(arrives).await;
        let Ok(now) = faults.wait_for(|faults| !faults.stalled).await.map(|faults| *faults) else {
            return Ok(());
        };
        let length = chunk.len() as u64;
        let before = link.passed.fetch_add(length, Ordering::Relaxed);
        let cut_at = now.cut_at.filter(|&cut_at| cut_at < before + length);
        let passes = cut_at.map_or(length, |cut_at| cut_at.saturating_sub(before));
        write.write_all(&chunk[..usize::try_from(passes).expect("part of a chunk")]).await?;
        if let Some(cut_at) = cut_at {
            link.faults.send_if_modified(|faults| {
                faults.cut_at = faults.cut_at.filter(|&next| next != cut_at);
                false
            });
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
    }
    write.shutdown().await
}
