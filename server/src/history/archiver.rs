//! The thread that writes notable holds to the files. Nothing waits for it, except a stop of the server, briefly.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{io, thread};

use ticketing_engine::HoldEvent;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::driver::Published;
use crate::history::coverage::Period;
use crate::history::files::{Archive, MAX_BYTES, push_hold};
use crate::history::hold::Hold;
use crate::history::layout::Layout;
use crate::history::ring::{UnsavedHolds, in_wall_time};
use crate::history::space::{MIB, free_bytes, log_bytes, reserved_bytes, reserved_error, size_of_files};
use crate::history::starts::Starts;
use crate::shared::Shared;

/// The pause after a write, so that holds accumulate and the driver rarely wakes the thread.
const LINGER: Duration = Duration::from_millis(10);

/// The time between checks of the tenants, the current holds and the free space.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The time between writes of the manifest while only the end of the current epoch moves. A crash leaves a gap
/// of up to this length.
const MANIFEST_INTERVAL: Duration = Duration::from_secs(2);

/// How long a shutdown waits for the last write.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

/// The files may always have this size, which is too small to matter to the log.
const MIN_BYTES: u64 = MIB / 4;

/// Nothing is written with less free space.
const MIN_FREE_BYTES: u64 = 16 * MIB;

/// The running archiver. Its thread exits when this is dropped.
#[derive(Debug)]
pub(crate) struct Archiver {
    shared: Arc<Shared>,
    flags: Arc<Flags>,
}

#[derive(Debug, Default)]
struct Flags {
    /// The thread is to write everything and exit.
    is_flushing: AtomicBool,
    has_stopped: AtomicBool,
}

impl Archiver {
    /// Divides the history among the tenants, and with a data directory starts the thread. Call this before the
    /// driver runs. No failure is fatal, because the history is only diagnostic.
    pub(crate) fn start(shared: &Arc<Shared>, published: &Published) -> Self {
        let archiver = Self { shared: Arc::clone(shared), flags: Arc::default() };
        let Some(stores) = &shared.history.stores else { return archiver };
        follow_tenants(shared);
        tokio::spawn(watch(Arc::clone(shared), published.clone(), stores.data_dir.is_some()));
        if let Some(data_dir) = stores.data_dir.clone() {
            let (shared, published, flags) =
                (Arc::clone(shared), published.clone(), Arc::clone(&archiver.flags));
            let run = move || Saver::open(data_dir, &shared, published).run(&flags);
            match thread::Builder::new().name("history".into()).spawn(run) {
                Ok(thread) => drop(stores.archiver.set(thread.thread().clone())),
                Err(error) => warn!(%error, "cannot start the history's thread; holds are not persisted"),
            }
        }
        archiver
    }

    /// Saves the holders of the current locks, because the next leader inherits those without their names.
    pub(crate) async fn save_holders(&self) {
        if self.is_running() {
            let _ = timeout(CHECK_INTERVAL, Starts::save_all(&self.shared)).await;
        }
    }

    /// Waits briefly until everything is written.
    pub(crate) async fn flush(&self) {
        self.flags.is_flushing.store(true, Ordering::SeqCst);
        self.shared.history.wake_archiver();
        let flushed = async {
            while self.is_running() {
                sleep(Duration::from_millis(2)).await;
            }
        };
        if timeout(FLUSH_TIMEOUT, flushed).await.is_err() {
            warn!("history files are incomplete at shutdown");
        }
    }

    fn is_running(&self) -> bool {
        let has_thread = self.shared.history.stores.as_ref().is_some_and(|it| it.archiver.get().is_some());
        has_thread && !self.flags.has_stopped.load(Ordering::SeqCst)
    }
}

impl Drop for Archiver {
    fn drop(&mut self) {
        self.flags.has_stopped.store(true, Ordering::SeqCst);
        self.shared.history.wake_archiver();
    }
}

/// Follows reloads of the tenants file, and saves the starts of long holds.
async fn watch(shared: Arc<Shared>, published: Published, has_files: bool) {
    let (mut starts, mut policy) = (Starts::default(), shared.credentials.current().policy);
    while has_files || policy.is_some() {
        sleep(CHECK_INTERVAL).await;
        let current = shared.credentials.current().policy;
        if current.as_ref().map(Arc::as_ptr) != policy.as_ref().map(Arc::as_ptr) {
            policy = current;
            follow_tenants(&shared);
        }
        if has_files && published.read().engine.holders > 0 {
            starts = starts.step(&shared).await.unwrap_or_default();
        }
    }
}

fn follow_tenants(shared: &Shared) {
    let layout = Layout::of(shared.credentials.current().policy.as_deref());
    shared.history.with_ring(|ring, _| ring.set_layout(&layout, shared.clock.now()));
}

/// The state of the thread.
struct Saver<'a> {
    shared: &'a Shared,
    published: Published,
    data_dir: PathBuf,
    archive: Archive,
    /// The size limit of the files, and whether there is space to write.
    space: (u64, bool),
    /// The bytes that were appended since the limit was enforced.
    appended: u64,
    periods: Vec<Period>,
    is_failing: bool,
}

impl<'a> Saver<'a> {
    fn open(data_dir: PathBuf, shared: &'a Shared, published: Published) -> Self {
        let archive = Archive::open(&data_dir, shared.clock.wall().unix_ms(shared.clock.now()));
        let (space, periods) = ((MIN_BYTES, false), Vec::new());
        Self { shared, published, data_dir, archive, space, appended: 0, periods, is_failing: false }
    }

    fn run(mut self, flags: &Flags) {
        let (mut next_check, mut next_manifest) = (Instant::now(), Instant::now());
        while !flags.has_stopped.load(Ordering::SeqCst) {
            let (is_last, now) = (flags.is_flushing.load(Ordering::SeqCst), Instant::now());
            if now >= next_check {
                self.enforce_limit();
                next_check = now + CHECK_INTERVAL;
            }
            // The holds and the periods are taken together, so that the manifest claims no hold that is pending.
            let Some((unsaved, periods, layout)) = self.shared.history.with_ring(|ring, unsaved| {
                (std::mem::take(&mut unsaved.tenants), ring.periods(), ring.layout.clone())
            }) else {
                return;
            };
            self.archive.set_layout(&layout, self.shared.clock.wall().unix_ms(self.shared.clock.now()));
            unsaved.iter().for_each(|holds| self.save(holds));
            let is_new_epoch = self.update_periods(periods);
            if self.archive.is_changed && self.space.1 && (is_last || is_new_epoch || now >= next_manifest) {
                if let Err(error) = self.archive.write_manifest() {
                    self.report(Err(error));
                }
                next_manifest = now + MANIFEST_INTERVAL;
            }
            if is_last {
                return flags.has_stopped.store(true, Ordering::SeqCst);
            }
            if !unsaved.is_empty() {
                thread::sleep(LINGER);
            }
            thread::park_timeout(CHECK_INTERVAL);
        }
    }

    fn save(&mut self, UnsavedHolds { tenant, holds, dropped }: &UnsavedHolds) {
        let (wall, addresses) = (self.shared.clock.wall(), &self.shared.addresses);
        if let Some((first, last)) = *dropped {
            self.archive.lose(tenant, wall.unix_ms(first), wall.unix_ms(last));
        }
        let (mut events, mut lines) = (holds.iter().peekable(), Vec::new());
        while events.peek().is_some() {
            let ((limit, has_space), mut first, mut last) = (self.space, u64::MAX, 0);
            lines.clear();
            // In small pieces, so that a burst cannot exceed the limit by much.
            while (lines.len() as u64) < limit / 128
                && let Some(event @ HoldEvent { record, key, .. }) = events.next()
            {
                push_hold(&mut lines, key, &Hold::of(event, addresses, wall));
                (first, last) = (first.min(wall.unix_ms(record.at)), last.max(wall.unix_ms(record.at)));
            }
            let written = if has_space {
                self.archive.append(tenant, &lines, (first, last), limit)
            } else {
                self.archive.lose(tenant, first, last);
                Err(reserved_error())
            };
            self.report(written);
            self.appended += lines.len() as u64;
            if self.appended >= limit / 128 {
                self.enforce_limit();
            }
        }
    }

    /// Returns whether an epoch has started.
    fn update_periods(&mut self, periods: Vec<Period>) -> bool {
        if periods == self.periods {
            return false;
        }
        let (wall, old) = (self.shared.clock.wall(), std::mem::replace(&mut self.periods, periods));
        let oldest = self.periods.first().map_or(0, |period| period.from);
        old.iter().filter(|it| it.from < oldest).for_each(|&it| self.archive.retire(in_wall_time(it, wall)));
        self.archive.set_periods(self.periods.iter().map(|&period| in_wall_time(period, wall)));
        old.last().map(|it| it.from) != self.periods.last().map(|it| it.from)
    }

    fn enforce_limit(&mut self) {
        let engine = self.published.read().engine;
        let (log, own) = (log_bytes(&self.data_dir), size_of_files(&self.data_dir.join("history")));
        let free = free_bytes(&self.data_dir);
        self.space = (limit(free.saturating_add(own), log, engine.holders), free >= MIN_FREE_BYTES);
        // Leaves room for what is appended before the next call.
        let target = self.space.0 - self.space.0 / 32;
        if own > target {
            self.archive.shrink(target);
        }
        self.appended = 0;
    }

    fn report(&mut self, result: io::Result<()>) {
        match (std::mem::replace(&mut self.is_failing, result.is_err()), result) {
            (false, Err(error)) => {
                warn!(%error, data_dir = %self.data_dir.display(), "cannot write the history files; the history will have a gap");
            }
            (true, Ok(())) => info!("history files are written again"),
            _ => {}
        }
    }
}

/// The size limit of the files: a quarter of the space that the log cannot need.
fn limit(available: u64, log_bytes: u64, locks: u64) -> u64 {
    (available.saturating_sub(reserved_bytes(log_bytes, locks)) / 4).clamp(MIN_BYTES, MAX_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_get_only_space_that_the_log_cannot_need() {
        // The available MiB, the log's MiB, the locks; the limit.
        for (available, log, locks, expected) in [
            (10_000, 1, 900_000, MAX_BYTES),
            (70, 0, 0, MIN_BYTES),
            (492, 0, 900_000, MIN_BYTES),
            (128, 0, 0, 8 * MIB),
            (64, 64, 0, 8 * MIB),
            (30, 500, 0, MIN_BYTES),
        ] {
            assert_eq!(limit(available * MIB, log * MIB, locks), expected, "{available} {log} {locks}");
        }
    }
}
