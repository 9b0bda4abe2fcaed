//! Stalled, mismatched and truncated TLS connections.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::time::{Duration, Instant};

use ticketing_test_support::{Authority, Closed, Raw, Server, TIMEOUT, wire};

use crate::concurrently;

/// The start of a ClientHello, as any TLS client would send it.
const HELLO: &[u8] = b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03";

/// Reads until the server closes or resets the connection.
#[track_caller]
fn read_until_closed(mut tcp: &TcpStream) -> Vec<u8> {
    tcp.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut bytes = Vec::new();
    if let Err(error) = tcp.read_to_end(&mut bytes) {
        assert_eq!(error.kind(), ErrorKind::ConnectionReset, "the connection is still open");
    }
    bytes
}

#[test]
#[ignore = "slow: waits for the 5 s handshake timeout"]
fn a_stalled_handshake_times_out_and_does_not_block_others() {
    let authority = Authority::new();
    let server = Server::builder().tls(&authority.issue("server", &["localhost"])).start();
    let addr = server.addr();
    let config = &authority.client_config();
    let five_seconds = Duration::from_secs(5);
    concurrently([
        Box::new(move || {
            let start = Instant::now();
            let tcp = TcpStream::connect(addr).unwrap();
            read_until_closed(&tcp);
            assert!(start.elapsed() >= five_seconds);
        }),
        Box::new(move || {
            let start = Instant::now();
            let mut tcp = TcpStream::connect(addr).unwrap();
            // The timeout runs from the accept, so writes fail long before this record is complete.
            let mut bytes = HELLO.iter().copied();
            while tcp.write_all(&[bytes.next().unwrap_or(0)]).is_ok() {
                assert!(start.elapsed() < TIMEOUT, "the handshake did not time out");
                std::thread::sleep(Duration::from_millis(300));
            }
        }),
        Box::new(move || {
            let stalled: Vec<TcpStream> = (0..200).map(|_| TcpStream::connect(addr).unwrap()).collect();
            for number in 0..5 {
                let mut raw = Raw::connect_tls(addr, "localhost", config.clone());
                raw.handshake(b"", false);
                let key = format!("k-{number}");
                raw.acquire_and_release(&key);
            }
            // Those sessions were served before the stalled handshakes timed out.
            let last = stalled.last().unwrap();
            last.set_nonblocking(true).unwrap();
            assert_eq!(last.peek(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
        }),
    ]);
}

#[test]
fn plain_text_on_a_tls_port_is_disconnected() {
    let authority = Authority::new();
    let server = Server::builder().tls(&authority.issue("server", &["localhost"])).start();
    for bytes in [
        &wire::acquire("k", 1, 0, 10)[..],
        b"WvDLEd0VIA9cVatiwxXYXRGMDSXw0ibHllLgAMBffdg\n",
        b"\n\n\n\n\n\n\n\n",
        b"GET / HTTP/1.1\r\n\r\n",
        &[0; 600],
    ] {
        let mut tcp = TcpStream::connect(server.addr()).unwrap();
        tcp.write_all(bytes).unwrap();
        assert!(!read_until_closed(&tcp).starts_with(b"TICKETING"), "the greeting was sent in plain text");
    }
    server.wait_log("TLS handshake failed");
    let mut raw = Raw::connect_tls(server.addr(), "localhost", authority.client_config());
    raw.handshake(b"", false);
    let _ = raw.take("k", 1, 10);
}

#[test]
fn tls_on_a_plain_port_is_rejected() {
    let server = Server::start(&[]);
    let mut raw = Raw::connect(server.addr());
    raw.read_greeting();
    raw.send([HELLO, &[0x0a; 200]].concat());
    raw.expect_error("auth_failed");
    let authority = Authority::new();
    let mut raw = Raw::connect_tls(server.addr(), "localhost", authority.client_config());
    // A TLS client rejects the plain-text greeting as an invalid record.
    assert!(raw.try_send("x").is_err());
}

#[test]
fn a_full_session_over_tls() {
    let authority = Authority::new();
    let identity = authority.issue("server", &["localhost", "127.0.0.1"]);
    let secret = "a secret of only thirty bytes.";
    let server = Server::builder().tls(&identity).secret(secret).start();
    let mut raw = Raw::connect_tls(server.addr(), "127.0.0.1", authority.client_config());
    raw.handshake(secret.as_bytes(), true);
    // Many TLS records, split without regard to frame boundaries.
    let mut frames = Vec::new();
    for number in 0..2000 {
        frames.extend(wire::acquire(format!("k-{number}"), number, 0, 10));
    }
    raw.send_in_pieces(frames, 997, Duration::ZERO);
    for number in 0..2000 {
        let _ = raw.expect_granted_until(format!("k-{number}"), number);
    }
    raw.acquire("bad key", 1, 0, 10);
    // The server sends `close_notify`, so the client can distinguish the close from a truncation.
    raw.expect_error("bad_key");
    let mut wrong = Raw::connect_tls(server.addr(), "localhost", authority.client_config());
    wrong.read_greeting();
    wrong.send("wrong\n");
    wrong.expect_error("auth_failed");
}

#[test]
fn a_truncated_frame_is_ignored() {
    let authority = Authority::new();
    let server = Server::builder().tls(&authority.issue("server", &["localhost"])).start();
    let connect = || {
        let mut raw = Raw::connect_tls(server.addr(), "localhost", authority.client_config());
        raw.handshake(b"", false);
        raw
    };
    for close_notify in [true, false] {
        let mut raw = connect();
        raw.send([wire::acquire("whole", 1, 0, 10), wire::acquire("cut", 1, 0, 10)[..13].to_vec()].concat());
        let token = raw.expect_granted("whole", 1);
        if close_notify {
            raw.half_close();
            assert_eq!(raw.expect_closed(), Closed::Eof);
        } else {
            raw.tcp().shutdown(Shutdown::Write).unwrap();
            raw.expect_closed();
        }
        let mut other = connect();
        other.acquire_and_release("cut");
        other.release_held("whole", token);
    }
}
