//! The log record encoding.

use proptest::prelude::*;
use ticketing_engine::{Effect, record};

use super::{hex, unhex};

const TOKEN: u64 = 0x0102_0304_0506_0708;
const KEY: &[u8] = b"seat:12";
const ARABIC: &[u8] = "قفل".as_bytes();

/// Other nodes and other builds depend on exactly these bytes. Changing one requires a new version.
const GOLDEN: [(Effect<'static>, &str); 13] = [
    (
        Effect::Grant { key: KEY, owner: 7, token: TOKEN, lease_secs: 10 },
        "010a0700000000000000080706050403020107000000736561743a3132",
    ),
    (Effect::Release { key: KEY, token: TOKEN }, "02080706050403020107000000736561743a3132"),
    (Effect::Expire { key: KEY, token: TOKEN }, "03080706050403020107000000736561743a3132"),
    (
        Effect::HandOff {
            key: KEY,
            ended: TOKEN,
            expired: false,
            owner: u64::MAX,
            token: TOKEN + 1,
            lease_secs: 250,
        },
        "040807060504030201faffffffffffffffff090706050403020107000000736561743a3132",
    ),
    (
        Effect::HandOff {
            key: KEY,
            ended: TOKEN,
            expired: true,
            owner: u64::MAX,
            token: TOKEN + 1,
            lease_secs: 250,
        },
        "050807060504030201faffffffffffffffff090706050403020107000000736561743a3132",
    ),
    (Effect::AddTombstone { key: ARABIC, owner: 9 }, "06090000000000000006000000d982d981d984"),
    (Effect::RemoveTombstone { key: ARABIC, owner: 9 }, "07090000000000000006000000d982d981d984"),
    (
        Effect::Wait {
            key: KEY,
            owner: 7,
            place: TOKEN,
            wait_secs: 30,
            waited_ms: 0x0102_0304,
            lease_secs: 10,
        },
        "081e0a040302010700000000000000080706050403020107000000736561743a3132",
    ),
    (Effect::Leave { place: TOKEN }, "090807060504030201"),
    (
        Effect::Renew { key: KEY, token: TOKEN, lease_secs: 250, held_secs: 0x0102_0304 },
        "0afa04030201080706050403020107000000736561743a3132",
    ),
    (
        Effect::Share {
            key: KEY,
            owner: 7,
            token: TOKEN,
            lease_secs: 10,
            generation: 9,
            slot: 0x0102,
            limit: 0x0304,
        },
        "0c0a0403020109000000000000000700000000000000080706050403020107000000736561743a3132",
    ),
    (
        Effect::WaitWithLimit { key: KEY, owner: 7, place: TOKEN, lease_secs: 10, limit: 0x0304 },
        "0d0a04030700000000000000080706050403020107000000736561743a3132",
    ),
    (
        Effect::Declare { key: KEY, token: TOKEN, value: b"a b" },
        "0e08070605040302010361206207000000736561743a3132",
    ),
];

fn encode<'a>(effects: impl IntoIterator<Item = Effect<'a>>) -> Vec<u8> {
    let mut bytes = Vec::new();
    record::encode(effects.into_iter(), &mut bytes);
    bytes
}

#[test]
fn encoding_matches_golden_bytes() {
    let mut all = String::from("01");
    for (effect, bytes) in GOLDEN {
        assert_eq!(hex(&encode([effect])), format!("01{bytes}"));
        assert!(record::decode(&unhex(&format!("01{bytes}"))).unwrap().eq([effect]));
        all.push_str(bytes);
    }
    assert_eq!(hex(&encode(GOLDEN.map(|(effect, _)| effect))), all);
    assert!(record::decode(&unhex(&all)).unwrap().eq(GOLDEN.map(|(effect, _)| effect)));
    assert_eq!(encode([]), [1], "a barrier");
    assert_eq!(record::decode(&[1]).unwrap().next(), None);
}

#[test]
fn encode_appends_to_the_buffer() {
    let mut bytes = b"term".to_vec();
    record::encode([GOLDEN[1].0].into_iter(), &mut bytes);
    assert_eq!(bytes.strip_prefix(b"term").unwrap(), encode([GOLDEN[1].0]));
}

#[test]
fn invalid_records_report_offset_and_cause() {
    let whole = hex(&encode([GOLDEN[1].0]));
    let cases = [
        (String::new(), "record, byte 0: unexpected end of data"),
        ("00".into(), "record, byte 0: unsupported version 0 (this build supports 1)"),
        (format!("02{}", &whole[2..]), "record, byte 0: unsupported version 2 (this build supports 1)"),
        (format!("{whole}00"), "record, byte 21: unknown effect kind 0"),
        (format!("{whole}0b"), "record, byte 21: unknown effect kind 11"),
        (format!("{whole}07"), "record, byte 21: unexpected end of data"),
        (whole[..whole.len() - 2].to_owned(), "record, byte 1: unexpected end of data"),
        // A key length that exceeds the input.
        ("01060900000000000000ffffffff6b".into(), "record, byte 1: unexpected end of data"),
    ];
    for (bytes, why) in cases {
        assert_eq!(record::decode(&unhex(&bytes)).map(Iterator::count).unwrap_err().to_string(), why);
    }
}

#[derive(Clone, Debug)]
struct Fields {
    kind: usize,
    key: Vec<u8>,
    numbers: [u64; 3],
    lease_secs: u8,
}

impl Fields {
    fn effect(&self) -> Effect<'_> {
        let Self { kind, ref key, numbers: [owner, token, ended], lease_secs } = *self;
        let (slot, limit) = (u16::from(lease_secs) << 3, u16::from(lease_secs) << 8);
        match kind {
            0 => Effect::Grant { key, owner, token, lease_secs },
            1 => Effect::Release { key, token },
            2 => Effect::Expire { key, token },
            3 => Effect::HandOff { key, ended, expired: false, owner, token, lease_secs },
            4 => Effect::HandOff { key, ended, expired: true, owner, token, lease_secs },
            5 => Effect::AddTombstone { key, owner },
            6 => Effect::Renew { key, token, lease_secs, held_secs: lease_secs.into() },
            7 => {
                let (wait_secs, waited_ms) = (lease_secs ^ 1, u32::from(lease_secs) << 20);
                Effect::Wait { key, owner, place: token, wait_secs, waited_ms, lease_secs }
            }
            8 => Effect::Leave { place: token },
            9 => Effect::Share { key, owner, token, lease_secs, generation: ended, slot, limit },
            10 => Effect::WaitWithLimit { key, owner, place: token, lease_secs, limit },
            11 => Effect::Declare { key, token, value: &key[..key.len() / 2] },
            _ => Effect::RemoveTombstone { key, owner },
        }
    }
}

fn effects() -> impl Strategy<Value = Vec<Fields>> {
    let fields = (0usize..13, prop::collection::vec(any::<u8>(), 0..300), any::<[u64; 3]>(), any::<u8>())
        .prop_map(|(kind, key, numbers, lease_secs)| Fields { kind, key, numbers, lease_secs });
    prop::collection::vec(fields, 0..20)
}

/// The encoding is canonical: anything that decodes re-encodes to the same bytes.
fn assert_sound(bytes: &[u8]) {
    if let Ok(effects) = record::decode(bytes) {
        assert_eq!(encode(effects), bytes);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_batch_round_trips(batch in effects()) {
        let bytes = encode(batch.iter().map(Fields::effect));
        prop_assert!(record::decode(&bytes).unwrap().eq(batch.iter().map(Fields::effect)));
    }

    #[test]
    fn arbitrary_bytes_decode_or_fail(
        mut bytes in prop::collection::vec(prop_oneof![any::<u8>(), 0u8..16], 0..400),
        is_of_this_version in any::<bool>(),
    ) {
        if is_of_this_version {
            bytes.insert(0, 1);
        }
        assert_sound(&bytes);
    }

    #[test]
    fn corrupted_record_decodes_or_fails(
        batch in effects(),
        damage in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
        cut in any::<prop::sample::Index>(),
    ) {
        let mut bytes = encode(batch.iter().map(Fields::effect));
        for (at, byte) in damage {
            let at = at.index(bytes.len());
            bytes[at] = byte;
        }
        assert_sound(&bytes);
        assert_sound(&bytes[..cut.index(bytes.len())]);
    }

    #[test]
    fn truncated_record_never_decodes_to_other_effects(batch in effects(), cut in any::<prop::sample::Index>()) {
        let bytes = encode(batch.iter().map(Fields::effect));
        let cut = &bytes[..cut.index(bytes.len())];
        if let Ok(read) = record::decode(cut) {
            prop_assert!(batch.iter().map(Fields::effect).zip(read).all(|(one, other)| one == other));
        }
    }
}
