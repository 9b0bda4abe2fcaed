//! The encoding of the handshake messages.

use bytes::{Buf as _, BufMut as _, BytesMut};

use crate::identity::{ClusterId, PeerIdentity};
use crate::refusal::VERSION;
use crate::secret::PROOF;

/// The first bytes that each side sends. Neither text nor a TLS record starts this way.
pub(crate) const MAGIC: [u8; 8] = *b"\xfeTICKPR\n";

/// Magic and version.
pub(crate) const PREFIX: usize = MAGIC.len() + 2;

pub(super) const NONCE: usize = 32;
const PARTY: usize = 16 + 8;

pub(crate) const HELLO: usize = PREFIX + 2 * PARTY + NONCE;
pub(super) const CHALLENGE: usize = PREFIX + NONCE;
pub(super) const VERDICT: usize = 1 + PARTY + PROOF;
/// The size of the part of a verdict that its proof covers.
pub(super) const DECISION: usize = 1 + PARTY;

pub(super) fn prefix() -> [u8; PREFIX] {
    let mut bytes = [0; PREFIX];
    let mut out = &mut bytes[..];
    out.put_slice(&MAGIC);
    out.put_u16_le(VERSION);
    bytes
}

pub(super) fn hello(from: PeerIdentity, meant: PeerIdentity, nonce: &[u8; NONCE]) -> [u8; HELLO] {
    let mut bytes = [0; HELLO];
    let mut out = &mut bytes[..];
    out.put_slice(&prefix());
    put_party(from, &mut out);
    put_party(meant, &mut out);
    out.put_slice(nonce);
    bytes
}

/// Returns the dialler's identity and the identity that it expects of the listener.
pub(super) fn read_hello(bytes: &[u8; HELLO]) -> (PeerIdentity, PeerIdentity) {
    let mut bytes = bytes.get(PREFIX..).unwrap_or_default();
    (take_party(&mut bytes), take_party(&mut bytes))
}

pub(super) fn challenge(nonce: &[u8; NONCE]) -> [u8; CHALLENGE] {
    let mut bytes = [0; CHALLENGE];
    let mut out = &mut bytes[..];
    out.put_slice(&prefix());
    out.put_slice(nonce);
    bytes
}

pub(super) fn decision(code: u8, answering: PeerIdentity) -> [u8; DECISION] {
    let mut bytes = [0; DECISION];
    let mut out = &mut bytes[..];
    out.put_u8(code);
    put_party(answering, &mut out);
    bytes
}

/// Returns the code, the listener's identity and the proof.
pub(super) fn read_verdict(bytes: &[u8; VERDICT]) -> (u8, PeerIdentity, [u8; PROOF]) {
    let mut bytes = &bytes[..];
    let code = bytes.try_get_u8().unwrap_or_default();
    let answering = take_party(&mut bytes);
    let mut proof = [0; PROOF];
    // The sizes are fixed, so this cannot fail.
    let _ = bytes.try_copy_to_slice(&mut proof);
    (code, answering, proof)
}

fn put_party(party: PeerIdentity, out: &mut &mut [u8]) {
    out.put_slice(&party.cluster.0);
    out.put_u64_le(party.node);
}

fn take_party(bytes: &mut &[u8]) -> PeerIdentity {
    let mut cluster = [0; 16];
    let _ = bytes.try_copy_to_slice(&mut cluster);
    PeerIdentity { cluster: ClusterId(cluster), node: bytes.try_get_u64_le().unwrap_or_default() }
}

/// The TLS channel binding, or zeros without TLS.
pub(crate) type Binding = [u8; 32];

/// The handshake transcript, which both proofs cover.
pub(super) fn transcript(hello: &[u8; HELLO], challenge: &[u8; CHALLENGE], binding: &Binding) -> BytesMut {
    let mut transcript = BytesMut::with_capacity(hello.len() + challenge.len() + binding.len());
    transcript.extend_from_slice(hello);
    transcript.extend_from_slice(challenge);
    transcript.extend_from_slice(binding);
    transcript
}

pub(super) fn nonce() -> Result<[u8; NONCE], getrandom::Error> {
    let mut nonce = [0; NONCE];
    getrandom::fill(&mut nonce)?;
    Ok(nonce)
}
