//! TCP behavior under each fault.

use std::io::ErrorKind::{self, ConnectionRefused, ConnectionReset, TimedOut, WouldBlock};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use ticketing_kernel::{self as kernel, Connection, Io, Pid, Side};

use crate::support::{SECOND, SERVER, host, on, simulate, sleep};

/// Connects two new hosts, and returns the client's and the server's socket.
fn connect() -> (Connection, TcpStream, TcpStream) {
    let server = host(1);
    let listener = on(server, || TcpListener::bind(SERVER).unwrap());
    let client = on(host(2), || TcpStream::connect(SERVER).unwrap());
    let server = on(server, move || listener.accept().unwrap().0);
    (kernel::connections().pop().unwrap(), client, server)
}

/// Returns the received text, the error that ended it, and the whole seconds that this took.
fn drain(mut socket: &TcpStream) -> (String, Option<ErrorKind>, u64) {
    let (start, mut text) = (kernel::now(), String::new());
    let error = socket.read_to_string(&mut text).err().map(|error| error.kind());
    (text, error, (kernel::now() - start) / SECOND)
}

fn enable_keepalive(socket: &TcpStream) {
    let [idle, interval] = [5, 2].map(Duration::from_secs);
    let keepalive = TcpKeepalive::new().with_time(idle).with_interval(interval).with_retries(3);
    SockRef::from(socket).set_tcp_keepalive(&keepalive).unwrap();
}

#[test]
fn a_blocked_direction_delivers_after_healing() {
    simulate(|| {
        let (link, mut client, mut server) = connect();
        kernel::set_blocked(link.client, link.server, true);
        kernel::set_latency(link.server, link.client, SECOND, SECOND);
        link.client.spawn(move || {
            sleep(30);
            kernel::set_blocked(link.client, link.server, false);
        });
        client.write_all(b"held").unwrap();
        server.write_all(b"x").unwrap();
        client.peek(&mut [0]).unwrap();
        client.read_exact(&mut [0]).unwrap();
        assert_eq!(kernel::now() / SECOND, 1);
        drop(client);
        assert_eq!(drain(&server), ("held".into(), None, 29));
    });
}

#[test]
fn a_lost_packet_is_retransmitted_with_backoff() {
    simulate(|| {
        let (link, mut client, server) = connect();
        kernel::set_loss(link.client, link.server, 100);
        client.write_all(b"lost").unwrap();
        drop(client);
        sleep(7);
        kernel::set_loss(link.client, link.server, 0);
        // The attempts are at 0.2, 0.6, 1.4, 3, 6.2 and 12.6 s.
        assert_eq!(drain(&server), ("lost".into(), None, 5));
    });
}

#[test]
fn a_shorter_minimum_brings_retransmissions_forward_if_the_kernel_supports_it() {
    simulate(|| {
        let (link, client, server) = connect();
        // From 40 ms, the attempts around the end of the loss are at 5.1 and 10.2 s, instead of 6.2 and 12.6 s.
        for (is_supported, remaining) in [(false, 5), (true, 3)] {
            kernel::set_rto_min_supported(is_supported);
            ticketing_sockets::shorten_retransmission_timeout(&SockRef::from(&client));
            kernel::set_loss(link.client, link.server, 100);
            (&client).write_all(b"lost").unwrap();
            sleep(7);
            kernel::set_loss(link.client, link.server, 0);
            let start = kernel::now();
            (&server).read_exact(&mut [0; 4]).unwrap();
            assert_eq!((kernel::now() - start) / SECOND, remaining);
        }
    });
}

#[test]
fn an_oversized_packet_blocks_its_connection_until_the_limit_is_lifted() {
    simulate(|| {
        let (link, mut client, mut server) = connect();
        kernel::set_max_packet(link.client, link.server, Some(100));
        client.write_all(&[b's'; 100]).unwrap();
        server.read_exact(&mut [0; 100]).unwrap();
        assert!(kernel::take_oversized_packets().is_empty());
        client.write_all(&[b'l'; 1000]).unwrap();
        client.write_all(b"behind").unwrap();
        drop(client);
        sleep(7);
        assert!(kernel::take_oversized_packets().iter().any(|payload| payload.starts_with(b"lll")));
        kernel::set_max_packet(link.client, link.server, None);
        let (text, error, time) = drain(&server);
        assert_eq!((text.len(), error, time), (1006, None, 5));
    });
}

#[test]
fn connections_share_a_limited_bandwidth_fairly() {
    simulate(|| {
        let (from, to) = (host(2), host(1));
        let listener = on(to, || TcpListener::bind(SERVER).unwrap());
        let [mut bulk, mut small] = [(); 2].map(|()| on(from, || TcpStream::connect(SERVER).unwrap()));
        let servers = [(); 2].map(|()| listener.accept().unwrap().0);
        kernel::set_bandwidth(from, to, Some(10_000));
        bulk.write_all(&vec![b'b'; 100_000]).unwrap();
        small.write_all(&[b's'; 12_000]).unwrap();
        drop((bulk, small));
        let [small, bulk] =
            [1, 0].map(|index| drain(&servers[index])).map(|(text, _, time)| (text.len(), time));
        assert_eq!([small, bulk], [(12_000, 2), (100_000, 8)]);
    });
}

#[test]
fn keepalive_closes_only_a_silent_connection() {
    simulate(|| {
        let [(link, silent, _peer), (healthy, idle, _idle_peer)] = [connect(), connect()];
        enable_keepalive(&silent);
        enable_keepalive(&idle);
        link.id.silence();
        assert_eq!(drain(&silent), ("".into(), Some(TimedOut), 11));
        sleep(100);
        assert_eq!(kernel::connections(), [healthy]);
    });
}

#[test]
fn the_user_timeout_covers_lost_data_lost_acknowledgments_and_a_closed_window() {
    simulate(|| {
        kernel::set_buffer_bytes(10);
        for (loses_data, loses_acknowledgments, bytes) in
            [(true, false, 1), (false, true, 1), (false, false, 20)]
        {
            let (link, mut client, _server) = connect();
            SockRef::from(&client).set_tcp_user_timeout(Some(Duration::from_millis(7500))).unwrap();
            kernel::set_blocked(link.client, link.server, loses_data);
            kernel::set_blocked(link.server, link.client, loses_acknowledgments);
            client.write_all(&vec![0; bytes]).unwrap();
            assert_eq!(drain(&client), ("".into(), Some(TimedOut), 7));
        }
    });
}

#[test]
fn a_power_failure_is_silent_until_the_host_boots() {
    simulate(|| {
        let (link, client, _server) = connect();
        enable_keepalive(&client);
        link.server.power_off();
        link.client.spawn(move || {
            sleep(6);
            link.server.spawn(|| ());
        });
        assert_eq!(drain(&client), ("".into(), Some(ConnectionReset), 7));
        assert_eq!(TcpStream::connect(SERVER).unwrap_err().kind(), ConnectionRefused);
    });
}

#[test]
fn an_abortive_close_resets_the_peer() {
    simulate(|| {
        let causes: [fn(Connection, &TcpStream, &TcpStream); 3] = [
            |link, _, _| link.id.reset(),
            |_, client, _| SockRef::from(client).set_linger(Some(Duration::ZERO)).unwrap(),
            |_, _, mut server| server.write_all(b"unread").unwrap(),
        ];
        for cause in causes {
            let (link, client, server) = connect();
            cause(link, &client, &server);
            sleep(1);
            drop(client);
            assert_eq!(drain(&server), ("".into(), Some(ConnectionReset), 0));
        }
    });
}

#[test]
fn stalled_bytes_arrive_after_a_one_sided_reset() {
    simulate(|| {
        let (_, mut client, mut server) = connect();
        kernel::set_tap(|link, side, io| {
            if io == Io::Wrote(b"late") {
                link.id.stall(side, 20 * SECOND);
                link.id.reset_side(side);
            }
        });
        client.write_all(b"late").unwrap();
        assert_eq!(drain(&client), ("".into(), Some(ConnectionReset), 0));
        drop(client);
        server.write_all(b"discarded").unwrap();
        assert_eq!(drain(&server), ("late".into(), None, 20));
    });
}

#[test]
fn a_choked_socket_accepts_a_partial_write() {
    simulate(|| {
        let (link, mut client, _server) = connect();
        link.id.choke(Side::Client, 3);
        client.set_nonblocking(true).unwrap();
        assert_eq!(client.write(b"hello").unwrap(), 3);
        sleep(10);
        assert_eq!(client.write(b"lo").unwrap_err().kind(), WouldBlock);
    });
}

#[test]
fn a_kill_from_the_tap_closes_the_socket() {
    simulate(|| {
        let listener = on(host(1), || TcpListener::bind(SERVER).unwrap());
        kernel::set_tap(|_, _, _| Pid::current().into_iter().for_each(Pid::kill));
        host(2).spawn(|| {
            let mut socket = TcpStream::connect(SERVER).unwrap();
            socket.write_all(b"first").unwrap();
            socket.write_all(b"second").unwrap();
        });
        sleep(1);
        assert_eq!(drain(&listener.accept().unwrap().0), ("first".into(), None, 0));
    });
}
