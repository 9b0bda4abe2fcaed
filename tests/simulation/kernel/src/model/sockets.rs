//! The socket calls. A call that would block fails with `EAGAIN`.

use std::collections::VecDeque;
use std::hash::Hasher;
use std::net::{Ipv4Addr, SocketAddrV4};

use libc::{EADDRINUSE, EADDRNOTAVAIL, EAGAIN, ENETUNREACH, ENOTCONN, ENOTSOCK};
use rand::rngs::StdRng;

use super::kernel::Kernel;
use super::network::Socket;
use super::tcp::{Endpoint, Options};
use crate::types::{ConnId, Connection, Host, Side, SysResult};

const FIRST_EPHEMERAL_PORT: u16 = 1 << 15;

impl Kernel {
    pub(crate) fn open_socket(&mut self, flags: i32) -> i32 {
        let fd = self.open(self.pid(), None);
        let socket = Socket {
            is_nonblocking: flags & libc::SOCK_NONBLOCK != 0,
            local: SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0),
            host: self.process().host,
            options: Options::default(),
            stream: None,
            backlog: VecDeque::new(),
        };
        self.network.sockets.insert(fd, socket);
        fd
    }

    pub(crate) fn socket(&mut self, fd: i32) -> SysResult<&mut Socket> {
        self.network.sockets.get_mut(&self.object(fd)?).ok_or(ENOTSOCK)
    }

    pub(crate) fn connection(&mut self, fd: i32) -> SysResult<(Connection, Side)> {
        let (id, side) = self.socket(fd)?.stream.ok_or(ENOTCONN)?;
        Ok((self.network.connections[&id].info, side))
    }

    pub(crate) fn endpoint<R>(
        &mut self,
        fd: i32,
        change: impl FnOnce(&mut Endpoint, &mut StdRng) -> R,
    ) -> SysResult<R> {
        let (id, side) = self.socket(fd)?.stream.ok_or(ENOTCONN)?;
        self.network.update(id, self.now, |tcp, rng| change(&mut tcp[side], rng)).ok_or(ENOTCONN)
    }

    /// The newest host with this address, so that a test can replace a machine.
    fn resolve(&self, ip: Ipv4Addr) -> Option<Host> {
        if ip.is_unspecified() || ip == Ipv4Addr::LOCALHOST {
            return Some(self.process().host);
        }
        self.machines.iter().rposition(|machine| machine.ip == ip).map(Host)
    }

    pub(crate) fn bind(&mut self, fd: i32, mut address: SocketAddrV4) -> SysResult<()> {
        let host =
            self.resolve(*address.ip()).filter(|&host| host == self.process().host).ok_or(EADDRNOTAVAIL)?;
        let mut ports = match address.port() {
            0 => FIRST_EPHEMERAL_PORT..=u16::MAX,
            port => port..=port,
        };
        let bound =
            || self.network.sockets.values().filter(|socket| socket.host == host && socket.stream.is_none());
        address.set_port(
            ports.find(|&port| bound().all(|socket| socket.local.port() != port)).ok_or(EADDRINUSE)?,
        );
        self.socket(fd)?.local = address;
        Ok(())
    }

    pub(crate) fn listen(&mut self, fd: i32) -> SysResult<()> {
        let &mut Socket { host, local, .. } = self.socket(fd)?;
        self.network.listeners.insert((host, local.port()), self.object(fd)?);
        Ok(())
    }

    pub(crate) fn connect(&mut self, fd: i32, address: SocketAddrV4) -> SysResult<()> {
        let &mut Socket { host, options, .. } = self.socket(fd)?;
        let server = self.resolve(*address.ip()).ok_or(ENETUNREACH)?;
        let id = self.network.connect(host, server, address.port());
        self.attach(fd, id, Side::Client, options)
    }

    pub(crate) fn accept(&mut self, listener: i32, flags: i32) -> SysResult<i32> {
        loop {
            let socket = self.socket(listener)?;
            let (id, options) = (socket.backlog.pop_front().ok_or(EAGAIN)?, socket.options);
            // The connection may have been reset while it was in the backlog.
            if self.network.connections.contains_key(&id) {
                let fd = self.open_socket(flags);
                return self.attach(fd, id, Side::Server, options).map(|()| fd);
            }
        }
    }

    fn attach(&mut self, fd: i32, id: ConnId, side: Side, options: Options) -> SysResult<()> {
        let (object, local) = (self.object(fd)?, self.address(self.network.connections[&id].info, side));
        let socket = self.socket(fd)?;
        (socket.stream, socket.local) = (Some((id, side)), local);
        self.endpoint(fd, |end, _| (end.socket, end.options) = (Some(object), options))
    }

    fn address(&self, connection: Connection, side: Side) -> SocketAddrV4 {
        let (host, port) = match side {
            Side::Client => (connection.client, FIRST_EPHEMERAL_PORT | connection.id.0 as u16),
            Side::Server => (connection.server, connection.port),
        };
        SocketAddrV4::new(self.machines[host.0].ip, port)
    }

    pub(crate) fn peer_address(&mut self, fd: i32) -> SysResult<SocketAddrV4> {
        self.connection(fd).map(|(connection, side)| self.address(connection, side.peer()))
    }

    pub(crate) fn options(&mut self, fd: i32) -> SysResult<&mut Options> {
        match self.socket(fd)?.stream {
            Some((id, side)) => Ok(&mut self.network.connections.get_mut(&id).ok_or(ENOTCONN)?[side].options),
            None => Ok(&mut self.socket(fd)?.options),
        }
    }

    pub(crate) fn send(&mut self, fd: i32, bytes: &[u8]) -> SysResult<usize> {
        let object = self.object(fd)?;
        if let Some(counter) = self.eventfds.get_mut(&object) {
            *counter += u64::from_ne_bytes(bytes.try_into().or(Err(libc::EINVAL))?);
            self.notify(object);
            return Ok(bytes.len());
        }
        let length = self.endpoint(fd, |end, rng| end.write(bytes, rng))??;
        self.digest.write(&bytes[..length]);
        Ok(length)
    }

    pub(crate) fn receive(&mut self, fd: i32, limit: usize, peek: bool) -> SysResult<Vec<u8>> {
        self.endpoint(fd, |end, rng| end.read(limit, peek, rng))?
    }
}
