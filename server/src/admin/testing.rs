//! An admin API over an engine that a test controls.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ticketing_engine::{Config, ConnId, Engine, Input, Request};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::admin::disk_space;
use crate::admin::forced_releases::ForcedReleases;
use crate::admin::listings::Listings;
use crate::admin::member_health::HealthTracker;
use crate::admin::state::Admin;
use crate::admin::symptoms::Symptoms;
use crate::client::mailbox::{Inspect, Message};
use crate::driver::Published;
use crate::testing::shared;

pub(super) struct Fixture {
    pub(super) admin: Admin,
    pub(super) engine: Arc<Mutex<Engine>>,
    reads: Arc<AtomicUsize>,
}

impl Fixture {
    pub(super) fn new() -> Self {
        let (shared, mut inbox) = shared();
        let engine = Arc::new(Mutex::new(Engine::new(Config::default())));
        let reads = Arc::new(AtomicUsize::new(0));
        let (inspected, count) = (Arc::clone(&engine), Arc::clone(&reads));
        let driver = tokio::spawn(async move {
            while let Some(message) = inbox.recv().await {
                if let Message::Inspect(Inspect(sample)) = message {
                    count.fetch_add(1, Ordering::Relaxed);
                    sample(0, Some(&inspected.lock().unwrap()));
                }
            }
        });
        let admin = Admin {
            disk_space: disk_space::watch(None),
            shared,
            published: Published::default(),
            cluster: None,
            has_peers: false,
            listener: driver.abort_handle(),
            started: Instant::now(),
            restart_grace: Duration::ZERO,
            scan_permit: Arc::new(Semaphore::new(1)),
            listings: Listings::default(),
            history_permit: Arc::new(Semaphore::new(1)),
            member_health: HealthTracker::default(),
            symptoms: Symptoms::default(),
            forced: ForcedReleases::default(),
        };
        Self { admin, engine, reads }
    }

    pub(super) fn acquire(&self, key: &str, owner: u64) {
        let (wait_secs, lease_secs, key) = (200, 200, key.as_bytes());
        let acquire = Request::Acquire { wait_secs, lease_secs, owner, key, received: 0, keeps_place: false };
        self.engine.lock().unwrap().handle(0, Input::Request(ConnId(1 + owner), acquire));
    }

    /// The number of times that the engine was read.
    pub(super) fn reads(&self) -> usize {
        self.reads.load(Ordering::Relaxed)
    }
}
