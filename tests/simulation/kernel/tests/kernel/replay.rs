//! Determinism across OS processes.

use std::collections::HashSet;
use std::time::{Duration, Instant, SystemTime};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::support::{SERVER, host, on, sleep, try_simulate};

fn block_on(main: impl Future<Output = ()>) {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(main);
}

async fn echo() {
    let listener = TcpListener::bind(SERVER).await.unwrap();
    loop {
        let (mut reader, mut writer) = listener.accept().await.unwrap().0.into_split();
        tokio::spawn(async move { tokio::io::copy(&mut reader, &mut writer).await });
    }
}

async fn send_nondeterministic_values() {
    let (mut reader, mut writer) = TcpStream::connect(SERVER).await.unwrap().into_split();
    let identity = (std::process::id(), host(9).disk());
    for _ in 0..200 {
        let branch = tokio::select! { () = async {} => 0, () = async {} => 1 };
        let random = tokio::task::spawn_blocking(rand::random::<u64>).await.unwrap();
        let order: HashSet<u8> = (0..20).collect();
        let sent = format!("{:?}", (branch, random, order, Instant::now(), SystemTime::now(), &identity));
        let mut received = vec![0; sent.len()];
        tokio::try_join!(writer.write_all(sent.as_bytes()), reader.read_exact(&mut received)).unwrap();
        assert_eq!(received, sent.as_bytes());
        tokio::time::sleep(Duration::from_millis(random % 100)).await;
    }
}

#[test]
fn the_seed_determines_the_digest() {
    let controller = || {
        ticketing_kernel::set_buffer_bytes(100);
        let server = host(1);
        let killed = server.spawn(|| block_on(echo()));
        sleep(1);
        killed.kill();
        server.spawn(|| block_on(echo()));
        host(2).spawn(|| block_on(send_nondeterministic_values()));
        on(host(3), || block_on(send_nondeterministic_values()));
    };
    let [first, again, other] = [1, 1, 2].map(|seed| try_simulate(seed, controller).unwrap());
    assert_eq!(first, again);
    assert_ne!(first, other);
}
