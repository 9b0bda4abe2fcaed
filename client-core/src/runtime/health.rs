//! Whether the client thread can serve requests, so that a caller gets an error instead of a hang.

use std::sync::atomic::{AtomicU8, Ordering};
use std::thread;
use std::time::Duration;

use crate::operation::error::Cause;

const RUNNING: u8 = 1;
const FAILED: u8 = 2;

/// Together 5 s. The polls are counted, so that a pause of the process is not.
const START_POLLS: u32 = 10_000;
const POLL_INTERVAL: Duration = Duration::from_micros(500);

/// The state of a client thread. Initially it is starting.
#[derive(Debug, Default)]
pub(super) struct Health(AtomicU8);

impl Health {
    pub(super) fn set_running(&self) {
        self.0.store(RUNNING, Ordering::Release);
    }

    pub(super) fn set_failed(&self) {
        self.0.store(FAILED, Ordering::Release);
    }

    #[inline]
    pub(super) fn check(&self) -> Result<(), Cause> {
        if self.0.load(Ordering::Acquire) == RUNNING { Ok(()) } else { self.wait() }
    }

    #[cold]
    fn wait(&self) -> Result<(), Cause> {
        for _ in 0..START_POLLS {
            match self.0.load(Ordering::Acquire) {
                RUNNING => return Ok(()),
                FAILED => return Err(Cause::ThreadFailed),
                _ => thread::sleep(POLL_INTERVAL),
            }
        }
        Err(Cause::ThreadBlocked)
    }
}
