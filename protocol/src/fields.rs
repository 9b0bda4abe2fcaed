//! Encodes and parses the fields that requests and responses share. Numbers are big-endian.

use crate::error::Malformed;
use crate::key::Key;
use crate::value::Value;

pub(crate) fn one_number(out: &mut Vec<u8>, op: u8, number: u64, key: Key<'_>) {
    out.push(op);
    out.extend_from_slice(&number.to_be_bytes());
    end(out, key.as_str());
}

pub(crate) fn two_numbers(out: &mut Vec<u8>, op: u8, first: u64, second: u64) {
    out.push(op);
    out.extend_from_slice(&first.to_be_bytes());
    out.extend_from_slice(&second.to_be_bytes());
}

pub(crate) fn end(out: &mut Vec<u8>, text: &str) {
    out.extend_from_slice(text.as_bytes());
    out.push(b'\n');
}

/// Ends a frame with `key`, or `key SP value`.
pub(crate) fn end_with_value(out: &mut Vec<u8>, key: Key<'_>, value: Option<Value<'_>>) {
    out.extend_from_slice(key.as_bytes());
    if let Some(value) = value {
        out.push(b' ');
        out.extend_from_slice(value.as_bytes());
    }
    out.push(b'\n');
}

#[inline]
pub(crate) fn key(text: &[u8]) -> Result<Key<'_>, Malformed> {
    Key::from_bytes(text).map_err(Malformed::BadKey)
}

/// Splits `key` or `key SP value`, and validates the key.
pub(crate) fn key_and_value(text: &[u8]) -> Result<(Key<'_>, Option<&[u8]>), Malformed> {
    let mut parts = text.splitn(2, |&byte| byte == b' ');
    Ok((key(parts.next().unwrap_or_default())?, parts.next()))
}

#[inline]
pub(crate) fn u64_at(header: &[u8], at: usize) -> u64 {
    let mut bytes = [0; 8];
    bytes.copy_from_slice(&header[at..at + 8]);
    u64::from_be_bytes(bytes)
}

#[inline]
pub(crate) fn u32_at(header: &[u8], at: usize) -> u32 {
    let mut bytes = [0; 4];
    bytes.copy_from_slice(&header[at..at + 4]);
    u32::from_be_bytes(bytes)
}

#[inline]
pub(crate) fn u16_at(header: &[u8], at: usize) -> u16 {
    u16::from_be_bytes([header[at], header[at + 1]])
}
