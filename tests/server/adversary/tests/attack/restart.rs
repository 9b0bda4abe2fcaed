//! What a restart of a standalone server preserves.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::time::{Duration, Instant};

use ticketing_test_support::{Raw, Server, TIMEOUT, wire};

use crate::bulk::{pipelined, token_of};

fn domain(raw: &Raw) -> String {
    let greeting = raw.greeting();
    let (_, rest) = greeting.split_once(";domain=").unwrap();
    rest.split([';', ' ']).next().unwrap().to_owned()
}

/// Acquires `count` keys specific to `run`, and returns the first and the last token.
fn grants(server: &Server, run: u64, count: u64) -> (u64, u64) {
    let mut raw = Raw::open(server.addr());
    let stream: Vec<u8> =
        (0..count).flat_map(|number| wire::acquire(format!("k-{run}-{number}"), 1, 0, 60)).collect();
    let mut tokens = Vec::new();
    pipelined(&mut raw, &stream, count, |reply| tokens.push(token_of(&reply)));
    assert!(tokens.windows(2).all(|pair| pair[1] == pair[0] + 1), "tokens are consecutive");
    (tokens[0], tokens[tokens.len() - 1])
}

#[test]
fn tokens_increase_across_restarts_without_a_data_directory() {
    let (mut last, mut server) = (0, Server::start(&[]));
    let addr = server.addr();
    for run in 0..8 {
        let (first, newest) = grants(&server, run, 3000);
        assert!(first > last, "token {first} after {last}");
        assert!(i64::try_from(newest).is_ok(), "{newest} does not fit a signed column");
        last = newest;
        assert_eq!(domain(&open(&server)), "0".repeat(32));
        server.kill();
        server = Server::builder().listen(addr).start();
    }
}

fn open(server: &Server) -> Raw {
    Raw::open(server.addr())
}

#[test]
#[ignore = "slow: twelve recoveries of up to 100,000 locks"]
fn tokens_increase_across_crashes_with_a_data_directory() {
    let dir = tempfile::tempdir().unwrap();
    let builder = Server::builder().data_dir(dir.path());
    let (mut last, mut domains) = (0, Vec::new());
    for run in 0..12_u64 {
        let server = builder.start();
        let (first, newest) = grants(&server, run, 1 + run * 1500);
        assert!(first > last, "run {run}: token {first} after {last}");
        last = newest;
        domains.push(domain(&open(&server)));
        // Kill the server, in some runs with requests in flight.
        let mut busy = open(&server);
        busy.send(
            (0..2000)
                .flat_map(|number| wire::acquire(format!("b-{run}-{number}"), 1, 0, 60))
                .collect::<Vec<_>>(),
        );
        if run % 2 == 0 {
            last = (0..500).map(|_| token_of(&busy.read())).max().unwrap();
        }
        server.kill();
        // Responses that were in flight can still be read, and their tokens count as issued.
        while let Some(reply) = busy.read_within(TIMEOUT) {
            last = last.max(token_of(&reply));
        }
    }
    assert!(domains.iter().all(|domain| domain == &domains[0]), "{domains:?}");
    assert_ne!(domains[0], "0".repeat(32));
    // Another data directory has another fencing domain.
    let other = tempfile::tempdir().unwrap();
    let server = Server::builder().data_dir(other.path()).start();
    assert_ne!(domain(&open(&server)), domains[0]);
}

#[test]
fn a_data_directory_is_exclusive_and_corruption_is_detected() {
    let dir = tempfile::tempdir().unwrap();
    let builder = Server::builder().data_dir(dir.path());
    let server = builder.start();
    let (status, log) = builder.try_start().expect_err("two servers would issue the same tokens");
    assert_eq!(status.code(), Some(1), "{log}");
    assert!(log.contains("another") && log.contains(dir.path().to_str().unwrap()), "{log}");
    server.kill();
    // Corruption of any file is detected, except in `acknowledged`, which a power loss may delete
    // anyway.
    let node = dir.path().join("node");
    let files: Vec<_> = fs::read_dir(&node).unwrap().map(|entry| entry.unwrap().path()).collect();
    let mut damaged = 0;
    for file in files {
        let whole = fs::read(&file).unwrap();
        if whole.is_empty() || file.ends_with("acknowledged") {
            continue;
        }
        // Trailing zeros are preallocated space.
        let used = whole.iter().rposition(|&byte| byte != 0).unwrap_or_default();
        for damage in [&whole[..used / 2], &[], b"garbage\n"] {
            fs::write(&file, damage).unwrap();
            let rejected = builder.try_start();
            let (status, log) = rejected.expect_err(&format!("{} bytes in {}", damage.len(), file.display()));
            assert!(!status.success() && log.contains(file.to_str().unwrap()), "{log}");
            damaged += 1;
        }
        fs::write(&file, &whole).unwrap();
    }
    assert!(damaged > 0);
    let _ = builder.start();
}

/// Other users must not be able to read keys, owners or tokens.
#[test]
fn a_data_directory_is_private() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("made/by the server");
    let server = Server::builder().data_dir(&data).start();
    let token = Raw::open(server.addr()).take("k", 1, 60);
    assert!(token > 0);
    server.kill();
    let mut seen = 0;
    let mut pending = vec![data];
    while let Some(path) = pending.pop() {
        let metadata = fs::metadata(&path).unwrap();
        assert_eq!(metadata.permissions().mode() & 0o077, 0, "{}", path.display());
        if metadata.is_dir() {
            pending.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        }
        seen += 1;
    }
    assert!(seen > 2, "{seen}");
}

/// By default, SIGXFSZ silently kills a process that exceeds the file size limit. The server must instead
/// get a write error, log it and exit.
#[test]
fn exceeding_the_file_size_limit_is_logged() {
    let dir = tempfile::tempdir().unwrap();
    let mut server = Server::builder().data_dir(dir.path()).file_kib(4096).start();
    let mut raw = Raw::open(server.addr());
    let mut responses = raw.tcp().try_clone().unwrap();
    let reader = std::thread::spawn(move || io::copy(&mut responses, &mut io::sink()));
    for number in 0..2_000_000_u64 {
        if raw.try_send(wire::acquire(format!("{number:0>120}"), number, 0, 250)).is_err() {
            break;
        }
    }
    let status = server.wait_exit();
    let _ = reader.join();
    assert!(status.code().is_some_and(|code| code != 0), "{status}: {}", server.log());
    assert!(server.log().to_lowercase().contains("too large"), "{}", server.log());
}

#[test]
fn a_missing_data_directory_is_logged() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let warns = || {
        let server = Server::builder().data_dir(&data).start();
        server.log().contains("use --restart-grace so that the old leases expire first")
    };
    assert!(warns(), "a first start");
    assert!(!warns(), "the data directory is intact");
    fs::remove_dir_all(&data).unwrap();
    assert!(warns(), "the data directory was deleted");
}

#[test]
fn restart_grace() {
    let before = Instant::now();
    let server = Server::builder().args(["--restart-grace", "3"]).admin().start();
    assert_eq!(server.admin_get("/readyz").0, 503);
    let mut rejected = Raw::connect(server.addr());
    let nonce = rejected.read_greeting();
    let sent = Instant::now();
    // A request that follows the digest is ignored.
    let digest = format!("{}\n", ticketing_protocol::handshake::digest(b"", &nonce)).into_bytes();
    rejected.send([digest, wire::acquire("k", 1, 0, 250)].concat());
    rejected.expect_error("not_active");
    assert!(sent.elapsed() >= Duration::from_millis(500), "rejected after only {:?}", sent.elapsed());
    let mut raw = loop {
        assert!(before.elapsed() < TIMEOUT, "the grace period did not expire");
        let mut raw = Raw::connect(server.addr());
        match raw.greet(b"", false) {
            Ok(_) => break raw,
            Err(reply) => assert!(reply.contains("not_active"), "{reply}"),
        }
    };
    assert!(before.elapsed() >= Duration::from_secs(3), "served after only {:?}", before.elapsed());
    let _ = raw.take("k", 2, 10);
    assert_eq!(server.admin_get("/readyz").0, 200);
}
