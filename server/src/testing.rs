//! Helpers for this crate's unit tests.

use std::sync::{Arc, LazyLock};

use ticketing_engine::{Nanos, SECOND};
use ticketing_protocol::Key;
use ticketing_protocol::frame::{Request, Response};
use ticketing_protocol::handshake::Domain;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::client::mailbox::Message;
use crate::clock::Clock;
use crate::config::{ServerLimits, ValidSettings};
use crate::credentials::Credentials;
use crate::shared::Shared;
use crate::status::{Leader, Status};

/// The runtime's clock, which a test can pause. It starts at one hour.
pub(crate) fn paused_clock() -> Clock {
    // Each test thread has its own origin; times are never compared across tests.
    thread_local! {
        static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    }
    Clock::of(|| {
        let elapsed = START.with(|start| Instant::now().saturating_duration_since(**start));
        3600 * SECOND + Nanos::try_from(elapsed.as_nanos()).unwrap()
    })
}

pub(crate) fn config() -> ValidSettings {
    ValidSettings::default()
}

pub(crate) fn shared_with(
    config: &ValidSettings,
    limits: ServerLimits,
) -> (Arc<Shared>, mpsc::Receiver<Message>) {
    let credentials = Credentials::load_blocking(config).unwrap();
    let status = Status { domain: Some(Domain([7; 16])), node: None, leader: Leader::Local };
    let (shared, inbox) = Shared::new(config, credentials, paused_clock(), status, None);
    (Arc::new(Shared { limits, ..shared }), inbox)
}

pub(crate) fn shared() -> (Arc<Shared>, mpsc::Receiver<Message>) {
    let config = config();
    shared_with(&config, config.limits)
}

pub(crate) fn key(text: &str) -> Key<'_> {
    Key::new(text).unwrap()
}

pub(crate) fn request(frame: Request<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    frame.encode(&mut bytes);
    bytes
}

pub(crate) fn response(frame: Response<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    frame.encode(&mut bytes);
    bytes
}

pub(crate) fn acquire(owner: u64, wait: u8, name: &str) -> Vec<u8> {
    request(Request::Acquire { wait, lease: 10, owner, key: key(name) })
}

pub(crate) fn release(token: u64, name: &str) -> Vec<u8> {
    request(Request::Release { token, key: key(name) })
}
