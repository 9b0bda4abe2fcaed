//! Throughput by round-trip time between the nodes. The client has no added delay.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use ticketing_test_support::Cluster;

use crate::figures::median;
use crate::report::{Finding, Target};
use crate::stage::Stage;

pub(crate) fn measure(stage: &Stage) -> Result<Vec<Finding>> {
    stage.step("network latency");
    let _unpinned = stage.unpinned()?;
    let rate = |cluster: &Cluster, tasks: u64| -> Result<f64> {
        let workload = ["own-key", "--tasks", &tasks.to_string()];
        let round = |_| Ok(stage.bench(&cluster.clients(), &workload, 100 * tasks)?.cycles_per_sec);
        Ok(median((0..stage.plan.rounds).map(round).collect::<Result<_>>()?))
    };
    let delayed = |one_way| Cluster::behind_proxies(3, |peer| proxy(peer, one_way));
    // The proxy's overhead counts towards the delay. A cycle has two round trips.
    let direct_secs = rate(&Cluster::start(3, false), 1)?.recip();
    let proxied_secs = rate(&delayed(Duration::ZERO), 1)?.recip();
    let overhead = Duration::from_secs_f64((proxied_secs - direct_secs).max(0.0) / 2.0);
    let mut findings = Vec::new();
    for round_trip in [1, 5, 10].map(Duration::from_millis) {
        let cluster = delayed(round_trip.saturating_sub(overhead) / 2);
        for tasks in [1, 64] {
            let what = format!("3-node throughput, {round_trip:?} RTT, tasks: {tasks}");
            findings.push(Finding::new(what, rate(&cluster, tasks)?, "/s", Target::None));
        }
    }
    Ok(findings)
}

/// Starts a delaying proxy and returns its address. It uses threads, because Tokio's timers round up to 1 ms.
fn proxy(target: SocketAddr, one_way: Duration) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let address = listener.local_addr()?;
    thread::spawn(move || {
        for near in listener.incoming().flatten() {
            // The node may not be listening yet. Its peers retry.
            let _ = TcpStream::connect(target).and_then(|far| {
                forward(near.try_clone()?, far.try_clone()?, one_way)?;
                forward(far, near, one_way)
            });
        }
    });
    Ok(address)
}

fn forward(mut source: TcpStream, mut sink: TcpStream, delay: Duration) -> io::Result<()> {
    sink.set_nodelay(true)?;
    let (sender, in_flight) = mpsc::sync_channel(1024);
    thread::spawn(move || {
        let mut buffer = vec![0; 64 * 1024];
        while let Ok(length @ 1..) = source.read(&mut buffer) {
            if sender.send((Instant::now(), buffer[..length].to_vec())).is_err() {
                break;
            }
        }
    });
    thread::spawn(move || {
        for (received, bytes) in in_flight {
            thread::sleep(delay.saturating_sub(received.elapsed()));
            sink.write_all(&bytes)?;
        }
        sink.shutdown(Shutdown::Write)
    });
    Ok(())
}
