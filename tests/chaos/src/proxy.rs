//! A TCP proxy that can hold bytes back, let them come late or slowly, or end a connection
//! after a given one.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rand::RngExt as _;
use ticketing_test_support::{PATIENCE, wait_until};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::Place;

/// Chunks of a direction that are on their way at most; more are left to TCP.
const ON_THE_WAY: usize = 256;

/// A direction through a proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// From whoever connected.
    There,
    /// To whoever connected.
    Back,
}

/// What happens to bytes of one direction.
#[derive(Clone, Copy, Debug, Default)]
struct Weather {
    stalled: bool,
    delay: Duration,
    jitter: Duration,
    /// Bytes a second, over all connections.
    rate: Option<u32>,
    /// The connection ends when this many bytes of the direction have passed in all.
    cut_at: Option<u64>,
}

/// One direction, over all connections.
#[derive(Debug)]
struct Link {
    weather: watch::Sender<Weather>,
    passed: AtomicU64,
    /// When the line has carried all that was put on it so far.
    is_free: Mutex<Instant>,
}

#[derive(Debug)]
struct Shared {
    target: SocketAddr,
    there: Link,
    back: Link,
    /// Counts up whenever all connections must end.
    cuts: watch::Sender<u64>,
    refuses: watch::Sender<bool>,
    /// Whether it should listen, and whether it does.
    should_listen: watch::Sender<bool>,
    listens: AtomicBool,
}

impl Link {
    /// Puts so many bytes on the line; returns when it has carried them.
    fn carry(&self, bytes: usize, rate: u32) -> Instant {
        let mut is_free = self.is_free.lock().unwrap_or_else(PoisonError::into_inner);
        let takes = Duration::from_secs(bytes as u64) / rate.max(1);
        *is_free = (*is_free).max(Instant::now()) + takes;
        *is_free
    }
}

impl Shared {
    const fn link(&self, way: Way) -> &Link {
        match way {
            Way::There => &self.there,
            Way::Back => &self.back,
        }
    }
}

/// Passes connections on to another address; ends with its connections when dropped.
#[derive(Debug)]
pub struct Proxy {
    addr: SocketAddr,
    shared: Arc<Shared>,
    _running: oneshot::Sender<()>,
}

impl Proxy {
    /// Listens in this place (port 0: any), and passes connections on from there.
    #[must_use]
    pub fn start(listen: SocketAddr, target: SocketAddr, place: &Place) -> Self {
        let link = || Link {
            weather: watch::Sender::default(),
            passed: AtomicU64::new(0),
            is_free: Mutex::new(Instant::now()),
        };
        let (cuts, refuses) = (watch::Sender::default(), watch::Sender::default());
        let (should_listen, listens) = (watch::Sender::new(true), AtomicBool::new(true));
        let shared =
            Arc::new(Shared { target, there: link(), back: link(), cuts, refuses, should_listen, listens });
        let (running, stop) = oneshot::channel();
        let (ready, addr) = std::sync::mpsc::channel();
        let (place, served) = (place.clone(), Arc::clone(&shared));
        std::thread::spawn(move || {
            place.enter();
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
            let _ = runtime.block_on(async {
                let listener = match TcpListener::bind(listen).await {
                    Ok(listener) => listener,
                    Err(error) => return ready.send(Err(error)),
                };
                let told = ready.send(listener.local_addr());
                tokio::select! {
                    () = listen_on_demand(listener, served) => {}
                    _ = stop => {}
                }
                told
            });
        });
        let addr =
            addr.recv().expect("the proxy's thread").unwrap_or_else(|error| panic!("{listen}: {error}"));
        Self { addr, shared, _running: running }
    }

    /// Where it listens.
    #[must_use]
    pub const fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Holds the bytes of a direction back, or lets them go on; nobody is told.
    pub fn stall(&self, way: Way, stalled: bool) {
        self.shared
            .link(way)
            .weather
            .send_if_modified(|weather| std::mem::replace(&mut weather.stalled, stalled) != stalled);
    }

    /// Lets what comes from now on arrive later, by `delay` and up to `jitter` more, in order.
    pub fn delay(&self, way: Way, delay: Duration, jitter: Duration) {
        self.shared
            .link(way)
            .weather
            .send_modify(|weather| (weather.delay, weather.jitter) = (delay, jitter));
    }

    /// Carries no more than so many bytes a second from now on; `None`: as many as come.
    pub fn rate(&self, way: Way, bytes: Option<u32>) {
        self.shared.link(way).weather.send_modify(|weather| weather.rate = bytes);
    }

    /// Ends, in the middle of whatever it is, the connection whose byte is the next but
    /// `bytes` of that direction. That byte is not passed on.
    pub fn cut_after(&self, way: Way, bytes: u64) {
        let link = self.shared.link(way);
        let cut_at = Some(link.passed.load(Ordering::Relaxed) + bytes);
        link.weather.send_modify(|weather| weather.cut_at = cut_at);
    }

    /// Ends all connections now.
    pub fn cut(&self) {
        self.shared.cuts.send_modify(|cuts| *cuts += 1);
    }

    /// Ends new connections at once, or serves them again.
    pub fn refuse(&self, refuses: bool) {
        self.shared.refuses.send_replace(refuses);
    }

    /// Closes the listening socket, so that the system refuses connections, or opens it again.
    pub fn listen(&self, listens: bool) {
        self.shared.should_listen.send_replace(listens);
        wait_until("the proxy's listener", PATIENCE, || {
            self.shared.listens.load(Ordering::Relaxed) == listens
        });
    }

    /// How many bytes of a direction have been passed on.
    #[must_use]
    pub fn passed(&self, way: Way) -> u64 {
        self.shared.link(way).passed.load(Ordering::Relaxed)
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
            Ok((near, _)) if !*shared.refuses.borrow() => {
                tokio::spawn(connection(near, Arc::clone(&shared)));
            }
            Ok(_) => {}
            // Out of descriptors, for instance: it may pass.
            Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
        }
    }
}

async fn connection(near: TcpStream, shared: Arc<Shared>) {
    let mut cuts = shared.cuts.subscribe();
    let serve = async {
        let far = TcpStream::connect(shared.target).await?;
        near.set_nodelay(true)?;
        far.set_nodelay(true)?;
        let (near_read, near_write) = near.into_split();
        let (far_read, far_write) = far.into_split();
        tokio::try_join!(pass(near_read, far_write, &shared.there), pass(far_read, near_write, &shared.back))
    };
    // Both ends see that it is over, however it ended.
    tokio::select! {
        _ = serve => {}
        _ = cuts.changed() => {}
    }
}

/// A piece of the stream, and when it arrives.
type Chunk = (Instant, Vec<u8>);

/// Passes one direction of a connection on until its end, which is passed on too.
async fn pass(read: OwnedReadHalf, write: OwnedWriteHalf, link: &Link) -> io::Result<()> {
    let (sender, receiver) = mpsc::channel(ON_THE_WAY);
    tokio::try_join!(take_in(read, sender, link), give_out(write, receiver, link)).map(drop)
}

async fn take_in(mut read: OwnedReadHalf, sender: mpsc::Sender<Chunk>, link: &Link) -> io::Result<()> {
    let mut buffer = vec![0; 16 * 1024];
    let mut latest = Instant::now();
    loop {
        let length = read.read(&mut buffer).await?;
        if length == 0 {
            return Ok(());
        }
        let Weather { delay, jitter, rate, .. } = *link.weather.borrow();
        if let Some(rate) = rate {
            // The next bytes of this connection come behind what others have put on the line.
            tokio::time::sleep_until(link.carry(length, rate)).await;
        }
        latest = latest.max(Instant::now() + delay + jitter.mul_f64(rand::rng().random()));
        if sender.send((latest, buffer[..length].to_vec())).await.is_err() {
            return Ok(());
        }
    }
}

async fn give_out(
    mut write: OwnedWriteHalf,
    mut receiver: mpsc::Receiver<Chunk>,
    link: &Link,
) -> io::Result<()> {
    let mut weather = link.weather.subscribe();
    while let Some((arrives, chunk)) = receiver.recv().await {
        tokio::time::sleep_until(arrives).await;
        let Ok(now) = weather.wait_for(|weather| !weather.stalled).await.map(|weather| *weather) else {
            return Ok(());
        };
        let length = chunk.len() as u64;
        let before = link.passed.fetch_add(length, Ordering::Relaxed);
        let cut_at = now.cut_at.filter(|&cut_at| cut_at < before + length);
        let passes = cut_at.map_or(length, |cut_at| cut_at.saturating_sub(before));
        write.write_all(&chunk[..usize::try_from(passes).expect("part of a chunk")]).await?;
        if let Some(cut_at) = cut_at {
            link.weather.send_if_modified(|weather| {
                weather.cut_at = weather.cut_at.filter(|&next| next != cut_at);
                false
            });
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
    }
    write.shutdown().await
}
