//! The ops of each direction, and how their headers and text are parsed.

use crate::error::{DecodeError, Malformed};
use crate::extensions::Extensions;
use crate::frame::{ClientFrame, ServerFrame};
use crate::key::Key;
use crate::limits::LEASE_SECS;
use crate::message::{ClientMessage, ServerMessage};
use crate::request::RequestFrame;
use crate::response::{RejectCode, ResponseFrame};
use crate::value::Value;

mod sealed {
    pub trait Sealed {}
    impl Sealed for super::ClientToServer {}
    impl Sealed for super::ServerToClient {}
    impl Sealed for super::ToServer {}
    impl Sealed for super::ToClient {}
    impl Sealed for super::Requests {}
    impl Sealed for super::Responses {}
}

/// The direction of a stream, which determines its frame type.
pub trait Direction: sealed::Sealed {
    /// The frame type, which borrows from the input.
    type Frame<'a>: Copy;

    /// Returns the header length of `op`, or `None` if this direction has no such op.
    #[doc(hidden)]
    fn header_bytes(op: u8, extensions: Extensions) -> Option<usize>;

    /// Parses a frame. `header` has exactly the length that `header_bytes` returned.
    #[doc(hidden)]
    fn read<'a>(op: u8, header: &[u8], text: &'a [u8]) -> Result<Self::Frame<'a>, DecodeError>;
}

/// From client to server, up to extension 1.
#[derive(Clone, Copy, Debug)]
pub enum ClientToServer {}

/// From server to client, up to extension 1.
#[derive(Clone, Copy, Debug)]
pub enum ServerToClient {}

/// From client to server, up to extension 3.
#[derive(Clone, Copy, Debug)]
pub enum ToServer {}

/// From server to client, up to extension 3.
#[derive(Clone, Copy, Debug)]
pub enum ToClient {}

/// From client to server, with every extension.
#[derive(Clone, Copy, Debug)]
pub enum Requests {}

/// From server to client, with every extension.
#[derive(Clone, Copy, Debug)]
pub enum Responses {}

impl Direction for ClientToServer {
    type Frame<'a> = ClientFrame<'a>;

    fn header_bytes(op: u8, extensions: Extensions) -> Option<usize> {
        match op {
            b'A' => Some(10),
            b'R' => Some(8),
            b'C' | b'P' | b'V' if extensions.has(Extensions::FIRST) => Some(8),
            _ => None,
        }
    }

    fn read<'a>(op: u8, header: &[u8], text: &'a [u8]) -> Result<ClientFrame<'a>, DecodeError> {
        if op == b'A' {
            let (wait, lease) = (header[0], lease(header[1])?);
            return Ok(ClientFrame::Acquire { wait, lease, owner: u64_at(header, 2), key: key(text)? });
        }
        let (number, key) = (u64_at(header, 0), key(text)?);
        Ok(match op {
            b'R' => ClientFrame::Release { token: number, key },
            b'C' => ClientFrame::Cancel { owner: number, key },
            b'P' => ClientFrame::Place { owner: number, key },
            b'V' => ClientFrame::Verify { owner: number, key },
            _ => return Err(Malformed::BadOp(op).into()),
        })
    }
}

impl Direction for ServerToClient {
    type Frame<'a> = ServerFrame<'a>;

    fn header_bytes(op: u8, extensions: Extensions) -> Option<usize> {
        match op {
            b'A' => Some(16),
            b'G' if extensions.has(Extensions::FIRST) => Some(20),
            b'P' if extensions.has(Extensions::FIRST) => Some(16),
            b'T' | b'B' | b'R' | b'N' => Some(8),
            b'M' | b'L' | b'E' => Some(0),
            _ => None,
        }
    }

    fn read<'a>(op: u8, header: &[u8], text: &'a [u8]) -> Result<ServerFrame<'a>, DecodeError> {
        match op {
            b'M' => return Ok(ServerFrame::Moved { address: address(op, text)? }),
            b'L' => return Ok(ServerFrame::Leader { address: address(op, text)? }),
            b'E' => return Ok(ServerFrame::Error { reason: reason(text)? }),
            _ => {}
        }
        let (number, key) = (u64_at(header, 0), key(text)?);
        Ok(match op {
            b'A' => ServerFrame::Granted { token: number, owner: u64_at(header, 8), key },
            b'G' => ServerFrame::GrantedUntil {
                token: number,
                owner: u64_at(header, 8),
                ends_ms: u32_at(header, 16),
                key,
            },
            b'P' => ServerFrame::Place {
                owner: number,
                place: u32_at(header, 8),
                waiters: u32_at(header, 12),
                key,
            },
            b'T' => ServerFrame::TimedOut { owner: number, key },
            b'B' => ServerFrame::Busy { owner: number, key },
            b'R' => ServerFrame::Released { token: number, key },
            b'N' => ServerFrame::NotHeld { token: number, key },
            _ => return Err(Malformed::BadOp(op).into()),
        })
    }
}

impl Direction for ToServer {
    type Frame<'a> = ClientMessage<'a>;

    fn header_bytes(op: u8, extensions: Extensions) -> Option<usize> {
        match op {
            b'W' if extensions.has(Extensions::PLACES) => Some(9),
            b'K' if extensions.has(Extensions::RENEWALS) => Some(9),
            _ => ClientToServer::header_bytes(op, extensions),
        }
    }

    #[inline]
    fn read<'a>(op: u8, header: &[u8], text: &'a [u8]) -> Result<ClientMessage<'a>, DecodeError> {
        match op {
            b'W' => {
                let lease = lease(header[0])?;
                Ok(ClientMessage::Attach { lease, owner: u64_at(header, 1), key: key(text)? })
            }
            b'K' => {
                let lease = lease(header[0])?;
                Ok(ClientMessage::Renew { lease, token: u64_at(header, 1), key: key(text)? })
            }
            _ => ClientToServer::read(op, header, text).map(ClientMessage::Frame),
        }
    }
}

impl Direction for ToClient {
    type Frame<'a> = ServerMessage<'a>;

    fn header_bytes(op: u8, extensions: Extensions) -> Option<usize> {
        match op {
            b'W' | b'U' if extensions.has(Extensions::PLACES) => Some(8),
            b'K' if extensions.has(Extensions::RENEWALS) => Some(12),
            _ => ServerToClient::header_bytes(op, extensions),
        }
    }

    #[inline]
    fn read<'a>(op: u8, header: &[u8], text: &'a [u8]) -> Result<ServerMessage<'a>, DecodeError> {
        match op {
            b'W' => Ok(ServerMessage::Elsewhere { owner: u64_at(header, 0), key: key(text)? }),
            b'U' => Ok(ServerMessage::Unknown { owner: u64_at(header, 0), key: key(text)? }),
            b'K' => Ok(ServerMessage::Renewed {
                token: u64_at(header, 0),
                ends_ms: u32_at(header, 8),
                key: key(text)?,
            }),
            _ => ServerToClient::read(op, header, text).map(ServerMessage::Frame),
        }
    }
}

impl Direction for Requests {
    type Frame<'a> = RequestFrame<'a>;

    fn header_bytes(op: u8, extensions: Extensions) -> Option<usize> {
        match op {
            b'S' if extensions.has(Extensions::SHARES) => Some(12),
            b'X' if extensions.has(Extensions::SHARES) => Some(11),
            b'D' if extensions.has(Extensions::ELECTIONS) => Some(8),
            b'O' if extensions.has(Extensions::ELECTIONS) => Some(17),
            _ => ToServer::header_bytes(op, extensions),
        }
    }

    #[inline]
    fn read<'a>(op: u8, header: &[u8], text: &'a [u8]) -> Result<RequestFrame<'a>, DecodeError> {
        Ok(match op {
            b'S' => {
                let (wait, lease, limit) = (header[0], lease(header[1])?, u16_at(header, 10));
                if limit == 0 {
                    return Err(DecodeError::BadLimit { op, limit });
                }
                RequestFrame::Acquire { wait, lease, owner: u64_at(header, 2), limit, key: key(text)? }
            }
            b'X' => {
                let (wait, limit) = (header[0], u16_at(header, 9));
                if limit == 1 {
                    return Err(DecodeError::BadLimit { op, limit });
                }
                RequestFrame::ExtendWait { wait, owner: u64_at(header, 1), limit, key: key(text)? }
            }
            b'D' => {
                let (key, value) = key_and_value(text)?;
                let value =
                    Value::from_bytes(key, value.unwrap_or_default()).map_err(DecodeError::BadValue)?;
                RequestFrame::Declare { token: u64_at(header, 0), key, value }
            }
            b'O' => RequestFrame::Observe {
                wait: header[0],
                id: u64_at(header, 1),
                seen: u64_at(header, 9),
                key: key(text)?,
            },
            _ => RequestFrame::Message(ToServer::read(op, header, text)?),
        })
    }
}

impl Direction for Responses {
    type Frame<'a> = ResponseFrame<'a>;

    fn header_bytes(op: u8, extensions: Extensions) -> Option<usize> {
        match op {
            b'S' if extensions.has(Extensions::SHARES) => Some(32),
            b'X' if extensions.has(Extensions::SHARES) => Some(16),
            b'F' if extensions.has(Extensions::SHARES) => Some(10),
            b'D' if extensions.has(Extensions::ELECTIONS) => Some(8),
            b'O' if extensions.has(Extensions::ELECTIONS) => Some(24),
            b'Z' if extensions.has(Extensions::REVOCATIONS) => Some(8),
            _ => ToClient::header_bytes(op, extensions),
        }
    }

    #[inline]
    fn read<'a>(op: u8, header: &[u8], text: &'a [u8]) -> Result<ResponseFrame<'a>, DecodeError> {
        Ok(match op {
            b'S' => ResponseFrame::ShareGranted {
                token: u64_at(header, 0),
                owner: u64_at(header, 8),
                ends_ms: u32_at(header, 16),
                generation: u64_at(header, 20),
                slot: u16_at(header, 28),
                limit: u16_at(header, 30),
                key: key(text)?,
            },
            b'X' => ResponseFrame::WaitExtended {
                owner: u64_at(header, 0),
                position: u32_at(header, 8),
                waiters: u32_at(header, 12),
                key: key(text)?,
            },
            b'F' => ResponseFrame::Rejected {
                op: header[0],
                code: RejectCode(header[1]),
                id: u64_at(header, 2),
                key: key(text)?,
            },
            b'D' => ResponseFrame::Declared { token: u64_at(header, 0), key: key(text)? },
            b'O' => {
                let (key, value) = key_and_value(text)?;
                let value = value.map(|value| Value::from_bytes(key, value)).transpose();
                ResponseFrame::Observed {
                    id: u64_at(header, 0),
                    token: u64_at(header, 8),
                    holders: u32_at(header, 16),
                    waiters: u32_at(header, 20),
                    key,
                    value: value.map_err(|_| Malformed::BadText('O'))?,
                }
            }
            b'Z' if text.is_empty() => ResponseFrame::Revoked { token: u64_at(header, 0) },
            b'Z' => return Err(Malformed::BadText('Z').into()),
            _ => ResponseFrame::Message(ToClient::read(op, header, text)?),
        })
    }
}

fn lease(secs: u8) -> Result<u8, Malformed> {
    if LEASE_SECS.contains(&secs) { Ok(secs) } else { Err(Malformed::BadLease(secs)) }
}

fn key(text: &[u8]) -> Result<Key<'_>, Malformed> {
    Key::from_bytes(text).map_err(Malformed::BadKey)
}

/// Splits `key` or `key SP value`, and validates the key.
fn key_and_value(text: &[u8]) -> Result<(Key<'_>, Option<&[u8]>), Malformed> {
    let mut parts = text.splitn(2, |&byte| byte == b' ');
    Ok((key(parts.next().unwrap_or_default())?, parts.next()))
}

fn address(op: u8, text: &[u8]) -> Result<&str, Malformed> {
    std::str::from_utf8(text).map_err(|_| Malformed::BadText(char::from(op)))
}

fn reason(text: &[u8]) -> Result<&str, Malformed> {
    let is_valid = !text.is_empty() && text.iter().all(|byte| matches!(byte, b'a'..=b'z' | b'_'));
    if is_valid { address(b'E', text) } else { Err(Malformed::BadText('E')) }
}

fn u64_at(header: &[u8], at: usize) -> u64 {
    let mut bytes = [0; 8];
    bytes.copy_from_slice(&header[at..at + 8]);
    u64::from_be_bytes(bytes)
}

fn u32_at(header: &[u8], at: usize) -> u32 {
    let mut bytes = [0; 4];
    bytes.copy_from_slice(&header[at..at + 4]);
    u32::from_be_bytes(bytes)
}

fn u16_at(header: &[u8], at: usize) -> u16 {
    u16::from_be_bytes([header[at], header[at + 1]])
}
