//! Clocks, sleeps, futexes, randomness, identity and name lookups.

use std::ffi::CStr;
use std::slice;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use libc::{CLOCK_MONOTONIC, CLOCK_REALTIME, c_char, c_int, c_long, c_uint, clockid_t, timespec};
use rand::RngExt;

use super::descriptors::fcntl;
use super::intercept::{intercept, status, unsupported};
use crate::model::scheduler::Wait;
use crate::runtime::{block, with};
use crate::types::{NEVER, SECOND, SysResult};

/// Reading a clock takes time, so that consecutive readings differ as they do on a real machine.
const CLOCK_READ_TIME: u64 = 25;

/// Converts a time on `clock`, or a duration if there is no clock, to a true time.
fn deadline(time: &timespec, clock: Option<clockid_t>) -> u64 {
    let nanos = (time.tv_sec as u64).saturating_mul(SECOND).saturating_add(time.tv_nsec as u64);
    with(|kernel| {
        let start = clock.map_or(0, |clock| kernel.machine().read_clock(clock, kernel.now));
        if nanos == NEVER { NEVER } else { kernel.deadline(nanos.saturating_sub(start)) }
    })
}

fn futex_wait(word: &AtomicU32, expected: u32, deadline: u64) -> SysResult<()> {
    if word.load(Relaxed) != expected {
        return Err(libc::EAGAIN);
    }
    block(Wait::Futex(word.as_ptr().addr()), deadline);
    with(|kernel| kernel.scheduler.current.wait).map_or(Ok(()), |_| Err(libc::ETIMEDOUT))
}

intercept!(
    fn syscall(number: c_long, a: usize, b: usize, c: usize, d: usize, e: usize, f: usize) -> c_long {
        match (number, b as c_int & libc::FUTEX_CMD_MASK) {
            (libc::SYS_futex, libc::FUTEX_WAKE) => {
                with(|kernel| kernel.scheduler.wake(Wait::Futex(a), c as u32 as usize)) as c_long
            }
            (libc::SYS_futex, command @ (libc::FUTEX_WAIT | libc::FUTEX_WAIT_BITSET)) => {
                let clock = if b as c_int & libc::FUTEX_CLOCK_REALTIME == 0 {
                    CLOCK_MONOTONIC
                } else {
                    CLOCK_REALTIME
                };
                let clock = (command == libc::FUTEX_WAIT_BITSET).then_some(clock);
                let deadline = (d as *const timespec).as_ref().map_or(NEVER, |time| deadline(time, clock));
                status(futex_wait(&*(a as *const AtomicU32), c as u32, deadline)).into()
            }
            (libc::SYS_getrandom, _) => getrandom(a as *mut u8, b, 0) as c_long,
            (libc::SYS_fcntl, _) => fcntl(a as c_int, b as c_int, c).into(),
            (libc::SYS_gettid | libc::SYS_statx, _) => real::syscall(number, a, b, c, d, e, f),
            _ => unsupported(format_args!("syscall({number}, {a:#x}, {b:#x})")),
        }
    }

    fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
        let nanos = with(|kernel| {
            kernel.now += if kernel.are_clock_reads_free { 0 } else { CLOCK_READ_TIME };
            kernel.machine().read_clock(clock, kernel.now)
        });
        time.write(timespec { tv_sec: (nanos / SECOND) as i64, tv_nsec: (nanos % SECOND) as i64 });
        0
    }

    fn clock_nanosleep(clock: clockid_t, flags: c_int, time: *const timespec, rest: *mut timespec) -> c_int {
        block(Wait::Sleep, deadline(&*time, (flags & libc::TIMER_ABSTIME != 0).then_some(clock)));
        0
    }

    fn nanosleep(time: *const timespec, rest: *mut timespec) -> c_int {
        clock_nanosleep(CLOCK_MONOTONIC, 0, time, rest)
    }

    fn getrandom(buffer: *mut u8, length: usize, flags: c_uint) -> isize {
        // Callers probe for support with an empty buffer, which may be null.
        if length > 0 {
            buffer.write_bytes(0, length);
            with(|kernel| kernel.rng.fill(slice::from_raw_parts_mut(buffer, length)));
        }
        length as isize
    }

    fn getpid() -> libc::pid_t {
        // Above the limit of Linux, so that it never identifies a real process.
        with(|kernel| 5_000_000 + kernel.pid().0 as libc::pid_t)
    }

    fn getaddrinfo(
        name: *const c_char,
        service: *const c_char,
        hints: *const libc::addrinfo,
        result: *mut *mut libc::addrinfo,
    ) -> c_int {
        let name = CStr::from_ptr(name).to_string_lossy();
        let (host, done) = with(|kernel| {
            let host = kernel.process().host;
            (host, kernel.now.saturating_add(kernel.names.lookup(host, &name).time))
        });
        block(Wait::Sleep, done);
        with(|kernel| match kernel.names.resolve(host, &name) {
            // glibc only parses an address, and allocates the result for its own `freeaddrinfo`.
            Ok(ip) => real::getaddrinfo(format!("{ip}\0").as_ptr().cast(), service, hints, result),
            Err(code) => code,
        })
    }
);
