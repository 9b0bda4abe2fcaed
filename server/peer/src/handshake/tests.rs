use std::pin::pin;
use std::time::Duration;

use proptest::prelude::*;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, ReadHalf, WriteHalf, duplex};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::accept::{AcceptError, AuthenticatedPeer, accept, close_gracefully};
use super::dial::{ConnectError, dial};
use super::incoming::{ForeignProtocol, Incoming};
use super::messages::{self, Binding, CHALLENGE, DECISION, HELLO, MAGIC, PREFIX, VERDICT, transcript};
use crate::identity::{ClusterId, Link, PeerIdentity};
use crate::refusal::{ACCEPTED, Refusal, VERSION};
use crate::secret::{PROOF, Role, Secret};

const CLUSTER: ClusterId = ClusterId([0x11; 16]);
const ONE: PeerIdentity = PeerIdentity { cluster: CLUSTER, node: 1 };
const TWO: PeerIdentity = PeerIdentity { cluster: CLUSTER, node: 2 };
const THREE: PeerIdentity = PeerIdentity { cluster: CLUSTER, node: 3 };
const PLAIN: Binding = [0; 32];

fn secret() -> Secret {
    Secret::new(b"a golden secret of many bytes").unwrap()
}

fn another_secret() -> Secret {
    Secret::new(b"another secret of many bytes").unwrap()
}

type DialResult = Result<PeerIdentity, ConnectError>;
type AcceptResult = Result<AuthenticatedPeer<()>, AcceptError>;

/// Node 1 spawn_dialler.
fn spawn_dialler(
    mut stream: DuplexStream,
    meant: PeerIdentity,
    secret: Secret,
    binding: Binding,
) -> JoinHandle<DialResult> {
    tokio::spawn(async move { dial(&mut stream, ONE, meant, &secret.keys()[0], &binding).await })
}

/// Listens as `me`, and admits any dialler whose IDs are consistent.
fn spawn_listener(
    mut stream: DuplexStream,
    me: PeerIdentity,
    secret: Secret,
    binding: Binding,
) -> JoinHandle<AcceptResult> {
    tokio::spawn(async move {
        let mut hello = Incoming::new();
        let answered = accept(&mut stream, &mut hello, &secret, &binding, |from, meant| {
            (me, Link { from, meant, answering: me }.check())
        })
        .await;
        if answered.is_err() {
            close_gracefully(&mut stream).await;
        }
        answered
    })
}

/// Waits for both sides. The timeout, in virtual time, detects a deadlock.
async fn both(
    dialled: JoinHandle<DialResult>,
    answered: JoinHandle<AcceptResult>,
) -> (DialResult, AcceptResult) {
    let both = async { (dialled.await.unwrap(), answered.await.unwrap()) };
    timeout(Duration::from_secs(60), both).await.expect("the handshake completes")
}

#[track_caller]
fn assert_dial_rejected(dialled: &DialResult, expected: Refusal) {
    assert!(matches!(dialled, Err(ConnectError::Refused(refusal)) if *refusal == expected), "{dialled:?}");
}

#[track_caller]
fn assert_accept_rejected(answered: &AcceptResult, expected: Refusal) {
    assert!(
        matches!(answered, Err(AcceptError::Refused { refusal, .. }) if *refusal == expected),
        "{answered:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn both_sides_agree_on_their_identities() {
    for pipe in [1, 2, 7, 1024] {
        for meant in [TWO, PeerIdentity { node: 0, ..TWO }, PeerIdentity::ANONYMOUS] {
            let (left, right) = duplex(pipe);
            let (dialled, answered) = both(
                spawn_dialler(left, meant, secret(), PLAIN),
                spawn_listener(right, TWO, secret(), PLAIN),
            )
            .await;
            assert_eq!(dialled.unwrap(), TWO);
            assert_eq!(answered.unwrap().link, Link { from: ONE, meant, answering: TWO });
        }
    }
}

/// The authorization callback is not invoked either.
#[tokio::test(start_paused = true)]
async fn a_dialler_without_the_secret_learns_nothing() {
    let (mut left, mut right) = duplex(1024);
    let answered = tokio::spawn(async move {
        let mut authorized = false;
        let authorize = |_, _| {
            authorized = true;
            (TWO, Ok(()))
        };
        let answered = accept(&mut right, &mut Incoming::new(), &secret(), &PLAIN, authorize).await;
        assert!(!authorized);
        answered
    });
    let hello = messages::hello(ONE, TWO, &[1; 32]);
    left.write_all(&hello).await.unwrap();
    let mut challenge = [0; CHALLENGE];
    left.read_exact(&mut challenge).await.unwrap();
    assert_eq!(challenge[..PREFIX], messages::prefix());
    left.write_all(&another_secret().keys()[0].prove(Role::Dialler, &transcript(&hello, &challenge, &PLAIN)))
        .await
        .unwrap();
    let mut rest = Vec::new();
    assert_accept_rejected(&answered.await.unwrap(), Refusal::Secret);
    left.read_to_end(&mut rest).await.unwrap();
    let mut nothing = [0; VERDICT];
    nothing[0] = Refusal::Secret.code();
    assert_eq!(rest, nothing);
}

/// As during a rotation. The listener authenticates with the secret that the dialler used.
#[tokio::test(start_paused = true)]
async fn the_listener_accepts_either_of_its_secrets() {
    let lines = ["8f3a9c01d2e4b567", "k3Jt9xQ2mZ7wP4vL"];
    let two = || Secret::new(lines.join("\n").as_bytes()).unwrap();
    for known in lines.map(|line| Secret::new(line.as_bytes()).unwrap()) {
        let (left, right) = duplex(1024);
        let (dialled, answered) =
            both(spawn_dialler(left, TWO, known, PLAIN), spawn_listener(right, TWO, two(), PLAIN)).await;
        assert_eq!(dialled.unwrap(), TWO);
        assert!(answered.is_ok());
    }
}

/// A man in the middle has a separate TLS session with each side.
#[tokio::test(start_paused = true)]
async fn proofs_are_bound_to_the_tls_session() {
    for (mine, theirs) in [([1; 32], [2; 32]), ([1; 32], PLAIN), (PLAIN, [2; 32])] {
        let (left, right) = duplex(1024);
        let (dialled, answered) =
            both(spawn_dialler(left, TWO, secret(), mine), spawn_listener(right, TWO, secret(), theirs))
                .await;
        assert_dial_rejected(&dialled, Refusal::Secret);
        assert_accept_rejected(&answered, Refusal::Secret);
    }
}

/// No verdict code is trusted from a listener that does not know the secret.
#[tokio::test(start_paused = true)]
async fn a_verdict_without_a_valid_proof_is_ignored() {
    for code in (0..=u8::MAX).filter(|code| *code != Refusal::Secret.code()) {
        let (left, mut right) = duplex(1024);
        let dialled = spawn_dialler(left, TWO, secret(), PLAIN);
        let mut hello = [0; HELLO];
        right.read_exact(&mut hello).await.unwrap();
        let challenge = messages::challenge(&[2; 32]);
        right.write_all(&challenge).await.unwrap();
        right.read_exact(&mut [0; PROOF]).await.unwrap();
        let decision = messages::decision(code, TWO);
        let bytes = [&transcript(&hello, &challenge, &PLAIN)[..], &decision].concat();
        let proof = another_secret().keys()[0].prove(Role::Listener, &bytes);
        right.write_all(&[&decision[..], &proof].concat()).await.unwrap();
        let dialled = dialled.await.unwrap();
        assert!(matches!(dialled, Err(ConnectError::Unauthenticated)), "{code}: {dialled:?}");
    }
}

/// An authenticated listener that skips the ID check, which ours never does.
#[tokio::test(start_paused = true)]
async fn the_dialler_checks_the_ids_itself() {
    let (left, mut right) = duplex(1024);
    let dialled = spawn_dialler(left, TWO, secret(), PLAIN);
    let authenticated =
        accept(&mut right, &mut Incoming::new(), &secret(), &PLAIN, |_, _| (THREE, Ok(()))).await;
    assert!(authenticated.is_ok());
    assert_dial_rejected(&dialled.await.unwrap(), Refusal::Node { meant: 2, answering: 3 });
}

#[tokio::test(start_paused = true)]
async fn other_protocols_are_identified() {
    let tls = b"\x16\x03\x01\x00\xf0\x01\x00\x00\xec\x03\x03";
    for (first, expected) in [
        (&b"TICKETING/1;domain=00;ext=1 aB3dEf_g\n"[..], ForeignProtocol::ClientPort),
        (b"Etoo_many_connections\n", ForeignProtocol::ClientPort),
        (b"Ebusy\n", ForeignProtocol::ClientPort),
        (tls, ForeignProtocol::Tls),
        (b"\x15\x03\x03\x00\x02\x02\x0a", ForeignProtocol::Tls),
        (b"GET / HTTP/1.1\r\n", ForeignProtocol::Unknown(Box::from(&b"GET / HTTP"[..]))),
        (b"\xff", ForeignProtocol::Unknown(Box::from(&b"\xff"[..]))),
        (b"\xfeTICKPS\n\x01\x00", ForeignProtocol::Unknown(Box::from(&b"\xfeTICKPS\n\x01\x00"[..]))),
    ] {
        for pipe in [1, 1024] {
            let (left, mut right) = duplex(pipe);
            let dialled = spawn_dialler(left, TWO, secret(), PLAIN);
            let (mut read, mut write) = tokio::io::split(&mut right);
            // Drain the dialler's hello, as the socket buffers would.
            let drain = async { drop(tokio::io::copy(&mut read, &mut tokio::io::sink()).await) };
            let talk = async {
                let _ = write.write_all(first).await;
                let _ = write.shutdown().await;
            };
            tokio::join!(drain, talk);
            let dialled = dialled.await.unwrap();
            assert!(
                matches!(&dialled, Err(ConnectError::ForeignProtocol(s)) if *s == expected),
                "{dialled:?}"
            );

            let (mut left, right) = duplex(1024);
            let answered = spawn_listener(right, TWO, secret(), PLAIN);
            left.write_all(first).await.unwrap();
            drop(left);
            let answered = answered.await.unwrap();
            assert!(
                matches!(&answered, Err(AcceptError::ForeignProtocol(s)) if *s == expected),
                "{answered:?}"
            );
        }
    }
    let shown = ForeignProtocol::Unknown(Box::from(&b"\x00\xffab"[..])).to_string();
    assert!(shown.ends_with(r#"starting with "\x00\xffab""#), "{shown}");
}

/// A modification of the bytes in transit.
#[derive(Clone, Copy)]
enum Tamper {
    /// Closes the connection after this many bytes.
    Cut(usize),
    /// Flips a bit in the byte at this offset.
    Flip(usize),
    None,
}

impl Tamper {
    /// Forwards bytes until EOF, and records them in `carried`.
    async fn carry(
        self,
        mut from: ReadHalf<DuplexStream>,
        mut to: WriteHalf<DuplexStream>,
        carried: &mut Vec<u8>,
    ) {
        while !matches!(self, Self::Cut(after) if carried.len() == after) {
            let Ok(mut byte) = from.read_u8().await else { break };
            if matches!(self, Self::Flip(at) if carried.len() == at) {
                byte ^= 0x10;
            }
            carried.push(byte);
            if to.write_u8(byte).await.is_err() {
                break;
            }
        }
    }
}

/// Runs a handshake between nodes 1 and 2 through a proxy. Also returns the bytes of both directions.
async fn through(there: Tamper, back: Tamper) -> (DialResult, AcceptResult, [Vec<u8>; 2]) {
    let (left, near) = duplex(1024);
    let (far, right) = duplex(1024);
    let dialled = spawn_dialler(left, TWO, secret(), PLAIN);
    let answered = spawn_listener(right, TWO, secret(), PLAIN);
    let carrier = tokio::spawn(async move {
        let (near_read, near_write) = tokio::io::split(near);
        let (far_read, far_write) = tokio::io::split(far);
        // When one direction ends, give the other time to finish and then close the connection.
        let mut bytes = [Vec::new(), Vec::new()];
        {
            let [transcript, answered] = &mut bytes;
            let mut there = pin!(there.carry(near_read, far_write, transcript));
            let mut back = pin!(back.carry(far_read, near_write, answered));
            tokio::select! {
                () = &mut there => drop(timeout(Duration::from_secs(1), back).await),
                () = &mut back => drop(timeout(Duration::from_secs(1), there).await),
            }
        }
        bytes
    });
    let (dialled, answered) = both(dialled, answered).await;
    (dialled, answered, carrier.await.unwrap())
}

#[tokio::test(start_paused = true)]
async fn a_disconnect_at_any_byte_terminates_both_sides() {
    for bytes in 0..HELLO + PROOF {
        let (dialled, answered, _) = through(Tamper::Cut(bytes), Tamper::None).await;
        assert!(matches!(dialled, Err(ConnectError::Closed(_))), "{bytes}: {dialled:?}");
        assert!(matches!(answered, Err(AcceptError::Gone(_))), "{bytes}: {answered:?}");
    }
    for bytes in 0..CHALLENGE + VERDICT {
        let (dialled, answered, _) = through(Tamper::None, Tamper::Cut(bytes)).await;
        assert!(matches!(dialled, Err(ConnectError::Closed(_))), "{bytes}: {dialled:?}");
        // The listener has authenticated the dialler as soon as it has received the proof.
        assert_eq!(answered.is_ok(), bytes >= CHALLENGE, "{bytes}: {answered:?}");
    }
}

/// Modifying any version, ID, nonce, proof or verdict in transit fails the handshake.
#[tokio::test(start_paused = true)]
async fn a_modification_of_any_byte_fails_the_handshake() {
    for at in 0..HELLO + PROOF {
        let (dialled, answered, _) = through(Tamper::Flip(at), Tamper::None).await;
        assert!(dialled.is_err() && answered.is_err(), "{at}: {dialled:?} {answered:?}");
    }
    for at in 0..CHALLENGE + VERDICT {
        let (dialled, answered, _) = through(Tamper::None, Tamper::Flip(at)).await;
        assert!(dialled.is_err(), "{at}: {dialled:?}");
        assert_eq!(answered.is_ok(), at >= CHALLENGE, "{at}: {answered:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_replayed_handshake_is_rejected() {
    let (dialled, answered, [transcript, answers]) = through(Tamper::None, Tamper::None).await;
    assert!(dialled.is_ok() && answered.is_ok());
    assert_eq!((transcript.len(), answers.len()), (HELLO + PROOF, CHALLENGE + VERDICT));

    let (mut left, right) = duplex(1024);
    let answered = spawn_listener(right, TWO, secret(), PLAIN);
    left.write_all(&transcript).await.unwrap();
    left.shutdown().await.unwrap();
    assert_accept_rejected(&answered.await.unwrap(), Refusal::Secret);

    let (left, mut right) = duplex(1024);
    let dialled = spawn_dialler(left, TWO, secret(), PLAIN);
    right.write_all(&answers).await.unwrap();
    let dialled = dialled.await.unwrap();
    assert!(matches!(dialled, Err(ConnectError::Unauthenticated)), "{dialled:?}");
}

/// The dialler's own nonce and proof are sent back to it.
#[tokio::test(start_paused = true)]
async fn a_reflected_proof_is_rejected() {
    for code in [ACCEPTED, Refusal::Retired.code()] {
        let (left, mut right) = duplex(1024);
        let dialled = spawn_dialler(left, TWO, secret(), PLAIN);
        let mut hello = [0; HELLO];
        right.read_exact(&mut hello).await.unwrap();
        let (_, nonce) = hello.split_last_chunk().unwrap();
        right.write_all(&messages::challenge(nonce)).await.unwrap();
        let mut proof = [0; PROOF];
        right.read_exact(&mut proof).await.unwrap();
        right.write_all(&[&messages::decision(code, TWO)[..], &proof].concat()).await.unwrap();
        let dialled = dialled.await.unwrap();
        assert!(matches!(dialled, Err(ConnectError::Unauthenticated)), "{dialled:?}");
    }
}

/// The expected values come from an independent HMAC implementation.
#[test]
fn the_bytes_of_a_handshake_are_fixed() {
    let two = PeerIdentity { node: 0x1_0000_0002, ..TWO };
    let hello = messages::hello(ONE, two, &[0xaa; 32]);
    let text = "fe5449434b50520a0100111111111111111111111111111111110100000000000000\
                111111111111111111111111111111110200000001000000\
                aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa";
    assert_eq!(hex(&hello), text);
    assert_eq!(messages::read_hello(&hello), (ONE, two));
    assert_eq!((&hello[..8], VERSION), (&MAGIC[..], 1));
    let mut bytes = transcript(&hello, &messages::challenge(&[0xbb; 32]), &[0xcc; 32]);
    assert_eq!(
        hex(&secret().keys()[0].prove(Role::Dialler, &bytes)),
        "3375e3b20d2087a01d1f8b0476c71596072155daeb4dbd0f1367dd7b9e3415a8"
    );
    let decision = messages::decision(ACCEPTED, two);
    bytes.extend_from_slice(&decision);
    let proof = secret().keys()[0].prove(Role::Listener, &bytes);
    assert_eq!(hex(&proof), "940b1bde147cd18e8a9869b7a434d86a13704a2decc85bafb233a72908e8766f");
    let verdict: [u8; VERDICT] = [&decision[..], &proof].concat().try_into().unwrap();
    assert_eq!(verdict[..DECISION], decision);
    assert_eq!(messages::read_verdict(&verdict), (ACCEPTED, two, proof));
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// No byte sequence authenticates without the secret, with or without a valid prefix.
    #[test]
    fn random_bytes_never_authenticate(bytes in prop::collection::vec(any::<u8>(), 0..400), has_prefix in any::<bool>()) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
        runtime.block_on(async {
            let bytes = if has_prefix { [&messages::prefix()[..], &bytes].concat() } else { bytes };
            let (mut left, right) = duplex(1024);
            let answered = spawn_listener(right, TWO, secret(), PLAIN);
            let _ = left.write_all(&bytes).await;
            drop(left);
            assert!(timeout(Duration::from_secs(60), answered).await.unwrap().unwrap().is_err());

            let (left, mut right) = duplex(1024);
            let dialled = spawn_dialler(left, TWO, secret(), PLAIN);
            let _ = right.write_all(&bytes).await;
            drop(right);
            assert!(timeout(Duration::from_secs(60), dialled).await.unwrap().unwrap().is_err());
        });
    }
}
