//! Threads, clocks, memory, and the errors that end a run.

use std::net::{Ipv4Addr, UdpSocket};
use std::sync::mpsc;
use std::time::{Duration, Instant, SystemTime};
use std::{fs, thread};

use ticketing_kernel::{self as kernel, Host, Pid};

use crate::support::{SECOND, host, on, simulate, sleep, try_simulate};

#[test]
fn drift_affects_clocks_and_timeouts() {
    simulate(|| {
        let fast = Host::new(Ipv4Addr::new(127, 77, 0, 1), 0, 100_000);
        let elapsed = on(fast, move || {
            let (monotonic, wall, timeout) = (Instant::now(), SystemTime::now(), Duration::from_secs(110));
            fast.step_wall_clock(-5_000_000_000);
            thread::sleep(timeout);
            thread::park_timeout(timeout);
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async { tokio::time::sleep(timeout).await });
            (monotonic.elapsed().as_secs(), wall.elapsed().unwrap().as_secs(), kernel::now() / SECOND)
        });
        assert_eq!(elapsed, (330, 325, 300));
    });
}

#[test]
fn a_reboot_changes_the_boot_id_and_restarts_the_uptime() {
    simulate(|| {
        let read = || {
            ["/proc/sys/kernel/random/boot_id", "/proc/uptime"].map(|path| fs::read_to_string(path).unwrap())
        };
        let host = host(1);
        let before = on(host, read);
        assert_eq!(on(host, read), before);
        host.power_off();
        let after = on(host, read);
        assert_ne!(before[0], after[0]);
        assert_eq!([&before[1], &after[1]], ["100.00 0.00\n", "5.00 0.00\n"]);
    });
}

#[test]
fn a_pause_stops_every_thread() {
    simulate(|| {
        let (sender, receiver) = mpsc::channel();
        let pid = host(1).spawn(move || {
            let child = thread::spawn(move || sender.send(kernel::now() / SECOND).unwrap());
            Pid::current().unwrap().pause(true);
            child.join().unwrap();
        });
        sleep(9);
        assert!(pid.is_alive());
        pid.pause(false);
        assert_eq!(receiver.recv(), Ok(9));
        sleep(1);
        assert!(!pid.is_alive());
    });
}

#[test]
fn thread_local_destructors_are_simulated() {
    struct Slow;
    impl Drop for Slow {
        fn drop(&mut self) {
            sleep(3);
        }
    }
    thread_local!(static SLOW: Slow = const { Slow });
    simulate(|| {
        thread::spawn(|| SLOW.with(|_| ())).join().unwrap();
        assert_eq!(kernel::now() / SECOND, 3);
    });
}

#[test]
fn memory_is_charged_to_the_process_that_allocated_it() {
    simulate(|| {
        let allocate = || vec![1u8; 1 << 20];
        let (pid, blocks) =
            on(host(1), move || (Pid::current().unwrap(), [allocate(), kernel::untracked(allocate)]));
        let before = pid.heap_bytes();
        drop(blocks);
        assert_eq!(before - pid.heap_bytes(), 1 << 20);
    });
}

#[test]
fn a_deadlock_ends_the_run() {
    assert!(try_simulate(0, thread::park).unwrap_err().contains("kernel: deadlock"));
}

#[test]
fn a_livelock_ends_the_run() {
    let spin = || loop {
        thread::yield_now();
    };
    assert!(try_simulate(0, spin).unwrap_err().contains("kernel: livelock"));
}

#[test]
fn an_unsupported_socket_ends_the_run() {
    let error = try_simulate(0, || drop(UdpSocket::bind("127.0.0.1:0"))).unwrap_err();
    assert!(error.contains("unsupported call: socket"));
}
