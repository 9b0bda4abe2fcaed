//! Saves a start record for each hold that has become notable. The log does not name holders, so without it a
//! hold that outlasts its leader would often be anonymous.
//!
//! A background scan finds these holds, so a short hold costs nothing.

use std::collections::HashSet;
use std::ops::Range;

use ticketing_engine::{Engine, HoldEvents, Nanos};
use tokio::sync::oneshot;

use crate::client::mailbox::{Inspect, Message};
use crate::history::ring::NOTABLE_MS;
use crate::shared::Shared;

/// Locks scanned per step. The driver serves clients between steps.
const STEP: u32 = 1024;

/// The steps of the scan at shutdown.
const MAX_FINAL_STEPS: usize = 32;

/// The state of the scan.
#[derive(Debug, Default)]
pub(super) struct Starts {
    /// The cursor of the next step; `None` between two passes.
    next: Option<u32>,
    /// This pass saves the holds that started in this range, in milliseconds of the engine's clock.
    started_ms: Range<u64>,
    /// The tokens of the finished holders in the previous pass, and in this one. A hold is saved again when it
    /// enters or leaves the set, because a renewal withdraws the report.
    finished: [HashSet<u64>; 2],
    /// Whether holds of any age are saved.
    is_final: bool,
}

impl Starts {
    /// Saves all current holds, up to a limit.
    pub(super) async fn save_all(shared: &Shared) -> Option<()> {
        let mut starts = Self { is_final: true, ..Self::default() };
        for _ in 0..MAX_FINAL_STEPS {
            starts = starts.step(shared).await?;
            starts.next?;
        }
        Some(())
    }

    /// Scans some locks. Returns `None` if the driver has exited.
    pub(super) async fn step(mut self, shared: &Shared) -> Option<Self> {
        let (sender, receiver) = oneshot::channel();
        let inspect = Inspect(Box::new(move |now, engine| {
            let found = engine.map(|engine| self.scan(now, engine)).unwrap_or_default();
            let _ = sender.send((self, found));
        }));
        shared.driver.send(Message::Inspect(inspect)).await.ok()?;
        let (starts, found) = receiver.await.ok()?;
        shared.history.with_ring(|ring, unsaved| found.iter().for_each(|it| ring.record_start(it, unsaved)));
        Some(starts)
    }

    fn scan(&mut self, now: Nanos, engine: &Engine) -> HoldEvents {
        let (now_ms, mut found) = (now / 1_000_000, HoldEvents::default());
        let min_age_ms = if self.is_final { 0 } else { NOTABLE_MS };
        let [previous, finished] = &mut self.finished;
        if self.next.is_none() {
            self.started_ms = self.started_ms.end..(now_ms + 1).saturating_sub(min_age_ms);
            *previous = std::mem::take(finished);
        }
        self.next = engine.scan_holds(now, self.next.unwrap_or(0), STEP, |event| {
            let (record, held_ms) = (event.record, event.record.held_ms());
            let is_finished = record.is_finished() && held_ms >= min_age_ms;
            finished.extend(is_finished.then_some(record.token));
            let is_new =
                self.started_ms.contains(&now_ms.saturating_sub(held_ms)) && record.wait_ms().is_some();
            if is_new || is_finished != previous.contains(&record.token) {
                found.push(event);
            }
        });
        found
    }
}
