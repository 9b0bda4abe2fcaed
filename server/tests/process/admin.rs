//! The admin API.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use ticketing_test_support::{Raw, Reply, Server, TIMEOUT, wait_until};

#[test]
fn every_outcome_and_every_bound_has_a_metric() {
    let server = Server::builder().admin().args(["--max-waiters", "1"]).start();
    assert_eq!(server.admin_get("/healthz"), (200, "ok\n".to_owned()));
    assert_eq!(server.admin_get("/readyz"), (200, "ready\n".to_owned()));

    let mut raw = Raw::open(server.addr());
    let token = raw.take("very-secret-key", 1, 60);
    raw.acquire("very-secret-key", 2, 0, 60);
    raw.expect(&Reply::timed_out(2, "very-secret-key"));
    raw.acquire("very-secret-key", 3, 60, 60);
    raw.acquire("very-secret-key", 4, 60, 60);
    raw.expect(&Reply::busy(4, "very-secret-key"));
    raw.release("very-secret-key", token + 100);
    raw.expect(&Reply::not_held(token + 100, "very-secret-key"));
    // Token 0 is not a late release: `ticketing ping` uses it to measure the round-trip time.
    raw.release("very-secret-key", 0);
    raw.expect(&Reply::not_held(0, "very-secret-key"));
    let value = |name: &str| server.metric(&format!("ticketing_{name}"));
    for (name, expected) in [
        ("connections", 1.0),
        ("unauthenticated_connections", 0.0),
        ("held_locks", 1.0),
        ("waiters", 1.0),
        ("grants_total", 1.0),
        ("timeouts_total", 1.0),
        ("busy_total", 1.0),
        ("not_held_total", 1.0),
        ("requests_total", 6.0),
        ("sessions_total", 1.0),
    ] {
        wait_until(name, TIMEOUT, || value(name) == Some(expected));
    }
    raw.release_held("very-secret-key", token);
    raw.expect_granted("very-secret-key", 3);
    wait_until("the release is counted", TIMEOUT, || value("releases_total") == Some(1.0));
    drop(raw);
    wait_until("the connection is gone", TIMEOUT, || value("connections") == Some(0.0));

    let (_, page) = server.admin_get("/metrics");
    for bound in [
        "connections",
        "unauthenticated_connections",
        "held_locks",
        "waiters",
        "waiters_per_key",
        "tombstones",
        "in_flight",
        "unread_output_bytes",
    ] {
        assert!(page.contains(&format!("\nticketing_{bound}_max ")), "{bound}");
    }
    assert!(page.lines().filter(|line| line.contains("reason=")).count() >= 10);
    assert!(!page.contains("very-secret-key"), "keys are confidential and have high cardinality");
}

#[test]
fn the_status_is_json() {
    let server = Server::builder().admin().start();
    let mut raw = Raw::open(server.addr());
    let token = raw.take("k", 1, 60);
    let status = || serde_json::from_str::<serde_json::Value>(&server.admin_get("/status").1).unwrap();
    wait_until("the lock shows", TIMEOUT, || status()["locks"]["held"] == 1);
    let status = status();
    assert_eq!(status["mode"], "single");
    assert_eq!(status["ready"], true);
    assert_eq!(status["domain"], "0".repeat(32));
    assert_eq!(status["connections"]["open"], 1);
    assert_eq!(status["next_token"], (token + 1).to_string());
    assert_eq!(server.admin_get("/keys").0, 404);
}

#[test]
fn charts_include_data_from_before_the_page_was_opened() {
    let server = Server::builder().admin().start();
    let mut raw = Raw::open(server.addr());
    let json = |text: &str| serde_json::from_str::<serde_json::Value>(text).unwrap();
    wait_until("three seconds of locks", TIMEOUT, || {
        raw.acquire_and_release("key");
        json(&server.admin_get("/status").1)["uptime_seconds"].as_u64().unwrap() >= 3
    });
    let (_, event) = server.admin_get("/events");
    let charts = &json(event.split_once("data: ").unwrap().1)["charts"];
    let granted = charts["rates"][0]["line"].as_array().unwrap();
    assert!(granted.iter().any(|rate| rate.as_f64().unwrap() > 0.0), "{charts}");
}

#[test]
fn admin_api_is_disabled_by_default() {
    let server = Server::start(&[]);
    assert!(!server.log().contains("admin="), "{}", server.log());
}

#[test]
fn an_oversized_request_gets_a_status() {
    let server = Server::builder().admin().start();
    for size in [40_000, 4 << 20] {
        let (long, length) = ("x".repeat(size), format!("content-length: {size}"));
        for (request, status) in [
            (format!("GET /locks/{long} HTTP/1.1\r\n\r\n"), "414"),
            (format!("GET /status HTTP/1.1\r\ncookie: {long}\r\n\r\n"), "431"),
            (
                format!("POST /resize HTTP/1.1\r\ncontent-type: application/json\r\n{length}\r\n\r\n{long}"),
                "4",
            ),
            // The handler does not read the body.
            (format!("GET /healthz HTTP/1.1\r\nconnection: close\r\n{length}\r\n\r\n{long}"), ""),
        ] {
            let (mut stream, mut response) =
                (TcpStream::connect(server.admin_addr()).unwrap(), String::new());
            stream.set_read_timeout(Some(TIMEOUT)).unwrap();
            stream.write_all(request.as_bytes()).unwrap();
            stream.read_to_string(&mut response).unwrap();
            assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{}: {response}", &request[..20]);
        }
    }
}

/// Without eviction, 200 stalled connections would occupy the 64 slots for three lifetimes of 10 seconds,
/// and the health check would exceed its read timeout.
#[test]
fn stalled_connections_are_evicted() {
    let server = Server::builder().admin().start();
    let connect = || TcpStream::connect(server.admin_addr()).unwrap();
    let endless = "x".repeat(64 * 1024);
    let unread = "GET /healthz HTTP/1.1\r\nhost: x\r\n\r\n";
    for request in ["", &endless, "GET /healthz HTTP/1.1\r\nhost: ", unread] {
        let stalled = (0..200).map(|_| {
            let mut stalled = connect();
            // The server may already have closed the connection.
            let _ = stalled.write_all(request.as_bytes());
            stalled
        });
        let stalled = stalled.collect::<Vec<_>>();
        assert_eq!(server.admin_get("/healthz").0, 200);
        drop(stalled);
    }
}
