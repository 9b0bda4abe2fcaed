//! Conversion of raw C arguments. Borrowed results are valid until the exported function returns.

#![deny(unsafe_op_in_unsafe_fn)]

use std::ffi::{CStr, OsString, c_char};
use std::{env, slice};

use ticketing::bridge::{ErrorInfo, MAX_KEY_LIST};
use ticketing_protocol::limits::MAX_KEY_BYTES;

use crate::failure::Failure;
use crate::status::TICKETING_BUFFER_TOO_SMALL;

/// No certificate, secret or name is this large; a greater length is probably uninitialized.
pub(crate) const MAX_BYTES: usize = 16 << 20;

/// An output argument, zeroed until there is a result.
pub(crate) struct Out<T>(*mut T);

impl<T: Default> Out<T> {
    /// The pointer is NULL or valid for writes until the call returns.
    pub(crate) unsafe fn optional(to: *mut T) -> Self {
        Self(to).set(T::default());
        Self(to)
    }

    /// Like `optional`, but rejects NULL.
    pub(crate) unsafe fn new(to: *mut T, name: &str) -> Result<Self, Failure> {
        // SAFETY: guaranteed by the caller.
        if to.is_null() { Err(Failure::null(name)) } else { Ok(unsafe { Self::optional(to) }) }
    }

    pub(crate) fn set(&self, value: T) {
        if !self.0.is_null() {
            // SAFETY: valid for writes; see `optional`.
            unsafe { self.0.write_unaligned(value) }
        }
    }
}

/// Reads an array. An overlong one is rejected unread, so a grossly wrong length cannot cause an
/// out-of-bounds read.
pub(crate) unsafe fn array<'a, T>(
    from: *const T,
    len: usize,
    max: usize,
    name: &str,
) -> Result<&'a [T], Failure> {
    match len {
        0 => Ok(&[]),
        _ if from.is_null() => Err(Failure::null(name)),
        _ if len > max => Err(Failure::invalid(format!("{name} is too long: length {len}, maximum {max}"))),
        // SAFETY: non-NULL, and the caller guarantees `len` elements.
        _ => Ok(unsafe { slice::from_raw_parts(from, len) }),
    }
}

/// Reads a required string that has a length of at most `max`, or else is NUL-terminated.
pub(crate) unsafe fn string(
    from: *const c_char,
    len: Option<usize>,
    max: usize,
    name: &str,
) -> Result<String, Failure> {
    let bytes = match len {
        _ if from.is_null() => return Err(Failure::null(name)),
        // SAFETY: the caller guarantees `len` bytes.
        Some(len) => unsafe { array(from.cast(), len, max, name) }?,
        // SAFETY: the caller guarantees the terminator.
        None => unsafe { CStr::from_ptr(from) }.to_bytes(),
    };
    String::from_utf8(bytes.to_vec()).map_err(|error| {
        Failure::invalid(format!("{name} is not valid UTF-8 at offset {}", error.utf8_error().valid_up_to()))
    })
}

/// Reads a key like a [`string`].
pub(crate) unsafe fn key(from: *const c_char, len: Option<usize>, name: &str) -> Result<String, Failure> {
    // SAFETY: guaranteed by the caller.
    unsafe { string(from, len, MAX_KEY_BYTES, name) }.map_err(|failure| {
        if from.is_null() { failure } else { ErrorInfo::invalid_key(failure.error.message()).into() }
    })
}

/// Reads keys that have explicit lengths or, if `lens` is NULL, are NUL-terminated.
pub(crate) unsafe fn keys(
    from: *const *const c_char,
    lens: *const usize,
    count: usize,
) -> Result<Vec<String>, Failure> {
    let read = |(index, &key): (usize, &*const c_char)| {
        // SAFETY: the caller guarantees `count` lengths, and as many valid keys.
        unsafe {
            let len = (!lens.is_null()).then(|| lens.add(index).read_unaligned());
            self::key(key, len, &format!("keys[{index}]"))
        }
    };
    // SAFETY: the caller guarantees `count` pointers.
    unsafe { array(from, count, MAX_KEY_LIST, "keys") }?.iter().enumerate().map(read).collect()
}

/// Reads a NULL-terminated array of `NAME=value` strings or, if it is NULL, the environment of the process.
pub(crate) unsafe fn environment(from: *const *const c_char) -> Vec<(OsString, OsString)> {
    if from.is_null() {
        return env::vars_os().collect();
    }
    // SAFETY: the caller guarantees the terminator, at which the iteration stops.
    let entries = (0..usize::MAX).map(|index| unsafe { from.add(index).read_unaligned() });
    let split = |entry| {
        // SAFETY: the caller guarantees NUL-terminated strings.
        let mut parts = unsafe { CStr::from_ptr(entry) }.to_bytes().splitn(2, |&byte| byte == b'=');
        let mut next = || os_string(parts.next().unwrap_or_default());
        (next(), next())
    };
    entries.take_while(|entry| !entry.is_null()).map(split).collect()
}

#[cfg(unix)]
fn os_string(bytes: &[u8]) -> OsString {
    std::os::unix::ffi::OsStringExt::from_vec(bytes.to_vec())
}

/// Reads UTF-8. Other text stays invalid, so that the core rejects the variable as it does on Unix.
#[cfg(windows)]
fn os_string(bytes: &[u8]) -> OsString {
    const LONE_SURROGATE: u16 = 0xd800;
    let invalid = |_| std::os::windows::ffi::OsStringExt::from_wide(&[LONE_SURROGATE]);
    str::from_utf8(bytes).map_or_else(invalid, OsString::from)
}

/// Copies text that is shorter than `N` into a NUL-terminated array.
pub(crate) fn char_array<const N: usize>(text: &str) -> [c_char; N] {
    std::array::from_fn(|at| *text.as_bytes().get(at).unwrap_or(&0) as c_char)
}

/// Writes a NUL-terminated string and its length.
pub(crate) unsafe fn write_string(
    (buffer, size, length): (*mut c_char, usize, *mut usize),
    create: impl FnOnce() -> Result<String, Failure>,
) -> Result<(), Failure> {
    // SAFETY: guaranteed by the caller.
    let length = unsafe { Out::new(length, "length") }?;
    let text = create()? + "\0";
    length.set(text.len() - 1);
    if text.len() > size {
        let message = format!("buffer too small: {size} bytes, need {}", text.len());
        return Err(Failure::new(TICKETING_BUFFER_TOO_SMALL, message));
    }
    if buffer.is_null() {
        return Err(Failure::null("buffer"));
    }
    // SAFETY: the buffer has `size` bytes, which is enough for the text.
    unsafe { buffer.cast::<u8>().copy_from_nonoverlapping(text.as_ptr(), text.len()) };
    Ok(())
}
