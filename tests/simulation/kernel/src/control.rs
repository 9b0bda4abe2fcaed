//! The interface through which a test creates hosts and injects faults. Any simulated thread may call it.

use std::net::Ipv4Addr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;

use crate::model::disks::Disks;
use crate::model::kernel::Kernel;
use crate::model::scheduler::Wait;
use crate::model::tcp::Tcp;
use crate::runtime::{self, or_fatal, with};
use crate::types::{CONTROLLER, ConnId, Connection, Host, Io, Lookup, Pid, Side};

/// Starts the simulation. The calling thread becomes the controller, whose clock shows true time.
/// The working directory changes to a temporary directory that contains the disks.
///
/// If this thread has already used a `HashMap` or `rand::rng`, their thread-local seeds remain random.
pub fn start(seed: u64) {
    runtime::start(seed);
}

/// Removes the disks of all hosts. Call it just before the OS process exits.
pub fn finish() {
    runtime::remove_disks();
}

/// The time since [`start`]. Unlike reading a host's clock, this does not affect the run.
pub fn now() -> u64 {
    with(|kernel| kernel.now)
}

/// Reading a clock normally advances the time. While reads are free, it has no effect on the run.
pub fn set_free_clock_reads(are_free: bool) {
    with(|kernel| kernel.are_clock_reads_free = are_free);
}

/// A hash of all scheduling decisions and all bytes sent so far.
pub fn digest() -> u64 {
    with(|kernel| std::hash::Hasher::finish(&kernel.digest))
}

/// Sets the range of the one-way latency. The default is 50 to 250 µs.
pub fn set_latency(from: Host, to: Host, min: u64, max: u64) {
    with(|kernel| kernel.network.links.latencies.insert((from, to), (min, max.max(min))));
}

/// Sets whether the hosts support `TCP_RTO_MIN_US`, as Linux does since 6.15. By default, they do.
pub fn set_rto_min_supported(is_supported: bool) {
    with(|kernel| kernel.network.supports_rto_min = is_supported);
}

/// Sets the size of the send and receive buffers of new connections. The default is 256 KiB.
pub fn set_buffer_bytes(n: usize) {
    with(|kernel| kernel.network.buffer_bytes = n.max(1));
}

/// Blocks or heals one direction. Held packets arrive within 100 ms of healing, unless TCP has timed out.
/// A reset is lost instead, because TCP does not retransmit it.
pub fn set_blocked(from: Host, to: Host, blocked: bool) {
    with(|kernel| {
        let routes = &mut kernel.network.links.blocked;
        if blocked { routes.insert((from, to)) } else { routes.remove(&(from, to)) }
    });
}

/// Limits one direction to this many bytes per second, which its connections share. The default is no limit.
pub fn set_bandwidth(from: Host, to: Host, bytes_per_second: Option<u64>) {
    with(|kernel| match bytes_per_second {
        Some(rate) => kernel.network.links.bandwidths.insert((from, to), rate.max(1)),
        None => kernel.network.links.bandwidths.remove(&(from, to)),
    });
}

/// Loses this percentage of the packets in one direction. As on Linux, a lost packet is retransmitted after
/// 200 ms or the socket's `TCP_RTO_MIN_US` (1 s in a handshake), and each further loss doubles the delay, so the
/// effect outlasts the fault.
pub fn set_loss(from: Host, to: Host, percent: u32) {
    with(|kernel| match percent {
        0 => kernel.network.links.losses.remove(&(from, to)),
        _ => kernel.network.links.losses.insert((from, to), percent.min(100)),
    });
}

/// Loses every packet in one direction whose payload exceeds this many bytes, as a path with a mismatched MTU
/// does. The limit must be below the segment size of 1460 bytes. The default is no limit.
pub fn set_max_packet(from: Host, to: Host, bytes: Option<usize>) {
    with(|kernel| match bytes {
        Some(bytes) => kernel.network.links.max_packets.insert((from, to), bytes),
        None => kernel.network.links.max_packets.remove(&(from, to)),
    });
}

/// The payloads of the packets that [`set_max_packet`] has lost since the last call, once for each attempt.
pub fn take_oversized_packets() -> Vec<Vec<u8>> {
    with(|kernel| std::mem::take(&mut kernel.network.links.oversized))
}

/// Creates or repoints a host name.
pub fn set_name(name: &str, ip: Ipv4Addr) {
    with(|kernel| kernel.names.records.insert(name.to_owned(), ip));
}

/// The connections that are open at both ends.
pub fn connections() -> Vec<Connection> {
    with(|kernel| {
        kernel.network.connections.values().filter(|tcp| tcp.is_open()).map(|tcp| tcp.info).collect()
    })
}

/// Calls `tap` after every successful send, receive and close, on the same thread. The tap may inject faults,
/// and its allocations are untracked.
pub fn set_tap(tap: fn(Connection, Side, Io<'_>)) {
    with(|kernel| kernel.tap = Some(tap));
}

/// Applies a fault that may stop the calling thread.
fn interrupt(fault: impl FnOnce(&mut Kernel)) {
    with(fault);
    if with(|kernel| !kernel.scheduler.may_continue()) {
        runtime::switch(|_| ());
    }
}

impl Host {
    /// Adds a running host. With a positive `drift_ppm`, all its clocks and timeouts are fast.
    pub fn new(ip: Ipv4Addr, uptime: u64, drift_ppm: i64) -> Self {
        with(|kernel| {
            let host = kernel.add_host(ip, uptime, drift_ppm);
            or_fatal(kernel.disks.mount(host));
            host
        })
    }

    /// Starts a process, which exits when `main` returns or panics. Boots the host if it is off.
    pub fn spawn(self, main: impl FnOnce() + Send + 'static) -> Pid {
        let pid = with(|kernel| kernel.add_process(self));
        thread::spawn(move || {
            let _ = catch_unwind(AssertUnwindSafe(main));
            pid.kill();
        });
        with(|kernel| kernel.scheduler.move_newest_thread(pid));
        pid
    }

    /// Changes the address that new connections reach this host at.
    pub fn set_ip(self, ip: Ipv4Addr) {
        with(|kernel| kernel.machines[self.0].ip = ip);
    }

    /// Sets the behavior of this host's lookups of `name`. Lookups in flight keep their duration.
    pub fn set_lookup(self, name: &str, lookup: Lookup) {
        with(|kernel| kernel.names.lookups.insert((self, name.to_owned()), lookup));
    }

    /// Steps the wall clock. The monotonic clocks are unaffected.
    pub fn step_wall_clock(self, nanos: i64) {
        with(|kernel| kernel.machines[self.0].step_wall_clock(nanos));
    }

    /// Kills all processes without notifying their peers, and loses a random part of the unsynced sectors and
    /// directory operations. The host is unreachable until the next [`Host::spawn`].
    pub fn power_off(self) {
        interrupt(|kernel| or_fatal(kernel.power_off(self)));
    }

    /// The real directory that represents the disk. The controller's changes to it are durable immediately.
    pub fn disk(self) -> PathBuf {
        Disks::path(self)
    }

    /// The bytes that the files on the disk take, in blocks of 4 KiB.
    pub fn disk_usage(self) -> usize {
        with(|kernel| kernel.disks.usage(self))
    }

    /// Limits [`Host::disk_usage`]. A write beyond it is cut short, or fails with `ENOSPC`. The default is no limit.
    pub fn set_disk_capacity(self, bytes: Option<usize>) {
        with(|kernel| match bytes {
            Some(bytes) => kernel.disks.capacities.insert(self, bytes),
            None => kernel.disks.capacities.remove(&self),
        });
    }

    /// The files and directories whose content or name a power loss could change, relative to [`Host::disk`].
    pub fn unsynced_paths(self) -> Vec<PathBuf> {
        with(|kernel| kernel.disks.unsynced_paths(self, true))
    }

    /// Like [`Host::unsynced_paths`], without the files that were only truncated since their last sync.
    pub fn unwritten_paths(self) -> Vec<PathBuf> {
        with(|kernel| kernel.disks.unsynced_paths(self, false))
    }

    /// The paths at which every power loss leaves a synced file, relative to [`Host::disk`].
    pub fn durable_paths(self) -> Vec<PathBuf> {
        with(|kernel| kernel.disks.durable_paths(self))
    }

    /// Sets the range of the duration of a sync, by default 0.2 to 2 ms. Syncs in flight complete within `max`.
    pub fn set_sync_time(self, min: u64, max: u64) {
        with(|kernel| {
            kernel.machines[self.0].sync_time = (min, max.max(min));
            kernel.scheduler.shorten(Wait::Sync(self), kernel.now.saturating_add(max));
        });
    }

    /// Fails the next sync with `EIO`. As on Linux, its data stays readable, but later syncs do not write it.
    pub fn fail_next_sync(self) {
        with(|kernel| kernel.machines[self.0].fail_next_sync = true);
    }
}

impl Pid {
    /// The calling process, or `None` in the controller and outside the simulation.
    pub fn current() -> Option<Self> {
        runtime::is_simulated().then(|| with(|kernel| kernel.pid())).filter(|&pid| pid != CONTROLLER)
    }

    /// Acts like `SIGKILL`: closes sockets and files, and runs no destructors. A process may kill itself.
    pub fn kill(self) {
        interrupt(|kernel| kernel.kill(self));
    }

    /// Acts like `SIGSTOP` or `SIGCONT`. The host still acknowledges packets and accepts connections.
    pub fn pause(self, paused: bool) {
        interrupt(|kernel| kernel.scheduler.pause(self, paused));
    }

    /// Whether the process has neither exited nor been killed.
    pub fn is_alive(self) -> bool {
        with(|kernel| kernel.scheduler.any(|thread| thread.pid == self))
    }

    /// The host on which the process runs.
    pub fn host(self) -> Host {
        with(|kernel| kernel.processes[self.0].host)
    }

    /// Whether a write of the process has failed with `ENOSPC`.
    pub fn has_run_out_of_space(self) -> bool {
        with(|kernel| kernel.processes[self.0].has_run_out_of_space)
    }

    /// The size of the live allocations of the process. Zero unless `Allocator` is the global allocator.
    pub fn heap_bytes(self) -> usize {
        with(|kernel| kernel.processes[self.0].heap_bytes.load(Relaxed))
    }
}

impl ConnId {
    /// Resets both ends immediately, and drops the bytes in flight.
    pub fn reset(self) {
        self.inject(|tcp| Side::BOTH.into_iter().for_each(|side| tcp[side].fail(libc::ECONNRESET)));
    }

    /// Drops all packets in both directions from now on.
    pub fn silence(self) {
        self.inject(|tcp| tcp.is_silenced = true);
    }

    /// Delays one direction like a slow proxy, so without causing a TCP timeout. Replaces an earlier stall.
    pub fn stall(self, from: Side, duration: u64) {
        let until = now().saturating_add(duration);
        self.inject(|tcp| tcp[from].stalled_until = until);
    }

    /// Lets `side` write only `after_bytes` more bytes. After that, its send buffer is always full.
    pub fn choke(self, side: Side, after_bytes: usize) {
        self.inject(|tcp| tcp[side].write_quota = after_bytes);
    }

    /// Resets only `side`, as a proxy can. The peer receives the bytes in flight and then the end of the stream.
    pub fn reset_side(self, side: Side) {
        self.inject(|tcp| tcp[side].detach());
    }

    fn inject(self, fault: impl FnOnce(&mut Tcp)) {
        with(|kernel| kernel.network.update(self, kernel.now, |tcp, _| fault(tcp)));
    }
}
