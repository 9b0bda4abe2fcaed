//! Identifiers and units that all layers share.

pub(crate) const MICROSECOND: u64 = 1_000;
pub(crate) const MILLISECOND: u64 = 1_000_000;
pub(crate) const SECOND: u64 = 1_000_000_000;
pub(crate) const NEVER: u64 = u64::MAX;

/// A value or an `errno`.
pub(crate) type SysResult<T> = Result<T, i32>;

/// A socket, epoll instance or eventfd, identified by its first descriptor. Descriptors are never reused.
pub(crate) type ObjectId = i32;

/// A machine with an IP address, clocks and a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Host(pub(crate) usize);

/// A simulated process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Pid(pub(crate) usize);

pub(crate) const CONTROLLER: Pid = Pid(0);

/// The behavior of a name lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lookup {
    /// How long `getaddrinfo` blocks. The default is 1 ms.
    pub time: u64,
    /// Whether it then fails with `EAI_AGAIN`, as when no name server responds.
    pub fails: bool,
}

impl Default for Lookup {
    fn default() -> Self {
        Self { time: MILLISECOND, fails: false }
    }
}

/// A TCP connection. Injecting a fault into a closed connection has no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnId(pub u64);

/// The endpoints of a TCP connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Connection {
    /// Unique within the simulation.
    pub id: ConnId,
    /// The host that connected.
    pub client: Host,
    /// The host that accepted.
    pub server: Host,
    /// The server's port.
    pub port: u16,
}

/// One end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Side {
    /// The end that connected.
    Client,
    /// The end that accepted.
    Server,
}

impl Side {
    pub(crate) const BOTH: [Self; 2] = [Self::Client, Self::Server];

    pub(crate) const fn peer(self) -> Self {
        match self {
            Self::Client => Self::Server,
            Self::Server => Self::Client,
        }
    }
}

/// A completed socket call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Io<'a> {
    /// The send buffer accepted these bytes.
    Wrote(&'a [u8]),
    /// The program consumed these bytes.
    Read(&'a [u8]),
    /// The program closed the socket.
    Closed,
}

pub(crate) type Tap = fn(Connection, Side, Io<'_>);
