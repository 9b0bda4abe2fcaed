//! The clocks and settings of a host.

use std::net::Ipv4Addr;

use crate::types::{MICROSECOND, MILLISECOND, NEVER, SECOND};

const MILLION: u128 = 1_000_000;
/// The Unix time at which every simulation starts.
const EPOCH: u64 = 1_800_000_000 * SECOND;
const UPTIME_AFTER_BOOT: u64 = 5 * SECOND;

pub(crate) struct Machine {
    pub(crate) ip: Ipv4Addr,
    pub(crate) sync_time: (u64, u64),
    pub(crate) fail_next_sync: bool,
    /// Local nanoseconds per million true nanoseconds.
    rate: u128,
    boots: u32,
    /// The true time and the uptime at the same moment.
    origin: (u64, u64),
    wall_offset: u64,
}

impl Machine {
    pub(super) fn new(ip: Ipv4Addr, now: u64, uptime: u64, drift_ppm: i64) -> Self {
        Self {
            ip,
            sync_time: (200 * MICROSECOND, 2 * MILLISECOND),
            fail_next_sync: false,
            rate: MILLION.saturating_add_signed(drift_ppm.into()).max(1),
            boots: 0,
            origin: (now, uptime),
            wall_offset: EPOCH,
        }
    }

    pub(super) fn boot(&mut self, now: u64) {
        self.boots += 1;
        self.origin = (now, UPTIME_AFTER_BOOT);
    }

    pub(crate) fn step_wall_clock(&mut self, nanos: i64) {
        self.wall_offset = self.wall_offset.saturating_add_signed(nanos);
    }

    pub(crate) fn read_clock(&self, clock: libc::clockid_t, now: u64) -> u64 {
        let is_wall = matches!(clock, libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE);
        let (since, offset) = if is_wall { (0, self.wall_offset) } else { self.origin };
        offset + (u128::from(now - since) * self.rate / MILLION) as u64
    }

    /// The true time at which the local clocks will have advanced by `timeout`.
    pub(super) fn deadline(&self, now: u64, timeout: u64) -> u64 {
        (u128::from(now) + (u128::from(timeout) * MILLION).div_ceil(self.rate)).try_into().unwrap_or(NEVER)
    }

    pub(crate) fn proc_file(&self, path: &str, now: u64) -> Option<String> {
        let hundredths = self.read_clock(libc::CLOCK_BOOTTIME, now) / (SECOND / 100);
        match path {
            "/proc/uptime" => Some(format!("{}.{:02} 0.00\n", hundredths / 100, hundredths % 100)),
            "/proc/self/timens_offsets" => Some("monotonic 0 0\nboottime 0 0\n".to_owned()),
            "/proc/sys/kernel/random/boot_id" => {
                Some(format!("{:08x}-0000-4000-8000-{:012x}\n", self.ip.to_bits(), self.boots))
            }
            _ => None,
        }
    }
}
