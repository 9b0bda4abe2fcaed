//! Optional TCP socket options, shared by the client and the server.
//!
//! This crate is internal to Ticketing. Its API has no semver guarantee and may change in any release.

use std::io;

use socket2::Socket;

/// Logs a failure to set `option`. Some kernels reject an option, as WSL 1 does `TCP_USER_TIMEOUT`, and the
/// connection works without it.
pub fn optional(option: &str, result: io::Result<()>) {
    if let Err(error) = result {
        tracing::debug!(option, %error, "cannot set an optional socket option");
    }
}

/// Lowers the minimum retransmission timeout from 200 ms to 40 ms, on Linux 6.15 and newer. Any other minimum is an
/// operator's choice, and stays.
///
/// A lost request or response is usually the last packet in flight, so only the timer can recover it, and every waiter
/// for that key stalls meanwhile. The kernel adds the minimum to the measured round-trip time, so it suits any distance.
///
/// Call this before `connect`, or on the listener, because the handshake initializes the timer.
#[cfg_attr(not(target_os = "linux"), allow(unused_variables, reason = "only Linux has the option"))]
pub fn shorten_retransmission_timeout(socket: &Socket) {
    #[cfg(target_os = "linux")]
    optional("TCP_RTO_MIN_US", replace_default_rto_min(socket));
}

#[cfg(target_os = "linux")]
#[allow(unsafe_code, reason = "neither socket2, rustix nor nix has this option")]
fn replace_default_rto_min(socket: &Socket) -> io::Result<()> {
    use std::os::fd::AsRawFd as _;

    use libc::{IPPROTO_TCP, c_int, socklen_t};

    const TCP_RTO_MIN_US: c_int = 45;
    const DEFAULT_MICROS: c_int = 200_000;
    /// A Linux peer with the default settings delays its acknowledgements by this long. A lower value recovers sooner,
    /// but then retransmits packets that were not lost.
    const MICROS: c_int = 40_000;
    #[allow(clippy::cast_possible_truncation, reason = "the size of an int")]
    const LENGTH: socklen_t = size_of::<c_int>() as socklen_t;

    let check = |status| if status == 0 { Ok(()) } else { Err(io::Error::last_os_error()) };
    let fd = socket.as_raw_fd();
    let (mut micros, mut length): (c_int, socklen_t) = (0, LENGTH);
    let value = (&raw mut micros).cast();
    // SAFETY: the descriptor is borrowed, and the kernel writes at most `length` bytes, which is the size of `micros`.
    check(unsafe { libc::getsockopt(fd, IPPROTO_TCP, TCP_RTO_MIN_US, value, &raw mut length) })?;
    if micros != DEFAULT_MICROS {
        return Ok(());
    }
    let value = std::ptr::from_ref(&MICROS).cast();
    // SAFETY: the descriptor is borrowed, and the kernel reads `LENGTH` bytes, which is the size of `MICROS`.
    check(unsafe { libc::setsockopt(fd, IPPROTO_TCP, TCP_RTO_MIN_US, value, LENGTH) })
}
