//! Decodes and re-encodes every golden vector. The files apply to every language, and
//! `vectors/README.md` describes their format.

use std::fmt::Debug;

use ticketing_protocol::frame::{Request, RequestDecoder, Response};
use ticketing_protocol::handshake::{
    self, BadHandshake, Domain, Greeting, Introduction, digest, encode_response, negotiate, nonce,
};
use ticketing_protocol::{Decoder, Extensions, Malformed, Reason};

use crate::common::{
    Frames, FromClient, FromServer, Handshake, LaterExtension, MalformedVector, StreamVector, Streams,
    extension, load,
};
use crate::fuzz::{Side, check_stream, kind_of};

const UP_TO_6: Extensions = Extensions::PLACES.union(Extensions::ELECTIONS).union(Extensions::REVOCATIONS);

#[test]
fn client_frames() {
    let file: Frames<FromClient> = load("client_frames.json");
    assert_eq!(file.direction, "client_to_server");
    for vector in &file.frames {
        let frame = vector.frame.frame();
        check_frame::<Request>(&vector.name, vector.extension, &vector.bytes.0, frame);
    }
    assert_every_op::<Request>(file.frames.iter().map(|vector| vector.bytes.0[0]));
}

#[test]
fn server_frames() {
    let file: Frames<FromServer> = load("server_frames.json");
    assert_eq!(file.direction, "server_to_client");
    for vector in &file.frames {
        let frame = vector.frame.frame();
        check_frame::<Response>(&vector.name, vector.extension, &vector.bytes.0, frame);
    }
    assert_every_op::<Response>(file.frames.iter().map(|vector| vector.bytes.0[0]));
    let needs_no_extension_or_tenant = |reason: &Reason| {
        !matches!(reason, Reason::BadLimit | Reason::BadValue | Reason::Forbidden | Reason::Revoked)
    };
    for reason in Reason::ALL.into_iter().filter(needs_no_extension_or_tenant) {
        let written = format!("E{reason}\n").into_bytes();
        assert!(file.frames.iter().any(|vector| vector.bytes.0 == written), "no vector with {reason}");
    }
}

fn check_frame<D: Side>(name: &str, needs_extension: bool, bytes: &[u8], expected: D::Frame<'_>)
where
    for<'a> D::Frame<'a>: Debug,
{
    let expected_text = format!("{expected:?}");
    assert_eq!(D::written(expected), bytes, "{name}: written");
    for extension in [Extensions::NONE, Extensions::FIRST] {
        let mut seen = Vec::new();
        let outcome = Decoder::<D>::with(extension).feed(bytes, |frame| seen.push(format!("{frame:?}")));
        if needs_extension && extension == Extensions::NONE {
            assert_eq!(outcome, Err(Malformed::BadOp(bytes[0])), "{name}: without the extension");
        } else {
            assert_eq!((outcome, seen), (Ok(()), vec![expected_text.clone()]), "{name}: read");
        }
    }
}

fn assert_every_op<D: Side>(ops: impl Iterator<Item = u8>) {
    let ops: Vec<u8> = ops.collect();
    for (op, ..) in D::OPS.iter().filter(|(.., needed)| Extensions::FIRST.has(*needed)) {
        assert!(ops.contains(op), "no vector with op {}", char::from(*op));
    }
}

#[test]
fn extension_2() {
    check_later_extension(2, Extensions::ELECTIONS.union(Extensions::REVOCATIONS));
}

#[test]
fn extension_3() {
    check_later_extension(3, Extensions::PLACES.union(Extensions::SHARES).union(Extensions::REVOCATIONS));
}

#[test]
fn extension_4() {
    check_later_extension(4, Extensions::PLACES.union(Extensions::RENEWALS).union(Extensions::REVOCATIONS));
}

#[test]
fn extension_5() {
    check_later_extension(
        5,
        Extensions::PLACES
            .union(Extensions::RENEWALS)
            .union(Extensions::SHARES)
            .union(Extensions::REVOCATIONS),
    );
}

#[test]
fn extension_6() {
    check_later_extension(6, Extensions::PLACES.union(Extensions::ELECTIONS));
}

#[test]
fn extension_7() {
    check_later_extension(7, UP_TO_6);
}

#[test]
fn extension_8() {
    check_later_extension(8, UP_TO_6.union(Extensions::MEMBERS));
}

#[test]
fn extension_9() {
    check_later_extension(9, UP_TO_6.union(Extensions::MEMBERS).union(Extensions::DEFERRALS));
}

#[test]
fn extension_10() {
    let others = UP_TO_6.union(Extensions::MEMBERS).union(Extensions::DEFERRALS).union(Extensions::ADOPTIONS);
    check_later_extension(10, others);
}

#[test]
fn extension_11() {
    let others = UP_TO_6.union(Extensions::MEMBERS).union(Extensions::DEFERRALS).union(Extensions::ADOPTIONS);
    check_later_extension(11, others.union(Extensions::CHAINS));
}

/// Checks the vectors of an extension, and that its ops are unknown if only `others` are enabled.
fn check_later_extension(number: u8, others: Extensions) {
    let file: LaterExtension = load(&format!("extension_{number}.json"));
    for vector in &file.client_to_server {
        check_later::<Request>(&vector.name, &vector.bytes.0, vector.frame.frame(), others);
    }
    for vector in &file.server_to_client {
        check_later::<Response>(&vector.name, &vector.bytes.0, vector.frame.frame(), others);
    }
    for vector in &file.malformed_to_server {
        let reason = check_malformed::<Request>(vector).reason();
        assert_eq!(reason.as_str(), vector.kind, "{}: the reason of the E frame", vector.name);
    }
    for vector in &file.malformed_to_client {
        check_malformed::<Response>(vector);
    }
}

fn check_malformed<D: Side>(vector: &MalformedVector) -> Malformed {
    let mut decoder = Decoder::<D>::with(Extensions::CURRENT);
    let error = (1..).zip(&vector.bytes.0).find_map(|(at, byte)| {
        let outcome = decoder.feed(&[*byte], |_| panic!("{}: unexpected frame", vector.name));
        outcome.err().map(|error| (error, at))
    });
    let (error, at) = error.unwrap_or_else(|| panic!("{}: no error", vector.name));
    assert_eq!((kind_of(error), at), (vector.kind.as_str(), vector.at), "{}", vector.name);
    error
}

fn check_later<D: Side>(name: &str, bytes: &[u8], expected: D::Frame<'_>, others: Extensions)
where
    for<'a> D::Frame<'a>: Debug,
{
    let expected_text = format!("{expected:?}");
    assert_eq!(D::written(expected), bytes, "{name}: written");
    let mut seen = Vec::new();
    let mut decoder = Decoder::<D>::with(Extensions::CURRENT);
    let outcome = decoder.feed(bytes, |frame| seen.push(format!("{frame:?}")));
    assert_eq!((outcome, seen), (Ok(()), vec![expected_text]), "{name}: read");
    for extensions in [Extensions::NONE, Extensions::FIRST, others] {
        let outcome = Decoder::<D>::with(extensions).feed(&bytes[..1], |_| ());
        assert_eq!(outcome, Err(Malformed::BadOp(bytes[0])), "{name}: without the extension");
    }
    for cut in 0..=bytes.len() {
        check_stream::<D>(Extensions::CURRENT, bytes, [cut]);
    }
}

#[test]
fn unknown_ops_are_rejected_at_their_first_byte() {
    fn known<D: Side>(extensions: Extensions) -> String {
        let is_known =
            |op: &u8| Decoder::<D>::with(extensions).feed(&[*op], |_| ()) != Err(Malformed::BadOp(*op));
        (0..=u8::MAX).filter(|op| *op != b'\n').filter(is_known).map(char::from).collect()
    }
    for (extensions, requests, responses) in [
        (Extensions::NONE, "AR", "ABELMNRT"),
        (Extensions::FIRST, "ACPRV", "ABEGLMNPRT"),
        (Extensions::CURRENT, "ACDHIJKOPRSVWX", "ABDEFGHIKLMNOPQRSTUWXYZ"),
    ] {
        assert_eq!(known::<Request>(extensions), requests);
        assert_eq!(known::<Response>(extensions), responses);
    }
}

#[test]
fn client_streams() {
    let file: Streams<FromClient> = load("client_streams.json");
    assert_eq!(file.direction, "client_to_server");
    for vector in &file.streams {
        let frames: Vec<_> = vector.frames.iter().map(|frame| format!("{:?}", frame.frame())).collect();
        check_stream_vector::<Request, _>(vector, &frames);
        // A server sends the error kind as the reason of its E frame.
        let mut decoder = RequestDecoder::with(extension(vector.extension));
        let reason = decoder.feed(&vector.bytes.0, |_| ()).err().map(|malformed| malformed.reason().as_str());
        assert_eq!(reason, vector.malformed.as_ref().map(|error| error.kind.as_str()), "{}", vector.name);
    }
    assert_every_kind(["bad_key", "bad_lease", "bad_op", "line_too_long"], &file.streams);
}

#[test]
fn server_streams() {
    let file: Streams<FromServer> = load("server_streams.json");
    assert_eq!(file.direction, "server_to_client");
    for vector in &file.streams {
        let frames: Vec<_> = vector.frames.iter().map(|frame| format!("{:?}", frame.frame())).collect();
        check_stream_vector::<Response, _>(vector, &frames);
    }
    assert_every_kind(["bad_key", "bad_op", "bad_text", "line_too_long"], &file.streams);
}

fn check_stream_vector<D: Side, F>(vector: &StreamVector<F>, expected: &[String])
where
    for<'a> D::Frame<'a>: Debug,
{
    let name = &vector.name;
    let extension = extension(vector.extension);
    let mut decoder = Decoder::<D>::with(extension);
    let mut seen = Vec::new();
    let mut error = None;
    for (index, byte) in vector.bytes.0.iter().enumerate() {
        let outcome = decoder.feed(&[*byte], |frame| seen.push(format!("{frame:?}")));
        if let Err(malformed) = outcome {
            error = Some((kind_of(malformed), index + 1));
            break;
        }
    }
    assert_eq!(seen, expected, "{name}");
    let expected_error = vector.malformed.as_ref().map(|error| (error.kind.as_str(), error.at));
    assert_eq!(error, expected_error, "{name}");
    assert_eq!(vector.mid_frame.is_some(), error.is_none(), "{name}: one of malformed and mid_frame");
    if let Some(mid_frame) = vector.mid_frame {
        assert_eq!(decoder.is_mid_frame(), mid_frame, "{name}");
    }
    for cut in 0..=vector.bytes.0.len() {
        check_stream::<D>(extension, &vector.bytes.0, [cut]);
    }
}

fn assert_every_kind<const N: usize, F>(expected: [&str; N], vectors: &[StreamVector<F>]) {
    let mut kinds: Vec<&str> =
        vectors.iter().filter_map(|v| Some(v.malformed.as_ref()?.kind.as_str())).collect();
    kinds.sort_unstable();
    kinds.dedup();
    assert_eq!(kinds, expected);
}

#[test]
fn digests_and_nonces() {
    let file: Handshake = load("handshake.json");
    for vector in &file.digests {
        assert_eq!(digest(&vector.token.0, &vector.nonce), vector.digest, "{}", vector.name);
    }
    for vector in &file.nonces {
        let random: [u8; 16] = vector.random.0.as_slice().try_into().unwrap();
        assert_eq!(nonce(random), vector.nonce);
    }
}

#[test]
fn greetings() {
    let file: Handshake = load("handshake.json");
    for vector in &file.greetings {
        let name = &vector.name;
        let read = Greeting::parse(&vector.line.0);
        if let Some(error) = &vector.error {
            assert_eq!(read.map_err(error_of), Err(error.as_str()), "{name}");
            continue;
        }
        let fields = vector.greeting.as_ref().unwrap();
        let expected = Greeting {
            domain: fields.domain.as_ref().map(|digits| Domain::parse(digits).unwrap()),
            node: fields.node.map(|node| node.0),
            own_address: fields.own_address.as_deref(),
            nonce: &fields.nonce,
        };
        assert_eq!(read, Ok(expected.clone()), "{name}");
        assert_eq!(negotiate(&vector.line.0, Extensions::FIRST), extension(fields.extension), "{name}");
        let mut line = Vec::new();
        expected.encode(extension(fields.extension), None, false, &mut line);
        assert_eq!(line.pop(), Some(b'\n'));
        assert_eq!(line == vector.line.0, vector.written.unwrap(), "{name}: written");
    }
}

#[test]
fn responses() {
    let file: Handshake = load("handshake.json");
    for vector in &file.responses {
        let name = &vector.name;
        let read = handshake::Response::parse(&vector.line.0);
        if let Some(error) = &vector.error {
            assert_eq!(read.map(|_| ()).map_err(error_of), Err(error.as_str()), "{name}");
            continue;
        }
        let response = read.unwrap();
        assert_eq!(response.proves(&vector.token.0, &vector.nonce), vector.proves.unwrap(), "{name}");
        let first = response.extensions.common(Extensions::FIRST);
        assert_eq!(first, extension(vector.extension.unwrap()), "{name}");
        let mut line = Vec::new();
        encode_response(&vector.token.0, &vector.nonce, first, Introduction::default(), &mut line);
        assert_eq!(line.pop(), Some(b'\n'));
        assert_eq!(line == vector.line.0, vector.written.unwrap(), "{name}: written");
    }
}

fn error_of(error: BadHandshake) -> &'static str {
    match error {
        BadHandshake::TooLong { .. } => "too_long",
        BadHandshake::NotAGreeting => "not_a_greeting",
        BadHandshake::UnknownVersion => "unknown_version",
        BadHandshake::BadField(_) => "bad_field",
        BadHandshake::BadResponse => "bad_response",
    }
}
