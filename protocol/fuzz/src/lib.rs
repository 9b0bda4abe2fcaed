//! The bodies of the fuzz targets, shared by the libFuzzer targets and the bounded tests of the
//! protocol crate.
//!
//! The oracle for the decoder is a simple reference decoder that reads one byte at a time without lookahead.

use ticketing_protocol::Malformed;
use ticketing_protocol::frame::{Request, Response};
use ticketing_protocol::handshake::{self, Domain, Greeting, Introduction, digest, encode_response};
use ticketing_protocol::{Decoder, Direction, Extensions};

/// Body of the target `decode_client`.
pub fn decode_client(data: &[u8]) {
    decode::<Request>(data);
}

/// Body of the target `decode_server`.
pub fn decode_server(data: &[u8]) {
    decode::<Response>(data);
}

/// The first byte configures the run: its low bits select the extensions, and the whole byte seeds
/// the positions at which the stream is split.
fn decode<D: Side>(data: &[u8]) {
    let Some((&how, stream)) = data.split_first() else { return };
    let extensions = match how & 3 {
        1 => Extensions::FIRST,
        2 => Extensions::CURRENT,
        3 => Extensions::PLACES.union(Extensions::RENEWALS),
        _ => Extensions::NONE,
    };
    let mut state = u32::from(how);
    let cuts = std::iter::from_fn(|| {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        Some(usize::from((state >> 24) as u8))
    });
    check_stream::<D>(extensions, stream, cuts);
}

/// Decodes `stream` whole, byte by byte, and in pieces of the lengths in `cuts` followed by the
/// rest. Panics unless every run matches the reference decoder on the frames, the error and its
/// offset.
pub fn check_stream<D: Side>(extensions: Extensions, stream: &[u8], cuts: impl IntoIterator<Item = usize>) {
    let expected = reference_decode::<D>(extensions, stream);
    check_pieces::<D>(extensions, [stream], &expected);
    check_pieces::<D>(extensions, stream.chunks(1), &expected);
    let mut rest = stream;
    let mut cuts = cuts.into_iter();
    let pieces = std::iter::from_fn(|| {
        let length = cuts.next().unwrap_or(rest.len()).min(rest.len());
        let (piece, after) = rest.split_at(length);
        rest = after;
        // An empty piece is a valid read, so stop only at the end of the stream.
        (!piece.is_empty() || !rest.is_empty()).then_some(piece)
    });
    check_pieces::<D>(extensions, pieces, &expected);
}

fn check_pieces<'a, D: Side>(
    extensions: Extensions,
    pieces: impl IntoIterator<Item = &'a [u8]>,
    expected: &ReferenceResult,
) {
    let mut decoder = Decoder::<D>::with(extensions);
    let mut frames = Vec::new();
    let mut fed = 0;
    for piece in pieces {
        let before = fed;
        fed += piece.len();
        let outcome = decoder.feed(piece, |frame| frames.push(D::written(frame)));
        match (outcome, expected.error) {
            (Ok(()), error) => {
                assert!(error.is_none_or(|(_, at)| fed < at), "read past the expected error {error:?}");
                assert_eq!(decoder.is_mid_frame(), expected.open_after[fed], "after {fed} bytes");
            }
            (Err(malformed), Some((kind, at))) => {
                assert_eq!(kind_of(malformed), kind);
                assert!(before < at && at <= fed, "error between {before} and {fed}, not at {at}");
                assert_error_is_sticky(decoder, malformed);
                break;
            }
            (Err(malformed), None) => panic!("{malformed} after {fed} bytes of a valid stream"),
        }
    }
    assert_eq!(frames, expected.frames);
}

fn assert_error_is_sticky<D: Side>(mut decoder: Decoder<D>, malformed: Malformed) {
    for more in [&b""[..], b"\n", b"R\0\0\0\0\0\0\0\x01k\n"] {
        let again = decoder.feed(more, |_| panic!("frame decoded after an error"));
        assert_eq!(again, Err(malformed));
        assert!(!decoder.is_mid_frame());
    }
}

/// The output of the reference decoder.
struct ReferenceResult {
    /// The raw bytes of each frame.
    frames: Vec<Vec<u8>>,
    /// The error kind, and the number of bytes after which it is detected.
    error: Option<(&'static str, usize)>,
    /// For each prefix length, whether the prefix ends inside a frame.
    open_after: Vec<bool>,
}

fn reference_decode<D: Side>(extensions: Extensions, stream: &[u8]) -> ReferenceResult {
    let mut result = ReferenceResult { frames: Vec::new(), error: None, open_after: vec![false] };
    let mut frame: Vec<u8> = Vec::new();
    for (index, &byte) in stream.iter().enumerate() {
        let mut error = None;
        let op = *frame.first().unwrap_or(&byte);
        let header = D::OPS.iter().find(|(known, _, needed)| *known == op && extensions.has(*needed));
        match header {
            None if byte == b'\n' && frame.is_empty() => {}
            None => error = Some("bad_op"),
            Some((_, header, _)) if byte == b'\n' && frame.len() > *header => {
                error = D::fault(op, &frame[1..1 + header], &frame[1 + header..]);
                frame.push(byte);
                if error.is_none() {
                    result.frames.push(std::mem::take(&mut frame));
                }
            }
            Some(_) => {
                frame.push(byte);
                error = (frame.len() > 192).then_some("line_too_long");
            }
        }
        if let Some(kind) = error {
            result.error = Some((kind, index + 1));
            break;
        }
        result.open_after.push(!frame.is_empty());
    }
    result
}

/// Returns the name of an error in the test vectors. A server sends the same name as its `E` reason.
pub fn kind_of(error: Malformed) -> &'static str {
    match error {
        Malformed::LineTooLong => "line_too_long",
        Malformed::BadOp(_) => "bad_op",
        Malformed::BadKey(_) => "bad_key",
        Malformed::BadLease(_) => "bad_lease",
        Malformed::BadText(_) => "bad_text",
        Malformed::BadLimit(_) => "bad_limit",
        Malformed::BadValue(_) => "bad_value",
    }
}

/// The reference decoder's definition of a direction.
pub trait Side: Direction {
    /// Each op with its header length and the extensions that it requires.
    const OPS: &'static [(u8, usize, Extensions)];

    /// Encodes a frame.
    fn written(frame: Self::Frame<'_>) -> Vec<u8>;

    /// Validates a complete frame and returns the error kind, if any.
    fn fault(op: u8, header: &[u8], text: &[u8]) -> Option<&'static str>;
}

const NONE: Extensions = Extensions::NONE;
const FIRST: Extensions = Extensions::FIRST;
const PLACES: Extensions = Extensions::PLACES;
const RENEWALS: Extensions = Extensions::RENEWALS;
const SHARES: Extensions = Extensions::SHARES;
const ELECTIONS: Extensions = Extensions::ELECTIONS;
const REVOCATIONS: Extensions = Extensions::REVOCATIONS;
const MEMBERS: Extensions = Extensions::MEMBERS;
const DEFERRALS: Extensions = Extensions::DEFERRALS;
const ADOPTIONS: Extensions = Extensions::ADOPTIONS;
const CHAINS: Extensions = Extensions::CHAINS;
const HOLDERS: Extensions = Extensions::HOLDERS;

const REQUESTS: [(u8, usize, Extensions); 14] = [
    (b'A', 10, NONE),
    (b'R', 8, NONE),
    (b'C', 8, FIRST),
    (b'P', 8, FIRST),
    (b'V', 8, FIRST),
    (b'W', 9, PLACES),
    (b'K', 9, RENEWALS),
    (b'S', 12, SHARES),
    (b'X', 11, SHARES),
    (b'D', 8, ELECTIONS),
    (b'O', 17, ELECTIONS),
    (b'H', 16, DEFERRALS),
    (b'I', 17, ADOPTIONS),
    (b'J', 17, CHAINS),
];

const RESPONSES: [(u8, usize, Extensions); 23] = [
    (b'A', 16, NONE),
    (b'G', 20, FIRST),
    (b'T', 8, NONE),
    (b'B', 8, NONE),
    (b'R', 8, NONE),
    (b'N', 8, NONE),
    (b'P', 16, FIRST),
    (b'M', 0, NONE),
    (b'L', 0, NONE),
    (b'E', 0, NONE),
    (b'W', 8, PLACES),
    (b'U', 8, PLACES),
    (b'K', 12, RENEWALS),
    (b'S', 32, SHARES),
    (b'X', 16, SHARES),
    (b'F', 10, SHARES),
    (b'D', 8, ELECTIONS),
    (b'O', 24, ELECTIONS),
    (b'Z', 8, REVOCATIONS),
    (b'Y', 10, MEMBERS),
    (b'H', 16, DEFERRALS),
    (b'I', 17, ADOPTIONS),
    (b'Q', 25, HOLDERS),
];

impl Side for Request<'_> {
    const OPS: &'static [(u8, usize, Extensions)] = &REQUESTS;

    fn written(frame: Request<'_>) -> Vec<u8> {
        let mut out = Vec::new();
        frame.encode(&mut out);
        out
    }

    fn fault(op: u8, header: &[u8], text: &[u8]) -> Option<&'static str> {
        match (op, header) {
            (b'A' | b'S', [_, 0 | 251..=255, ..]) | (b'W' | b'K' | b'I' | b'J', [0 | 251..=255, ..]) => {
                Some("bad_lease")
            }
            (b'S', [.., 0, 0]) | (b'X', [.., 0, 1]) => Some("bad_limit"),
            (b'D', _) => key_and_value_fault(text, "bad_value"),
            _ => key_fault(text),
        }
    }
}

impl Side for Response<'_> {
    const OPS: &'static [(u8, usize, Extensions)] = &RESPONSES;

    fn written(frame: Response<'_>) -> Vec<u8> {
        let mut out = Vec::new();
        frame.encode(&mut out);
        out
    }

    fn fault(op: u8, _header: &[u8], text: &[u8]) -> Option<&'static str> {
        match op {
            b'O' if text.contains(&b' ') => key_and_value_fault(text, "bad_text"),
            b'Z' => (!text.is_empty()).then_some("bad_text"),
            b'Q' => {
                let legal = std::str::from_utf8(text).is_ok_and(|name| !name.chars().any(char::is_control));
                (!legal).then_some("bad_text")
            }
            b'Y' if text.is_empty() => Some("bad_text"),
            b'M' | b'L' | b'Y' => std::str::from_utf8(text).is_err().then_some("bad_text"),
            b'E' => {
                let legal =
                    !text.is_empty() && text.iter().all(|byte| *byte == b'_' || byte.is_ascii_lowercase());
                (!legal).then_some("bad_text")
            }
            _ => key_fault(text),
        }
    }
}

fn key_fault(text: &[u8]) -> Option<&'static str> {
    let legal = (1..=128).contains(&text.len())
        && std::str::from_utf8(text).is_ok_and(|key| !key.contains([' ', '\n', '\r']));
    (!legal).then_some("bad_key")
}

/// Validates `key SP value`. `value_fault` is the error kind of a missing or invalid value.
fn key_and_value_fault(text: &[u8], value_fault: &'static str) -> Option<&'static str> {
    let (key, rest) = text.split_at(text.iter().take_while(|&&byte| byte != b' ').count());
    let legal = rest.len() >= 2
        && text.len() <= 161
        && std::str::from_utf8(rest).is_ok_and(|value| !value.contains('\r'));
    key_fault(key).or((!legal).then_some(value_fault))
}

/// Body of the target `handshake`: parses the input as a greeting and as a response.
pub fn handshake(data: &[u8]) {
    greeting(data);
    response(data);
    if let Ok(text) = std::str::from_utf8(data)
        && let Some(domain) = Domain::parse(text)
    {
        assert_eq!(domain.to_string(), text.to_ascii_lowercase());
    }
}

fn greeting(data: &[u8]) {
    let Ok(greeting) = Greeting::parse(data) else { return };
    assert!(data.len() <= 256 && data.ends_with(greeting.nonce.as_bytes()));
    assert!(!greeting.nonce.is_empty() && greeting.nonce.bytes().all(|byte| byte.is_ascii_graphic()));
    let mut line = Vec::new();
    greeting.encode(Extensions::NONE, None, false, &mut line);
    assert_eq!(line.pop(), Some(b'\n'));
    // Our protocol identifier may be longer than the one that was parsed.
    if line.len() <= 256 {
        assert_eq!(Greeting::parse(&line), Ok(greeting));
    }
}

fn response(data: &[u8]) {
    let nonce = "AAECAwQFBgcICQoLDA0ODw";
    if let Ok(response) = handshake::Response::parse(data) {
        let later = [SHARES, ELECTIONS, REVOCATIONS, MEMBERS, DEFERRALS, ADOPTIONS]
            .into_iter()
            .filter(|&it| response.extensions.has(it));
        let two_digits = [CHAINS, HOLDERS].into_iter().filter(|&it| response.extensions.has(it));
        assert!(data.len() <= 128 + later.count() * ";ext=N".len() + two_digits.count() * ";ext=NN".len());
        assert_eq!(response.proves(b"secret", nonce), &data[..43] == digest(b"secret", nonce).as_bytes());
    }
    // Any bytes can be the secret. The correct digest verifies, and changing any character fails.
    for extensions in [Extensions::NONE, Extensions::CURRENT] {
        let mut line = Vec::new();
        encode_response(data, nonce, extensions, Introduction::default(), &mut line);
        assert_eq!(line.pop(), Some(b'\n'));
        let parsed = handshake::Response::parse(&line).expect("an encoded response parses");
        assert!(parsed.proves(data, nonce) && parsed.extensions == extensions);
        line[data.len() % 43] ^= 1;
        assert!(!handshake::Response::parse(&line).expect("the format is unchanged").proves(data, nonce));
    }
}
