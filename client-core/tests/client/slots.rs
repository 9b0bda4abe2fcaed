//! The packet interface, in virtual time.

use ticketing::bridge::{AcquireArgs, Client, Ending, ErrorCode, Event, Output, Packet, Queue, Slot, Slots};
use ticketing::{ErrorKind, LossReason};
use tokio::time::sleep;

use crate::common::lock_server::{Behaviour, LockServer};
use crate::common::simulated::builder;
use crate::common::{millis, secs, wait_until};

/// Two generations of one slot, and another slot.
const OLD: Slot = 1 << 32;
const NEW: Slot = 2 << 32;
const OTHER: Slot = OLD + 1;

struct Language {
    server: LockServer,
    client: Client,
    queue: Queue,
    slots: Slots,
}

impl Language {
    fn new() -> Self {
        let (server, queue) = (LockServer::simulated(Behaviour::default()), Queue::new());
        let client = Client::simulated(builder().address(&server.address)).unwrap();
        Self { server, client, slots: Slots::new(&queue), queue }
    }

    fn start(&self, slot: Slot, keep: Option<f64>) -> Packet {
        let mut args = AcquireArgs::HOLD;
        args.keep = keep;
        Packet::Start { slot, request: self.client.acquire("k".into(), args) }
    }

    async fn hold(&self, slot: Slot, keep: Option<f64>) {
        self.slots.send(self.start(slot, keep));
        assert_eq!(self.events().await, [("completed", slot)]);
        assert!(matches!(self.slots.claim(slot, true), Ok(Output::Acquired(_))));
    }

    async fn end(&self, slot: Slot, ticket: Slot, ending: Option<Ending>) -> Vec<(&'static str, Slot)> {
        self.slots.send(Packet::End { slot, ticket, ending });
        self.events().await
    }

    /// The events of the next 50 ms.
    async fn events(&self) -> Vec<(&'static str, Slot)> {
        sleep(millis(50)).await;
        let describe = |event| match event {
            Event::Completed { tag, .. } => ("completed", tag),
            Event::Ended { tag } => ("ended", tag),
            Event::Signal { tag } => ("signal", tag),
            other => panic!("{other:?}"),
        };
        self.queue.drain(usize::MAX).into_iter().map(describe).collect()
    }

    fn failure(&self, slot: Slot) -> (ErrorCode, Option<LossReason>) {
        let error = self.slots.claim(slot, false).unwrap_err();
        (error.code(), error.loss_reason())
    }
}

const NOT_HELD: ErrorCode = ErrorCode::Kind(ErrorKind::NotHeld);

#[tokio::test(start_paused = true)]
async fn a_block_takes_two_packets_and_one_claim() {
    for work in [0, 100] {
        let it = Language::new();
        it.hold(OLD, None).await;
        sleep(secs(work)).await;
        assert_eq!(it.end(OLD, OLD, Some(Ending::Returned)).await, [("ended", OLD)]);
        assert!(it.server.is_clean() && it.slots.ticket(OLD).is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn a_stale_name_never_affects_the_next_caller() {
    let it = Language::new();
    it.hold(OLD, None).await;
    it.end(OLD, OLD, Some(Ending::Returned)).await;
    it.slots.send_all([it.start(NEW, None), Packet::Cancel { slot: OLD }]);
    assert_eq!(it.events().await, [("completed", NEW)]);
    assert!(it.slots.claim(OLD, true).is_err());
    it.slots.claim(NEW, true).unwrap();

    assert_eq!(it.end(OTHER, OLD, Some(Ending::Failed)).await, [("ended", OTHER)]);
    assert_eq!(it.end(OTHER, OLD, None).await, [("completed", OTHER)]);
    assert_eq!(it.failure(OTHER), (NOT_HELD, None));
    assert!(it.slots.enter(OLD).is_err() && !it.slots.collect(OLD));
    it.slots.free(OLD);
    assert!(it.slots.loss(NEW, false).is_none() && it.slots.ticket(NEW).unwrap().scopes() == 1);

    // Nor does the old name report the new caller's signal.
    it.slots.ticket(NEW).unwrap().request_stop();
    assert_eq!(it.events().await, [("signal", NEW)]);
    assert!(it.slots.loss(OLD, false).is_none() && it.slots.loss(NEW, false).is_some());
}

#[tokio::test(start_paused = true)]
async fn a_lost_ticket_stays_readable_and_every_end_reports_the_loss() {
    let it = Language::new();
    it.hold(OLD, Some(0.0)).await;
    sleep(secs(29)).await;
    assert_eq!(it.events().await, [("signal", OLD)]);
    for ending in [None, Some(Ending::Returned), Some(Ending::Returned)] {
        assert_eq!(it.end(OTHER, OLD, ending).await, [("completed", OTHER)]);
        assert_eq!(it.failure(OTHER), (NOT_HELD, Some(LossReason::TimeLimit)));
        assert_eq!(it.slots.loss(OLD, true).unwrap().loss_reason(), Some(LossReason::TimeLimit));
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_last_end_frees_a_ticket() {
    let it = Language::new();
    it.hold(OLD, None).await;
    it.slots.ticket(OLD).unwrap().enter().unwrap();
    assert_eq!(it.end(OTHER, OLD, Some(Ending::Returned)).await, [("completed", OTHER)]);
    assert!(it.slots.claim(OTHER, false).is_ok() && !it.server.is_clean());
    // The block can still end after a release within it.
    assert_eq!(it.end(OTHER, OLD, None).await, [("ended", OTHER)]);
    assert_eq!(it.end(OLD, OLD, Some(Ending::Returned)).await, [("ended", OLD)]);
    assert!(it.server.is_clean());
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_block_fails_although_it_has_released_its_lock() {
    let it = Language::new();
    it.hold(OLD, None).await;
    it.slots.ticket(OLD).unwrap().request_stop();
    assert_eq!(it.events().await, [("signal", OLD)]);
    assert_eq!(it.end(OTHER, OLD, None).await, [("completed", OTHER)]);
    it.slots.claim(OTHER, false).unwrap();
    assert_eq!(it.end(OLD, OLD, Some(Ending::Cancelled)).await, [("completed", OLD)]);
    assert_eq!(it.failure(OLD), (NOT_HELD, Some(LossReason::Closed)));
}

#[tokio::test(start_paused = true)]
async fn a_grant_is_renewed_only_after_its_claim_and_can_be_cancelled_until_then() {
    let it = Language::new();
    it.slots.send(it.start(OLD, None));
    assert_eq!(it.events().await, [("completed", OLD)]);
    it.slots.send(Packet::Cancel { slot: OLD });
    assert_eq!(it.failure(OLD).0, ErrorCode::Cancelled);
    wait_until("the grant is released", || it.server.is_clean()).await;

    it.slots.send(it.start(NEW, None));
    sleep(secs(31)).await;
    assert_eq!(it.failure(NEW).0, ErrorCode::Kind(ErrorKind::InsufficientLease));
}

#[tokio::test(start_paused = true)]
async fn a_try_lock_skips_only_a_held_key() {
    let it = Language::new();
    it.hold(OLD, None).await;
    let mut args = AcquireArgs::HOLD;
    args.wait = 0.0;
    for (key, is_skipped) in [("k", true), ("not a key", false)] {
        it.slots
            .send(Packet::Start { slot: OTHER, request: it.client.acquire(key.into(), args).skip_if_held() });
        assert_eq!(it.events().await, [("completed", OTHER)]);
        assert_eq!(matches!(it.slots.claim(OTHER, true), Ok(Output::Skipped)), is_skipped);
    }
}
