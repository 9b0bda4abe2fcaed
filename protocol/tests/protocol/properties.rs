//! Properties that hold for every stream, however it is split into reads.

use proptest::collection::vec;
use proptest::prelude::*;
use ticketing_protocol::{ClientFrame, ClientMessage, Decoder, Extensions, Key, Reason, ServerFrame};
use ticketing_protocol::{ServerMessage, ToClient, ToServer};

use crate::fuzz::{Side, check_stream};

/// Generates numbers, biased toward values that decoders tend to get wrong.
fn number() -> impl Strategy<Value = u64> {
    prop_oneof![
        any::<u64>(),
        Just(0),
        Just(u64::MAX),
        Just(0x0a0a_0a0a_0a0a_0a0a),
        Just((1 << 53) + 1),
        Just(1 << 63),
    ]
}

/// Generates a valid key of any length.
fn key() -> impl Strategy<Value = String> {
    vec(any::<char>().prop_filter("valid in a key", |letter| ![' ', '\n', '\r'].contains(letter)), 1..128)
        .prop_map(|letters| {
            let mut key = String::new();
            for letter in letters {
                if key.len() + letter.len_utf8() <= 128 {
                    key.push(letter);
                }
            }
            key
        })
}

fn client_frame() -> impl Strategy<Value = Vec<u8>> {
    (0..7, any::<u8>(), 1..=250_u8, number(), key()).prop_map(|(op, wait, lease, number, key)| {
        let key = Key::new(&key).unwrap();
        round_trip(match op {
            0 => ClientFrame::Acquire { wait, lease, owner: number, key }.into(),
            1 => ClientFrame::Release { token: number, key }.into(),
            2 => ClientFrame::Cancel { owner: number, key }.into(),
            3 => ClientFrame::Place { owner: number, key }.into(),
            4 => ClientFrame::Verify { owner: number, key }.into(),
            5 => ClientMessage::Attach { lease, owner: number, key },
            _ => ClientMessage::Renew { lease, token: number, key },
        })
    })
}

/// Asserts that `decode(encode(frame)) == frame` and returns the encoding.
fn round_trip(frame: ClientMessage<'_>) -> Vec<u8> {
    let bytes = ToServer::written(frame);
    let mut count = 0;
    let read = Decoder::<ToServer>::with(Extensions::ALL).feed(&bytes, |seen| {
        assert_eq!(seen, frame);
        count += 1;
    });
    assert_eq!((read, count), (Ok(()), 1));
    bytes
}

fn server_frame() -> impl Strategy<Value = Vec<u8>> {
    let address = prop_oneof![Just(String::new()), "[^\n]{0,47}", "h{186,186}:5225"];
    let reason = prop_oneof![
        prop::sample::select(&Reason::ALL[..]).prop_map(|reason| reason.to_string()),
        "[a-z_]{1,191}"
    ];
    (0..13, number(), number(), any::<u32>(), any::<u32>(), key(), address, reason).prop_map(
        |(op, token, owner, first, second, key, address, reason)| {
            let key = Key::new(&key).unwrap();
            round_trip_server(match op {
                0 => ServerFrame::Granted { token, owner, key }.into(),
                1 => ServerFrame::GrantedUntil { token, owner, ends_ms: first, key }.into(),
                2 => ServerFrame::TimedOut { owner, key }.into(),
                3 => ServerFrame::Busy { owner, key }.into(),
                4 => ServerFrame::Released { token, key }.into(),
                5 => ServerFrame::NotHeld { token, key }.into(),
                6 => ServerFrame::Place { owner, place: first, waiters: second, key }.into(),
                7 => ServerFrame::Moved { address: &address }.into(),
                8 => ServerFrame::Leader { address: &address }.into(),
                9 => ServerFrame::Error { reason: &reason }.into(),
                10 => ServerMessage::Elsewhere { owner, key },
                11 => ServerMessage::Unknown { owner, key },
                _ => ServerMessage::Renewed { token, ends_ms: first, key },
            })
        },
    )
}

fn round_trip_server(frame: ServerMessage<'_>) -> Vec<u8> {
    let bytes = ToClient::written(frame);
    let mut count = 0;
    let read = Decoder::<ToClient>::with(Extensions::ALL).feed(&bytes, |seen| {
        assert_eq!(seen, frame);
        count += 1;
    });
    assert_eq!((read, count), (Ok(()), 1));
    bytes
}

/// Generates a mix of valid frames, keep-alives and garbage, sometimes with single bytes changed,
/// dropped or duplicated.
fn stream(frame: impl Strategy<Value = Vec<u8>> + 'static) -> impl Strategy<Value = Vec<u8>> {
    let garbage = vec(any::<u8>(), 0..300);
    let near_frame = (prop::sample::select(&b"ARCPVWKGTBNMLEU"[..]), vec(any::<u8>(), 0..220))
        .prop_map(|(op, rest)| [&[op][..], &rest, b"\n"].concat());
    let part = prop_oneof![6 => frame, 2 => Just(b"\n".to_vec()), 1 => near_frame, 1 => garbage];
    let change = (any::<prop::sample::Index>(), any::<u8>(), 0..3);
    (vec(part, 0..8), prop_oneof![2 => Just(Vec::new()), 1 => vec(change, 1..4)]).prop_map(
        |(parts, changes)| {
            let mut stream = parts.concat();
            for (index, byte, kind) in changes {
                if stream.is_empty() {
                    break;
                }
                let at = index.index(stream.len());
                match kind {
                    0 => stream[at] = byte,
                    1 => drop(stream.remove(at)),
                    _ => stream.insert(at, stream[at]),
                }
            }
            stream
        },
    )
}

fn extensions() -> impl Strategy<Value = Extensions> {
    prop_oneof![1 => Just(Extensions::NONE), 1 => Just(Extensions::FIRST), 2 => Just(Extensions::ALL)]
}

/// Generates the lengths of the pieces. The remainder of the stream is the last piece.
fn cuts() -> impl Strategy<Value = Vec<usize>> {
    vec(prop_oneof![0..4_usize, 0..200_usize], 0..40)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4096))]

    #[test]
    fn client_stream_decodes_the_same_for_any_split(
        extensions in extensions(), bytes in stream(client_frame()), cuts in cuts(),
    ) {
        check_stream::<ToServer>(extensions, &bytes, cuts);
    }

    #[test]
    #[ignore = "slow: generates 4,096 random streams"]
    fn server_stream_decodes_the_same_for_any_split(
        extensions in extensions(), bytes in stream(server_frame()), cuts in cuts(),
    ) {
        check_stream::<ToClient>(extensions, &bytes, cuts);
    }

    // The decoder never needs more than 193 bytes of a frame to accept or reject it.
    #[test]
    fn frame_is_accepted_or_rejected_within_193_bytes(
        op in prop::sample::select(&b"ACPRVW"[..]), rest in vec(any::<u8>(), 192..400),
    ) {
        let bytes = [&[op][..], &rest].concat();
        let mut frames = 0;
        let outcome =
            Decoder::<ToServer>::with(Extensions::ALL).feed(&bytes[..193], |_| frames += 1);
        prop_assert!(outcome.is_err() || frames > 0);
    }
}
