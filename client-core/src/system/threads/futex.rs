//! Thread parking on Linux. 32 threads share a futex word, each with its own bit of the bitset.

use std::num::NonZeroU32;
use std::ptr;
use std::sync::atomic::{AtomicU32, Ordering};

use rustix::thread::futex::{Flags, wait_bitset, wake_bitset};

/// Each word counts wake-ups, so that one that races with a wait is not lost.
static WORDS: [AtomicU32; 256] = [const { AtomicU32::new(0) }; 256];

/// Number of parkers allocated. Once all bits are in use, threads share them and see occasional
/// spurious wake-ups.
static THREADS: AtomicU32 = AtomicU32::new(0);

thread_local! {
    static PARKER: Parker = Parker::number(THREADS.fetch_add(1, Ordering::Relaxed));
}

/// Identifies one parked thread, or several that share a word.
#[derive(Clone, Debug)]
pub(super) struct Parker {
    word: &'static AtomicU32,
    bits: NonZeroU32,
}

impl Parker {
    pub(super) fn current() -> Self {
        PARKER.with(Self::clone)
    }

    fn number(number: u32) -> Self {
        let word = &WORDS[(number / u32::BITS) as usize % WORDS.len()];
        Self { word, bits: NonZeroU32::new(1 << (number % u32::BITS)).unwrap_or(NonZeroU32::MIN) }
    }

    /// Blocks until `is_ready` returns true.
    pub(super) fn sleep_until(&self, is_ready: impl Fn() -> bool) {
        loop {
            let wakes = self.word.load(Ordering::Acquire);
            if is_ready() {
                return;
            }
            // The loop rechecks the condition however the wait ends.
            let _ = wait_bitset(self.word, Flags::PRIVATE, wakes, None, self.bits);
        }
    }

    /// Adds this parker to a wake list, merging it with one that shares its word.
    pub(super) fn join(&self, others: &mut Vec<Self>) {
        match others.iter_mut().find(|other| ptr::eq(other.word, self.word)) {
            Some(other) => other.bits |= self.bits,
            None => others.push(self.clone()),
        }
    }

    /// Wakes the parked threads so that they recheck their conditions.
    pub(super) fn wake(&self) {
        self.word.fetch_add(1, Ordering::Release);
        // This cannot fail for a valid address.
        let _ = wake_bitset(self.word, Flags::PRIVATE, i32::MAX.cast_unsigned(), self.bits);
    }
}
