//! An in-memory network and a virtual clock, for tests marked `start_paused = true`.
//!
//! Tokio advances a paused clock only when every task is idle, so these tests take no real time and
//! their results do not depend on machine load. Real sockets would break this: the clock would jump
//! while data is still in the kernel.

use std::collections::HashMap;
use std::io::ErrorKind;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{LazyLock, Mutex};
use std::time::Duration;

use ticketing::sans_io::{ByteStream, Connecting, Environment};
use ticketing::{Builder, TicketBroker};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, DuplexStream, split};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::Instant;

use super::{millis, secs};

/// An address that refuses connections.
pub(crate) const UNREACHABLE: &str = "unreachable.test:5225";

/// Every address is unique, so tests in one process cannot reach each other's listeners.
static LISTENERS: LazyLock<Mutex<HashMap<String, UnboundedSender<DuplexStream>>>> =
    LazyLock::new(Mutex::default);

/// Returns an unused address, which refuses connections until it is passed to [`listen`].
pub(crate) fn new_address() -> String {
    static NEXT: AtomicUsize = AtomicUsize::new(1);
    format!("node-{}.test:5225", NEXT.fetch_add(1, Ordering::Relaxed))
}

/// Accepts connections to `address` until the receiver is dropped.
pub(crate) fn listen(address: &str) -> UnboundedReceiver<DuplexStream> {
    let (sender, receiver) = unbounded_channel();
    LISTENERS.lock().unwrap().insert(address.to_owned(), sender);
    receiver
}

pub(crate) fn dial(address: &str) -> Connecting {
    let (client, server) = tokio::io::duplex(64 * 1024);
    let accepted = LISTENERS.lock().unwrap().get(address).is_some_and(|to| to.send(server).is_ok());
    let client: Box<dyn ByteStream> = Box::new(client);
    Box::pin(async move { if accepted { Ok(client) } else { Err(ErrorKind::ConnectionRefused.into()) } })
}

/// Returns an address that leads to `target`, with a `delay` in each direction.
pub(crate) fn delayed(target: &str, delay: Duration) -> String {
    let (address, target) = (new_address(), target.to_owned());
    let mut listener = listen(&address);
    tokio::spawn(async move {
        while let Some(client) = listener.recv().await {
            let (client, server) = (split(client), split(dial(&target).await.unwrap()));
            tokio::spawn(relay(client.0, server.1, delay));
            tokio::spawn(relay(server.0, client.1, delay));
        }
    });
    address
}

async fn relay(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, delay: Duration) {
    let (sender, mut in_transit) = unbounded_channel();
    let read = async move {
        let mut bytes = [0; 4096];
        while let Ok(count @ 1..) = from.read(&mut bytes).await {
            sender.send((Instant::now() + delay, bytes[..count].to_vec())).unwrap();
        }
    };
    let write = async {
        while let Some((arrival, bytes)) = in_transit.recv().await {
            tokio::time::sleep_until(arrival).await;
            let _ = to.write_all(&bytes).await;
        }
        let _ = to.shutdown().await;
    };
    tokio::join!(read, write);
}

pub(crate) fn now() -> u64 {
    static EPOCH: LazyLock<std::time::Instant> = LazyLock::new(std::time::Instant::now);
    // The offset covers runtimes that were paused before `EPOCH` was initialized.
    let since_epoch = (Instant::now().into_std() + secs(86_400)).duration_since(*EPOCH);
    since_epoch.as_nanos().try_into().unwrap()
}

/// A builder for a client on the simulated network.
pub(crate) fn builder() -> Builder {
    // The constant makes the backoff jitter zero.
    let environment = Environment { now, random: || 1 << 40, connect: Some(dial), task: |task| task };
    TicketBroker::builder().environment(environment)
}

/// A client on the simulated network.
pub(crate) fn connect<const N: usize>(addresses: [&str; N]) -> TicketBroker {
    builder().addresses(addresses).build().unwrap()
}

/// Runs a future to completion, and returns its output and the virtual time that it took.
pub(crate) async fn timed<T>(future: impl Future<Output = T>) -> (T, Duration) {
    let start = Instant::now();
    let output = tokio::time::timeout(secs(600), future).await.expect("the future never completed");
    (output, start.elapsed())
}

/// Asserts a virtual duration, allowing for timer rounding and the 5 ms poll interval of `close`.
#[track_caller]
pub(crate) fn assert_took(took: Duration, expected: Duration) {
    assert!((expected..=expected + millis(15)).contains(&took), "took {took:?}, expected {expected:?}");
}
