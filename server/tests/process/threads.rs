//! Concurrent clients, with one server thread and with several.

use std::collections::HashSet;
use std::thread;

use ticketing_test_support::{Raw, Reply, Server, TIMEOUT, wait_until, wire};

const CLIENTS: u64 = 8;
const ROUNDS: u64 = 200;

#[test]
fn every_request_gets_a_response_and_tokens_are_unique() {
    for threads in ["1", "4"] {
        let server = Server::builder().admin().args(["--threads", threads]).start();
        let tokens = thread::scope(|scope| {
            let addr = server.addr();
            let clients = (0..CLIENTS).map(|client| scope.spawn(move || contend(addr, client)));
            let clients = clients.collect::<Vec<_>>();
            clients.into_iter().flat_map(|client| client.join().unwrap()).collect::<Vec<_>>()
        });
        assert_eq!(tokens.len() as u64, CLIENTS * ROUNDS);
        assert_eq!(tokens.iter().collect::<HashSet<_>>().len(), tokens.len());
        // Responses are sent before the statistics of their iteration are published.
        wait_until("no waiters remain", TIMEOUT, || server.metric("ticketing_waiters") == Some(0.0));
    }
}

/// Acquires a shared key and a private key, both in one TCP segment.
fn contend(addr: std::net::SocketAddr, client: u64) -> Vec<u64> {
    let mut raw = Raw::open(addr);
    let own = format!("own{client}");
    let mut tokens = Vec::new();
    for round in 0..ROUNDS / 2 {
        let owner = client * ROUNDS + round;
        raw.send([wire::acquire("shared", owner, 60, 60), wire::acquire(&own, owner, 60, 60)].concat());
        let mut released = 0;
        while released < 2 {
            let reply = raw.read();
            if let Reply::Granted { token, owner: granted_owner, key } = reply {
                assert_eq!(granted_owner, owner);
                tokens.push(token);
                raw.release(&key, token);
            } else {
                assert!(matches!(reply, Reply::Released { .. }), "{reply:?}");
                released += 1;
            }
        }
    }
    tokens
}
