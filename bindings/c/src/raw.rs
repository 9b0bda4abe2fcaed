//! Conversion of raw C arguments.

#![allow(unsafe_code, reason = "pointers of the caller are followed here")]

use std::ffi::{CStr, c_char};
use std::slice;
use std::time::Duration;

use ticketing::embed::MULTI_LOCK_KEYS;
use ticketing_protocol::limits::MAX_KEY_BYTES;

use crate::failure::Failure;

/// No certificate or secret is this large; a greater length is probably uninitialized.
const MAX_BYTES: usize = 16 << 20;

/// An output argument, zeroed until there is a result.
pub(crate) struct Out<T>(*mut T);

impl<T: Default> Out<T> {
    /// # Safety
    /// The pointer is NULL or valid for writes until the call returns.
    pub(crate) unsafe fn new(to: *mut T, name: &str) -> Result<Self, Failure> {
        if to.is_null() {
            return Err(Failure::null(name));
        }
        let out = Self(to);
        out.set(T::default());
        Ok(out)
    }

    pub(crate) fn set(&self, value: T) {
        // SAFETY: non-NULL and valid for writes; see `new`.
        unsafe { self.0.write_unaligned(value) }
    }
}

/// Reads bytes from a pointer and length. NULL is the empty slice.
///
/// # Safety
/// The bytes are valid for reads for as long as the result is used.
pub(crate) unsafe fn bytes<'a>(from: *const u8, len: usize, name: &str) -> Result<&'a [u8], Failure> {
    match (from.is_null(), len) {
        (_, 0) => Ok(&[]),
        (true, _) => Err(Failure::null(name)),
        (false, len) if len > MAX_BYTES => {
            Err(Failure::invalid(format!("{name} is too long: {len} bytes, maximum {MAX_BYTES}")))
        }
        // SAFETY: non-NULL, and the caller guarantees `len` bytes.
        (false, len) => Ok(unsafe { slice::from_raw_parts(from, len) }),
    }
}

/// Reads a key. An overlong key is rejected without being read, so a grossly wrong length cannot cause
/// an out-of-bounds read.
///
/// # Safety
/// As for [`bytes`].
pub(crate) unsafe fn key<'a>(from: *const c_char, len: usize) -> Result<&'a str, Failure> {
    if len > MAX_KEY_BYTES {
        return Err(Failure::invalid(format!(
            "the key has {len} bytes; at most {MAX_KEY_BYTES} are allowed"
        )));
    }
    if from.is_null() {
        return Err(Failure::null("key"));
    }
    // SAFETY: guaranteed by the caller.
    let bytes = unsafe { bytes(from.cast(), len, "key") }?;
    str::from_utf8(bytes).map_err(|error| {
        Failure::invalid(format!("the key is not valid UTF-8 at offset {}", error.valid_up_to()))
    })
}

/// Reads keys that either have explicit lengths or are NUL-terminated.
///
/// # Safety
/// `from` and `lens` are NULL, or have `count` elements that are valid for reads for as long as the
/// result is used.
pub(crate) unsafe fn keys<'a>(
    from: *const *const c_char,
    lens: *const usize,
    count: usize,
) -> Result<Vec<&'a str>, Failure> {
    if !MULTI_LOCK_KEYS.contains(&count) {
        // No pointer is dereferenced: the core rejects the key count.
        return Ok(vec![""; count.min(MULTI_LOCK_KEYS.end() + 1)]);
    }
    if from.is_null() {
        return Err(Failure::null("keys"));
    }
    let read = |index: usize| {
        // SAFETY: the caller guarantees that both arrays have `count` readable elements.
        let (from, len) = unsafe {
            let len = if lens.is_null() { None } else { Some(lens.add(index).read_unaligned()) };
            (from.add(index).read_unaligned(), len)
        };
        let key = match len {
            // SAFETY: valid for `len` bytes.
            Some(len) => unsafe { key(from, len) },
            // SAFETY: a NUL-terminated string.
            None => unsafe { text(from, "key") }.and_then(|key| key.ok_or_else(|| Failure::null("key"))),
        };
        key.map_err(|failure| Failure { message: format!("keys[{index}]: {}", failure.message), ..failure })
    };
    (0..count).map(read).collect()
}

/// Reads a NUL-terminated string; `None` for NULL.
///
/// # Safety
/// The pointer is NULL, or a NUL-terminated string that lives as long as the result is used.
pub(crate) unsafe fn text<'a>(from: *const c_char, name: &str) -> Result<Option<&'a str>, Failure> {
    if from.is_null() {
        return Ok(None);
    }
    // SAFETY: guaranteed by the caller.
    let text = unsafe { CStr::from_ptr(from) }.to_str();
    text.map(Some).map_err(|_| Failure::invalid(format!("{name} is not valid UTF-8")))
}

/// Converts seconds to a duration, rounding up to a nanosecond so that the core can round up to a
/// second. An overflow saturates to the maximum, which the core rejects where it matters.
pub(crate) fn seconds(secs: f64, name: &str) -> Result<Duration, Failure> {
    if !secs.is_finite() || secs < 0.0 {
        return Err(Failure::invalid(format!("{name} is {secs}; it must be a number of seconds, 0 or more")));
    }
    let nearest = Duration::try_from_secs_f64(secs).unwrap_or(Duration::MAX);
    Ok(if nearest.as_secs_f64() < secs { nearest.saturating_add(Duration::from_nanos(1)) } else { nearest })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::{TICKETING_INVALID_INPUT, TICKETING_NULL_ARGUMENT};

    #[test]
    fn seconds_are_never_clamped_and_never_shortened() {
        for bad in [f64::NAN, f64::INFINITY, f64::NEG_INFINITY, -0.001, -1.0] {
            assert_eq!(
                seconds(bad, "wait").err().map(|failure| failure.status),
                Some(TICKETING_INVALID_INPUT)
            );
        }
        assert_eq!(seconds(1e300, "wait").ok(), Some(Duration::MAX));
        assert_eq!(seconds(-0.0, "wait").ok(), Some(Duration::ZERO));
        for given in [1e-12, 0.1, 1.000_000_000_1, 250.0] {
            let read = seconds(given, "wait").ok().unwrap_or_default();
            assert!(read.as_secs_f64() >= given, "{given}");
        }
    }

    #[test]
    fn a_key_whose_length_is_wrong_is_not_read() {
        let status = |from: *const c_char, len| {
            // SAFETY: valid for one byte; a length above the key limit is rejected without a read.
            unsafe { key(from, len) }.err().map(|failure| failure.status)
        };
        let one = c"k".as_ptr();
        assert_eq!(status(one, 1), None);
        for len in [MAX_KEY_BYTES + 1, usize::MAX, isize::MAX as usize] {
            assert_eq!(status(one, len), Some(TICKETING_INVALID_INPUT));
        }
        assert_eq!(status(std::ptr::null(), 0), Some(TICKETING_NULL_ARGUMENT));
        assert_eq!(status(c"\xff".as_ptr(), 1), Some(TICKETING_INVALID_INPUT));
    }
}
