//! Helpers for large numbers of requests.

use std::io::Write as _;
use std::thread;

use ticketing_test_support::{Raw, Reply};

/// Multiplies a request count by `ADVERSARY_SCALE`. The default of 1 keeps the tests quick.
pub(crate) fn scaled(count: u64) -> u64 {
    let scale = std::env::var("ADVERSARY_SCALE").map_or(1, |scale| scale.parse().expect("a whole number"));
    count * scale
}

/// Sends `stream` and concurrently reads `count` responses. The server would apply backpressure to a
/// client that writes without reading.
#[track_caller]
pub(crate) fn pipelined(raw: &mut Raw, stream: &[u8], count: u64, mut on_reply: impl FnMut(Reply)) {
    let mut writer = raw.tcp().try_clone().unwrap();
    thread::scope(|scope| {
        scope.spawn(move || writer.write_all(stream).expect("the server reads all requests"));
        for _ in 0..count {
            on_reply(raw.read());
        }
    });
}

/// The token of a grant. Panics on any other reply.
#[track_caller]
pub(crate) fn token_of(reply: &Reply) -> u64 {
    match reply {
        Reply::Granted { token, .. } | Reply::GrantedUntil { token, .. } => *token,
        other => panic!("expected a grant, got {other:?}"),
    }
}
