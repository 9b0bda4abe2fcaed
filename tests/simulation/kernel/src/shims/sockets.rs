//! TCP sockets over IPv4.

use std::net::SocketAddrV4;
use std::slice;

use libc::{EAGAIN, IPPROTO_TCP, SOL_SOCKET, c_int, sockaddr_in, socklen_t};

use super::intercept::{intercept, status, unsupported, value};
use crate::heap::untracked;
use crate::model::kernel::Kernel;
use crate::model::scheduler::Wait;
use crate::runtime::{block, with};
use crate::types::{CONTROLLER, Io, MILLISECOND, NEVER, SECOND, SysResult};

/// Not in the `libc` crate.
const TCP_RTO_MIN_US: c_int = 45;

const MICROSECOND: u64 = MILLISECOND / 1000;

/// Repeats `call` for as long as it would block, unless the socket is nonblocking.
fn retry<T>(fd: c_int, mut call: impl FnMut(&mut Kernel) -> SysResult<T>) -> SysResult<T> {
    loop {
        match with(&mut call) {
            Err(EAGAIN) if with(|kernel| kernel.socket(fd).is_ok_and(|socket| !socket.is_nonblocking)) => {
                block(Wait::Object(with(|kernel| kernel.object(fd))?), NEVER);
            }
            Err(libc::ENOTSOCK) => unsupported("I/O on a descriptor that is not a TCP socket"),
            result => return result,
        }
    }
}

/// Reports a transfer to the tap, and returns its length.
fn transferred<'a>(fd: c_int, direction: fn(&'a [u8]) -> Io<'a>, bytes: &'a [u8]) -> isize {
    if !bytes.is_empty()
        && let Some((tap, (connection, side))) = with(|kernel| kernel.tap.zip(kernel.connection(fd).ok()))
    {
        untracked(|| tap(connection, side, direction(bytes)));
    }
    bytes.len() as isize
}

fn decode(address: sockaddr_in) -> SocketAddrV4 {
    SocketAddrV4::new(u32::from_be(address.sin_addr.s_addr).into(), u16::from_be(address.sin_port))
}

fn encode(address: SocketAddrV4) -> (sockaddr_in, socklen_t) {
    let sin_addr = libc::in_addr { s_addr: address.ip().to_bits().to_be() };
    let (sin_family, sin_port) = (libc::AF_INET as u16, address.port().to_be());
    (sockaddr_in { sin_family, sin_port, sin_addr, sin_zero: [0; 8] }, size_of::<sockaddr_in>() as socklen_t)
}

fn set_option(kernel: &mut Kernel, fd: c_int, option: (c_int, c_int), words: &[u32]) -> SysResult<()> {
    let number = u64::from(*words.first().ok_or(libc::EINVAL)?);
    let [seconds, millis] = [SECOND, MILLISECOND].map(|unit| kernel.deadline(number * unit) - kernel.now);
    let options = kernel.options(fd)?;
    match option {
        (SOL_SOCKET, libc::SO_KEEPALIVE) => options.keepalive = number != 0,
        (SOL_SOCKET, libc::SO_LINGER) => options.reset_on_close = words == [1, 0],
        (IPPROTO_TCP, libc::TCP_KEEPIDLE) => options.idle = seconds,
        (IPPROTO_TCP, libc::TCP_KEEPINTVL) => options.interval = seconds,
        (IPPROTO_TCP, libc::TCP_KEEPCNT) => options.max_probes = number,
        (IPPROTO_TCP, libc::TCP_USER_TIMEOUT) => options.user_timeout = (number != 0).then_some(millis),
        (IPPROTO_TCP, TCP_RTO_MIN_US) => options.min_backoff = number * MICROSECOND,
        // There is no TIME_WAIT or Nagle's algorithm, and the test sets the buffer sizes.
        (SOL_SOCKET, libc::SO_REUSEADDR | libc::SO_RCVBUF | libc::SO_SNDBUF)
        | (IPPROTO_TCP, libc::TCP_NODELAY | libc::TCP_NOTSENT_LOWAT) => {}
        _ => unsupported(format_args!("setsockopt{option:?}")),
    }
    Ok(())
}

fn get_option(kernel: &mut Kernel, fd: c_int, option: (c_int, c_int)) -> SysResult<c_int> {
    Ok(match option {
        (SOL_SOCKET, libc::SO_ERROR) => {
            kernel.endpoint(fd, |end, _| end.error.take()).ok().flatten().unwrap_or(0)
        }
        (SOL_SOCKET, libc::SO_RCVBUF | libc::SO_SNDBUF) => kernel.network.buffer_bytes as c_int,
        (IPPROTO_TCP, TCP_RTO_MIN_US) if !kernel.network.supports_rto_min => return Err(libc::ENOPROTOOPT),
        (IPPROTO_TCP, TCP_RTO_MIN_US) => (kernel.options(fd)?.min_backoff / MICROSECOND) as c_int,
        _ => unsupported(format_args!("getsockopt{option:?}")),
    })
}

intercept!(
    fn socket(domain: c_int, kind: c_int, protocol: c_int) -> c_int {
        if (domain, kind & !(libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC)) != (libc::AF_INET, libc::SOCK_STREAM)
        {
            unsupported(format_args!("socket({domain}, {kind:#x})"));
        }
        with(|kernel| kernel.open_socket(kind))
    }

    fn socketpair(domain: c_int, kind: c_int, protocol: c_int, pair: *mut [c_int; 2]) -> c_int {
        // Only for tokio's signal handling. That pair carries no data, and is a static that outlives its creator.
        pair.write([(); 2].map(|()| with(|kernel| kernel.open(CONTROLLER, None))));
        0
    }

    fn bind(fd: c_int, address: *const sockaddr_in, length: socklen_t) -> c_int {
        status(with(|kernel| kernel.bind(fd, decode(*address))))
    }

    fn listen(fd: c_int, backlog: c_int) -> c_int {
        status(with(|kernel| kernel.listen(fd)))
    }

    fn connect(fd: c_int, address: *const sockaddr_in, length: socklen_t) -> c_int {
        let result = with(|kernel| kernel.connect(fd, decode(*address)))
            .and_then(|()| retry(fd, |kernel| kernel.endpoint(fd, |end, _| end.connect_result())?));
        status(if result == Err(EAGAIN) { Err(libc::EINPROGRESS) } else { result })
    }

    fn accept4(fd: c_int, address: *mut sockaddr_in, length: *mut socklen_t, flags: c_int) -> c_int {
        let accepted = value(retry(fd, |kernel| kernel.accept(fd, flags)));
        if accepted >= 0 && !address.is_null() {
            getpeername(accepted, address, length);
        }
        accepted
    }

    fn getsockname(fd: c_int, address: *mut sockaddr_in, length: *mut socklen_t) -> c_int {
        status(with(|kernel| kernel.socket(fd).map(|socket| (*address, *length) = encode(socket.local))))
    }

    fn getpeername(fd: c_int, address: *mut sockaddr_in, length: *mut socklen_t) -> c_int {
        status(with(|kernel| kernel.peer_address(fd).map(|peer| (*address, *length) = encode(peer))))
    }

    fn setsockopt(fd: c_int, level: c_int, name: c_int, words: *const u32, length: socklen_t) -> c_int {
        let words = slice::from_raw_parts(words, length as usize / size_of::<u32>());
        status(with(|kernel| set_option(kernel, fd, (level, name), words)))
    }

    fn getsockopt(fd: c_int, level: c_int, name: c_int, result: *mut c_int, length: *mut socklen_t) -> c_int {
        status(with(|kernel| get_option(kernel, fd, (level, name))).map(|value| *result = value))
    }

    fn shutdown(fd: c_int, how: c_int) -> c_int {
        if how != libc::SHUT_WR {
            unsupported("shutdown for reading");
        }
        status(with(|kernel| kernel.endpoint(fd, |end, _| end.shutdown())?))
    }

    fn send(fd: c_int, buffer: *const u8, length: usize, flags: c_int) -> isize {
        let bytes = slice::from_raw_parts(buffer, length);
        value(
            retry(fd, |kernel| kernel.send(fd, bytes)).map(|sent| transferred(fd, Io::Wrote, &bytes[..sent])),
        )
    }

    fn recv(fd: c_int, buffer: *mut u8, length: usize, flags: c_int) -> isize {
        let peek = flags & libc::MSG_PEEK != 0;
        value(retry(fd, |kernel| kernel.receive(fd, length, peek)).map(|bytes| {
            buffer.copy_from_nonoverlapping(bytes.as_ptr(), bytes.len());
            if peek { bytes.len() as isize } else { transferred(fd, Io::Read, &bytes) }
        }))
    }
);
