//! Queue positions at a standalone server whose clients lose their connections.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use ticketing::ErrorKind;
use ticketing::blocking::TicketBroker;
use ticketing_chaos::{Location, Proxy};
use ticketing_test_support::{Raw, Server, TIMEOUT, wait_for_queue};

const KEY: &str = "seat:12";
const WAITERS: usize = 40;
const MINUTE: Duration = Duration::from_secs(60);

/// All waiters are disconnected at once, some repeatedly, and keep their order.
#[test]
fn a_queue_survives_the_disconnection_of_its_waiters() {
    let server = Server::start(&[]);
    let mut raw = Raw::open_extended(server.addr());
    raw.acquire(KEY, 7, 0, 60);
    let (held, _) = raw.expect_granted_until(KEY, 7);
    let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let proxies = [1, 2, 3].map(|_| Proxy::start(any, server.addr(), &Location::default()));
    let brokers = proxies.each_ref().map(|proxy| TicketBroker::connect([proxy.addr().to_string()]).unwrap());

    let (served, order) = mpsc::channel();
    let mut seen = Vec::new();
    thread::scope(|scope| {
        for number in 0..WAITERS {
            let (broker, served) = (&brokers[number % brokers.len()], served.clone());
            scope.spawn(move || {
                let ticket = broker.acquire(KEY, MINUTE, MINUTE).unwrap();
                served.send((number, ticket.token())).unwrap();
                if let Err(error) = ticket.release() {
                    // The response may be lost with the connection.
                    assert_eq!(error.kind(), ErrorKind::ReleaseUnconfirmed, "{error}");
                }
            });
            wait_for_queue(&mut raw, KEY, number + 1);
        }
        proxies.iter().for_each(Proxy::cut);
        raw.release(KEY, held);
        // Cut one proxy repeatedly while grants are in flight.
        for _ in 0..5 {
            seen.push(order.recv_timeout(TIMEOUT).unwrap());
            proxies[0].cut();
        }
    });
    seen.extend(order.try_iter());
    let order = seen;
    assert!(order.is_sorted_by_key(|&(number, _)| number), "{order:?}");
    assert!(order.is_sorted_by_key(|&(_, token)| token), "{order:?}");
    assert_eq!(order.len(), WAITERS);
}
