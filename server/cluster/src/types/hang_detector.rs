//! Decides that a leader's engine hangs, for any number of threads.
//!
//! With one thread, a hung engine blocks the whole runtime. With several, Raft and its heartbeats continue, although
//! no request is served. A leader therefore hangs if either its runtime or its engine stays silent. The two silences are
//! counted separately, because a busy leader that alternates between them is making progress.
//!
//! The restore of a large table blocks the engine too, but a successor would have the same work. A restore therefore
//! counts as responsive for as long as it advances.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::Duration;

use tokio::sync::Notify;

use crate::types::timing::ENGINE_INTERVAL;

/// A leader whose runtime is silent for this long has hung, and another node must take over.
pub(crate) const MAX_STALL: Duration = Duration::from_secs(5);

/// The same for its engine, which may already have slept for an interval when it blocks.
const MAX_ENGINE_SILENCE: Duration = MAX_STALL.saturating_add(ENGINE_INTERVAL);

/// What has happened since the previous observation.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Activity {
    pub(crate) runtime: bool,
    pub(crate) engine: bool,
    pub(crate) restore: bool,
}

/// A state machine without I/O or a clock.
#[derive(Debug, Default)]
pub(crate) struct HangDetector {
    /// The time since the runtime last ran, or a restore advanced.
    runtime_silence: Duration,
    /// The time since the engine last ran, or a restore advanced.
    engine_silence: Duration,
}

impl HangDetector {
    /// Records the activity during the time `elapsed`, and returns whether the engine hangs.
    pub(crate) fn observe(&mut self, elapsed: Duration, activity: Activity) -> bool {
        let is_restoring = activity.restore && !fault!(LongRestoreCountsAsHung);
        let next = |silence: Duration, has_run: bool| {
            if has_run || is_restoring { Duration::ZERO } else { silence + elapsed }
        };
        self.runtime_silence = next(self.runtime_silence, activity.runtime);
        self.engine_silence = next(self.engine_silence, activity.engine);
        self.runtime_silence >= MAX_STALL || self.engine_silence >= MAX_ENGINE_SILENCE
    }
}

const SILENT: u8 = 0;
const HAS_RUN: u8 = 1;
const HUNG: u8 = 2;

/// Carries the engine's activity to the thread of the [`HangDetector`], and the decision back.
#[derive(Debug, Default)]
pub(crate) struct EngineMonitor {
    /// One value, so that the engine withdraws a decision when it runs again. The detector cannot, because it ends
    /// with its term.
    state: AtomicU8,
    has_restored: AtomicBool,
    hung: Notify,
}

impl EngineMonitor {
    pub(crate) fn engine_ran(&self) {
        self.state.store(HAS_RUN, Ordering::Relaxed);
    }

    pub(crate) fn restore_advanced(&self) {
        self.has_restored.store(true, Ordering::Relaxed);
        self.engine_ran();
    }

    /// The activity since the previous call.
    pub(crate) fn take_activity(&self, runtime: bool) -> Activity {
        let engine = self.replace(HAS_RUN, SILENT);
        Activity { runtime, engine, restore: self.has_restored.swap(false, Ordering::Relaxed) }
    }

    pub(crate) fn declare_hung(&self) {
        if self.replace(SILENT, HUNG) {
            self.hung.notify_one();
        }
    }

    /// Completes once the engine has been declared hung, and has not run since. Only one task may wait.
    pub(crate) async fn hung(&self) {
        while self.state.load(Ordering::Relaxed) != HUNG {
            self.hung.notified().await;
        }
    }

    fn replace(&self, expected: u8, new: u8) -> bool {
        self.state.compare_exchange(expected, new, Ordering::Relaxed, Ordering::Relaxed).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    const STEP: Duration = Duration::from_millis(100);

    /// The number of the first step at which the engine counts as hung, within a minute.
    fn first_hung_step(detector: &mut HangDetector, activity: impl Fn(u32) -> Activity) -> Option<u32> {
        (1..=600).find(|step| detector.observe(STEP, activity(*step)))
    }

    #[test]
    fn a_leader_hangs_unless_its_runtime_and_engine_both_run_or_its_restore_advances() {
        // Each number is the steps between two events, and 0 is never. The runtime continues only with several threads.
        for (runtime, engine, restore, expected) in [
            (1, 1, 0, None),
            (1, 10, 0, None),
            (49, 49, 0, None),
            (0, 0, 49, None),
            (1, 0, 49, None),
            (0, 0, 0, Some(50)),
            (1, 0, 0, Some(60)),
            (0, 1, 0, Some(50)),
            (0, 0, 51, Some(50)),
            (1, 0, 61, Some(60)),
        ] {
            let activity = |step: u32| Activity {
                runtime: step.is_multiple_of(runtime),
                engine: step.is_multiple_of(engine),
                restore: step.is_multiple_of(restore),
            };
            let mut detector = HangDetector::default();
            assert_eq!(first_hung_step(&mut detector, activity), expected, "{runtime} {engine} {restore}");
            assert!(!detector.observe(STEP, Activity { runtime: true, engine: true, restore: false }));
        }
    }

    /// A pause can end with an observation of only the runtime or only the engine, because they report separately.
    #[test]
    fn pauses_do_not_add_up() {
        for runtime_period in 1..=51 {
            for engine_period in 1..=61 {
                for engine_delay in [0, 1, engine_period / 2] {
                    let activity = |step: u32| Activity {
                        runtime: step.is_multiple_of(runtime_period),
                        engine: step % engine_period == engine_delay % engine_period,
                        restore: false,
                    };
                    assert_eq!(
                        first_hung_step(&mut HangDetector::default(), activity).is_some(),
                        runtime_period > 50 || engine_period > 60,
                        "{runtime_period} {engine_period} {engine_delay}"
                    );
                }
            }
        }
    }

    #[test]
    fn the_decision_stands_until_the_engine_runs() {
        for run in [EngineMonitor::engine_ran, EngineMonitor::restore_advanced] {
            let monitor = EngineMonitor::default();
            let is_hung = || monitor.hung().now_or_never().is_some();
            monitor.declare_hung();
            assert!(!monitor.take_activity(true).engine && is_hung());
            run(&monitor);
            monitor.declare_hung();
            assert!(!is_hung() && monitor.take_activity(true).engine);
        }
    }
}
