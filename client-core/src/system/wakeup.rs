//! A descriptor that another thread can make readable, to wake an event loop.

use std::io;

#[cfg(unix)]
pub(crate) use pipe::Wakeup;
#[cfg(windows)]
pub(crate) use sockets::Wakeup;

#[cfg(unix)]
mod pipe {
    use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd};

    use super::io;
    use crate::system::descriptors::above_standard;

    /// Accessed through rustix, because the C library's `read` and `write` are cancellation points.
    pub(crate) struct Wakeup {
        reader: io::PipeReader,
        writer: io::PipeWriter,
    }

    impl Wakeup {
        pub(crate) fn new() -> io::Result<Self> {
            let (reader, writer) = above_standard(io::pipe)?;
            rustix::io::ioctl_fionbio(&reader, true)?;
            rustix::io::ioctl_fionbio(&writer, true)?;
            Ok(Self { reader, writer })
        }

        pub(crate) fn descriptor(&self) -> i32 {
            self.reader.as_raw_fd()
        }

        pub(crate) fn set(&self) {
            // The write fails only if the pipe is full, and then it is already readable.
            let _ = rustix::io::write(&self.writer, &[1]);
        }

        pub(crate) fn clear(&self) {
            let mut bytes = [0; 64];
            while rustix::io::read(&self.reader, &mut bytes).is_ok_and(|count| count == bytes.len()) {}
        }
    }

    impl AsFd for Wakeup {
        fn as_fd(&self) -> BorrowedFd<'_> {
            self.reader.as_fd()
        }
    }
}

#[cfg(windows)]
mod sockets {
    use std::io::{Read as _, Write as _};
    use std::net::{Ipv4Addr, TcpListener, TcpStream};
    use std::os::windows::io::AsRawSocket as _;
    use std::thread;
    use std::time::Duration;

    use super::io;

    /// A loopback connection, because `select` and `WSAPoll` accept only sockets.
    pub(crate) struct Wakeup {
        reader: TcpStream,
        writer: TcpStream,
        descriptor: i32,
    }

    impl Wakeup {
        pub(crate) fn new() -> io::Result<Self> {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
            let reader = TcpStream::connect(listener.local_addr()?)?;
            // Another process can have connected first. The backlog bounds this loop.
            let writer = loop {
                let (writer, peer) = listener.accept()?;
                if peer == reader.local_addr()? {
                    break writer;
                }
            };
            reader.set_nonblocking(true)?;
            writer.set_nonblocking(true)?;
            writer.set_nodelay(true)?;
            // A socket is a kernel handle, of which only the low 32 bits are significant.
            let descriptor = reader.as_raw_socket().try_into().map_err(io::Error::other)?;
            Ok(Self { reader, writer, descriptor })
        }

        pub(crate) const fn descriptor(&self) -> i32 {
            self.descriptor
        }

        pub(crate) fn set(&self) {
            // The write fails only if the buffer is full, and then the reader is already readable.
            let _ = (&self.writer).write(&[1]);
        }

        pub(crate) fn clear(&self) {
            let mut bytes = [0; 64];
            loop {
                match (&self.reader).read(&mut bytes) {
                    Ok(count) if count == bytes.len() => {}
                    Ok(1..) => return,
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                    // A firewall or VPN has closed the connection, so it stays readable. The caller must not spin.
                    Ok(0) | Err(_) => return thread::sleep(Duration::from_millis(1)),
                }
            }
        }
    }
}
