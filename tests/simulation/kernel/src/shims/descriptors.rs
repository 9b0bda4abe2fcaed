//! Polling, and the calls that accept both simulated descriptors and real files.

use std::os::fd::{FromRawFd, OwnedFd};
use std::slice;

use libc::{c_int, c_uint, c_ulong, c_void, epoll_event, iovec};

use super::intercept::{intercept, status, unsupported, value};
use super::sockets::{recv, send};
use super::threads::sched_yield;
use crate::heap::untracked;
use crate::model::kernel::{FIRST_DESCRIPTOR, Kernel};
use crate::model::scheduler::Wait;
use crate::runtime::{block, with};
use crate::types::{CONTROLLER, Io, MILLISECOND, NEVER, SysResult};

fn control(kernel: &mut Kernel, fd: c_int, command: c_int, argument: c_int) -> SysResult<c_int> {
    let object = kernel.object(fd)?;
    match command {
        libc::F_DUPFD_CLOEXEC => Ok(kernel.open(kernel.pid(), Some(object))),
        libc::F_GETFD | libc::F_SETFD => Ok(0),
        libc::F_GETFL if kernel.socket(fd).is_ok_and(|socket| !socket.is_nonblocking) => Ok(libc::O_RDWR),
        libc::F_GETFL => Ok(libc::O_RDWR | libc::O_NONBLOCK),
        libc::F_SETFL => {
            kernel.socket(fd)?.is_nonblocking = argument & libc::O_NONBLOCK != 0;
            Ok(0)
        }
        _ => unsupported(format_args!("fcntl({command})")),
    }
}

intercept!(
    fn read(fd: c_int, buffer: *mut c_void, length: usize) -> isize {
        if fd >= FIRST_DESCRIPTOR {
            recv(fd, buffer.cast(), length, 0)
        } else {
            real::read(fd, buffer, length)
        }
    }

    fn write(fd: c_int, buffer: *const c_void, length: usize) -> isize {
        if fd >= FIRST_DESCRIPTOR {
            return send(fd, buffer.cast(), length, 0);
        }
        let position = || {
            let appends = real::fcntl(fd, libc::F_GETFL, 0) & libc::O_APPEND != 0;
            libc::lseek(fd, 0, if appends { libc::SEEK_END } else { libc::SEEK_CUR }) as usize
        };
        let fitting = with(|kernel| kernel.fitting(fd, position, length));
        let written = value(fitting.map(|length| real::write(fd, buffer, length)));
        if written > 0 {
            let bytes = slice::from_raw_parts(buffer.cast::<u8>(), written as usize);
            let offset = || libc::lseek(fd, 0, libc::SEEK_CUR) as usize - bytes.len();
            with(|kernel| kernel.disks.modify(fd, |content| content.write(offset(), bytes)));
        }
        written
    }

    fn writev(fd: c_int, parts: *const iovec, count: c_int) -> isize {
        let mut bytes = Vec::<u8>::new();
        for part in slice::from_raw_parts(parts, count as usize) {
            untracked(|| bytes.extend_from_slice(slice::from_raw_parts(part.iov_base.cast(), part.iov_len)));
        }
        write(fd, bytes.as_ptr().cast(), bytes.len())
    }

    fn sendmsg(fd: c_int, message: *const libc::msghdr, flags: c_int) -> isize {
        writev(fd, (*message).msg_iov, (*message).msg_iovlen as c_int)
    }

    fn close(fd: c_int) -> c_int {
        if fd < FIRST_DESCRIPTOR {
            return if with(|kernel| kernel.disks.close(fd)) { 0 } else { real::close(fd) };
        }
        if let Some(((connection, side), tap)) = with(|kernel| kernel.close(fd).zip(kernel.tap)) {
            untracked(|| tap(connection, side, Io::Closed));
        }
        0
    }

    fn fcntl(fd: c_int, command: c_int, argument: usize) -> c_int {
        if fd >= FIRST_DESCRIPTOR {
            return value(with(|kernel| control(kernel, fd, command, argument as c_int)));
        }
        let result = real::fcntl(fd, command, argument);
        if command == libc::F_DUPFD_CLOEXEC
            && result >= 0
            && let Some(node) = with(|kernel| kernel.disks.node(fd))
        {
            with(|kernel| kernel.disks.opened(kernel.pid(), node, OwnedFd::from_raw_fd(result)));
        }
        result
    }

    fn ioctl(fd: c_int, request: c_ulong, argument: *mut c_int) -> c_int {
        match request {
            _ if fd < FIRST_DESCRIPTOR => real::ioctl(fd, request, argument),
            libc::FIONBIO => {
                fcntl(fd, libc::F_SETFL, if *argument == 0 { 0 } else { libc::O_NONBLOCK as usize })
            }
            _ => unsupported(format_args!("ioctl({request:#x})")),
        }
    }

    fn eventfd(initial: c_uint, flags: c_int) -> c_int {
        with(|kernel| {
            // It survives a kill, because the controller may still hold a waker of the dead process.
            let fd = kernel.open(CONTROLLER, None);
            kernel.eventfds.insert(fd, initial.into());
            fd
        })
    }

    fn epoll_create1(flags: c_int) -> c_int {
        with(|kernel| kernel.open(kernel.pid(), None))
    }

    fn epoll_ctl(epoll: c_int, operation: c_int, fd: c_int, interest: *mut epoll_event) -> c_int {
        status(with(|kernel| {
            let (epoll, object) = (kernel.object(epoll)?, kernel.object(fd)?);
            if operation == libc::EPOLL_CTL_DEL {
                kernel.epolls.remove(object);
            } else if (*interest).events & libc::EPOLLET as u32 == 0 {
                unsupported("level-triggered epoll");
            } else {
                kernel.epolls.watch(epoll, object, *interest);
                kernel.notify(object);
            }
            Ok(())
        }))
    }

    fn epoll_wait(fd: c_int, events: *mut epoll_event, capacity: c_int, millis: c_int) -> c_int {
        let Ok(epoll) = with(|kernel| kernel.object(fd)) else { return status(Err(libc::EBADF)) };
        let deadline =
            if millis < 0 { NEVER } else { with(|kernel| kernel.deadline(millis as u64 * MILLISECOND)) };
        // An event loop that always has work must not starve the other threads.
        if millis == 0 || with(|kernel| kernel.epolls.has_edges(epoll)) {
            sched_yield();
        }
        loop {
            let mut count = 0;
            let now = with(|kernel| {
                while count < capacity
                    && let Some(event) = kernel.next_event(epoll)
                {
                    events.add(count as usize).write(event);
                    count += 1;
                }
                kernel.now
            });
            if count > 0 || now >= deadline {
                return count;
            }
            block(Wait::Object(epoll), deadline);
        }
    }

    fn poll(descriptors: *mut libc::pollfd, count: libc::nfds_t, millis: c_int) -> c_int {
        unsupported("poll")
    }

    fn readv(fd: c_int, parts: *const iovec, count: c_int) -> isize {
        unsupported("readv")
    }
);
