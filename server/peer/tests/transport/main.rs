//! Black-box tests of the transport, with real sockets, real time and an independent implementation
//! of the wire protocol.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod admission;
mod calls;
mod descriptors;
mod limits;
mod logs;
mod node;
mod reconnect;
mod secrets;
mod tls;
mod wire;
