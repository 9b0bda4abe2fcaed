//! TLS: parsing of CA certificates, and the messages of verification errors.

use std::error::Error as _;
use std::iter;

use ticketing::{ErrorKind, TicketBroker, TlsOptions};
use ticketing_test_support::{Authority, Identity};
use tokio_rustls::TlsAcceptor;

use crate::common::scripted::{Intro, Peer, Scripted};
use crate::common::{secs, soon};

pub(crate) fn acceptor(identity: &Identity) -> TlsAcceptor {
    identity.server_config(None).into()
}

/// Windows editors save files this way.
#[tokio::test]
async fn a_ca_certificate_may_have_a_byte_order_mark_and_crlf() {
    let authority = Authority::new();
    let server = Scripted::bind().await;
    let acceptor = acceptor(&authority.issue("server", &["127.0.0.1"]));
    let text = std::fs::read_to_string(authority.root_file()).unwrap().replace('\n', "\r\n");
    let tls = TlsOptions::default().with_ca_pem(format!("\u{feff}{text}"));
    let broker = TicketBroker::builder().address(&server.address).tls(tls).build().unwrap();
    let stream = soon("a TLS handshake", acceptor.accept(server.accept_raw().await)).await.unwrap();
    let _peer = Peer::greet(Box::new(stream), &Intro::leader("me:1")).await;
    broker.wait_ready(secs(20)).await.unwrap();
}

/// Returns the error of an acquire when every TLS handshake fails.
async fn handshake_error(
    server: &Scripted,
    acceptor: &TlsAcceptor,
    tls: TlsOptions,
) -> ticketing::TicketError {
    let broker = TicketBroker::builder().address(&server.address).tls(tls).build().unwrap();
    let acceptor = acceptor.clone();
    let serve = async {
        loop {
            // The client aborts the handshake.
            let _ = acceptor.accept(server.accept_raw().await).await;
        }
    };
    tokio::select! {
        outcome = soon("an outcome", broker.acquire("k", secs(60), secs(20))) => outcome.unwrap_err(),
        () = serve => unreachable!(),
    }
}

#[tokio::test]
async fn an_untrusted_certificate_fails_with_a_tls_error() {
    let authority = Authority::new();
    let server = Scripted::bind().await;
    let good = acceptor(&authority.issue("server", &["127.0.0.1"]));
    let other_name = acceptor(&authority.issue("other", &["elsewhere.internal"]));
    let ours = TlsOptions::default().with_ca_file(authority.root_file());
    let other_authority = Authority::new();
    let theirs = TlsOptions::default().with_ca_file(other_authority.root_file());
    let both = authority.issue_self_signed("both", &["127.0.0.1"]);
    let both_trusted = TlsOptions::default().with_ca_file(&both.certificate);
    for (what, acceptor, tls, expected) in [
        ("another CA", &good, theirs, "not signed by a trusted CA"),
        ("the system's roots", &good, TlsOptions::default(), "not signed by a trusted CA"),
        ("another name", &other_name, ours.clone(), "does not match the host name"),
        (
            "an explicit server name",
            &good,
            ours.with_server_name("elsewhere.internal"),
            "does not match the host name",
        ),
        ("a CA as a server", &acceptor(&both), both_trusted, "is a CA certificate"),
    ] {
        let error = handshake_error(&server, acceptor, tls).await;
        assert_eq!(error.kind(), ErrorKind::Tls, "{what}: {error:?}");
        let causes = iter::successors(error.source(), |&cause| cause.source());
        let text = causes.map(ToString::to_string).collect::<Vec<_>>().join(": ");
        assert!(text.contains(expected) && !text.contains("OtherError"), "{what}: {text}");
    }
}
