//! Secret and CA files, at startup and on reconnect.

use std::fs;
use std::path::Path;

use ticketing::{ErrorKind, LossReason, TicketBroker, TlsOptions};
use ticketing_protocol::handshake::Response;
use ticketing_test_support::Authority;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

use crate::common::scripted::{Intro, NONCE, Peer, Scripted};
use crate::common::simulated::{UNREACHABLE, builder, timed};
use crate::common::{secs, soon};
use crate::tls::acceptor;

/// Serves one handshake, closes the connection, and returns whether the client had `secret`.
async fn authenticates(server: &Scripted, secret: &str) -> bool {
    let (mut stream, mut line) = (BufReader::new(server.accept_raw().await), String::new());
    stream.write_all(Intro::leader("me:1").greeting.as_bytes()).await.unwrap();
    stream.read_line(&mut line).await.unwrap();
    let is_valid = Response::parse(line.trim_end().as_bytes()).unwrap().proves(secret.as_bytes(), NONCE);
    stream.write_all(if is_valid { b"Lme:1\n" } else { b"Eauth_failed\n" }).await.unwrap();
    is_valid
}

fn client(server: &Scripted, file: impl AsRef<Path>) -> TicketBroker {
    builder().addresses([&server.address, UNREACHABLE]).secret_file(file.as_ref()).build().unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_secret_file_is_reread_and_a_damaged_one_falls_back() {
    let (server, directory) = (Scripted::listen(), Authority::new());
    let file = directory.root_file().with_file_name("secret");
    fs::write(&file, "\u{feff}the-old-s3cret-of-a-test\r\nwP4vLk3Jt9xQ2mZ7\r\n").unwrap();
    let _broker = client(&server, &file);
    assert!(authenticates(&server, "the-old-s3cret-of-a-test").await);
    let utf16: Vec<u8> =
        "\u{feff}the-new-s3cret-of-a-test\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(&file, utf16).unwrap();
    assert!(authenticates(&server, "the-new-s3cret-of-a-test").await);
    fs::remove_file(&file).unwrap();
    assert!(authenticates(&server, "the-new-s3cret-of-a-test").await);
    fs::write(&file, "").unwrap();
    assert!(authenticates(&server, "the-new-s3cret-of-a-test").await);
    fs::write(&file, "the-third-s3cret-of").unwrap();
    assert!(
        !authenticates(&server, "the-new-s3cret-of-a-test").await
            && authenticates(&server, "the-new-s3cret-of-a-test").await
    );
    fs::write(&file, "the-third-s3cret-of-a-test").unwrap();
    assert!(authenticates(&server, "the-third-s3cret-of-a-test").await);
}

#[tokio::test]
async fn a_secret_with_several_lines_is_checked_like_a_file() {
    let secret = "[ticketing-production]\nk3Jt9xQ2mZ7wP4vL\n";
    let error = builder().addresses([UNREACHABLE]).secret(secret).build().unwrap_err().to_string();
    assert!(error.starts_with("invalid secret: line 1 looks like a title"), "{error}");
}

#[cfg(unix)]
#[tokio::test(start_paused = true)]
async fn a_descriptor_is_read_only_once() {
    use std::os::fd::AsRawFd as _;
    let (server, directory) = (Scripted::listen(), Authority::new());
    let file = directory.root_file().with_file_name("secret");
    fs::write(&file, "k3Jt9xQ2mZ7wP4vL").unwrap();
    let open = fs::File::open(&file).unwrap();
    let _broker = client(&server, format!("/dev/fd/{}", open.as_raw_fd()));
    fs::write(&file, "other data of many bytes").unwrap();
    assert!(
        authenticates(&server, "k3Jt9xQ2mZ7wP4vL").await && authenticates(&server, "k3Jt9xQ2mZ7wP4vL").await
    );
}

#[tokio::test(start_paused = true)]
async fn an_invalid_secret_file_fails_the_build() {
    for (secret, file, expected) in [
        ("", "./missing", "cannot read secret_file ./missing: "),
        ("", "k3Jt9xQ2mZ7wP4vL", "cannot read secret_file (value hidden, "),
        ("", "/dev/null", "cannot read secret_file /dev/null: "),
        ("", "/dev/zero", "file is larger than 64 KiB"),
        ("secret", "missing", "both secret and secret_file are set"),
    ] {
        let error = builder().address(UNREACHABLE).secret(secret).secret_file(file).build().unwrap_err();
        assert!(error.kind() == ErrorKind::InvalidInput && error.to_string().contains(expected), "{error}");
    }
}

#[tokio::test]
async fn a_ca_file_is_reread_and_a_damaged_one_falls_back() {
    let (server, old, new) = (Scripted::bind().await, Authority::new(), Authority::new());
    let (old_pem, new_pem) = (fs::read(old.root_file()).unwrap(), fs::read(new.root_file()).unwrap());
    let acceptor = acceptor(&new.issue("server", &["127.0.0.1"]));
    let tls = TlsOptions::default().with_ca_file(old.root_file());
    // It never responds, and leaves one connection to the server.
    let other = Scripted::bind().await;
    let broker =
        TicketBroker::builder().addresses([&server.address, &other.address]).tls(tls).build().unwrap();
    for pem in [&new_pem[..], &new_pem[..100], &old_pem[..]] {
        fs::write(old.root_file(), pem).unwrap();
        let handshake = async {
            loop {
                if let Ok(stream) = acceptor.accept(server.accept_raw().await).await {
                    return Peer::greet(Box::new(stream), &Intro::leader("me:1")).await;
                }
            }
        };
        let _peer = soon("a TLS handshake", handshake).await;
        broker.wait_ready(secs(20)).await.unwrap();
    }
}

/// The unreachable node might still accept the secret, so the renewal waits instead of failing.
#[tokio::test(start_paused = true)]
async fn a_rejected_secret_is_the_reason_of_a_loss_although_another_node_is_down() {
    let server = Scripted::listen();
    let broker = builder()
        .addresses([&server.address, UNREACHABLE])
        .secret("the-old-s3cret-of-a-test")
        .build()
        .unwrap();
    let mut peer = server.accept(&Intro::with_renewals(&server.address)).await;
    let acquire = tokio::spawn(broker.acquire("k", secs(5), secs(3)));
    let owner = peer.next_acquire().await;
    peer.grant(owner, 7, 3000, "k").await;
    let ticket = acquire.await.unwrap().unwrap();
    let kept = ticket.keep(secs(3600)).unwrap();
    drop(peer);
    tokio::spawn(async move { while !authenticates(&server, "the-new-s3cret-of-a-test").await {} });
    assert!(timed(kept.lost()).await.0);
    assert_eq!(kept.loss_reason(), Some(LossReason::CredentialRejected));
}
