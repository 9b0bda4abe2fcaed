//! Extensible structs, whose first field is the size that the caller was compiled with.

#![allow(unsafe_code, reason = "memory of the caller is read and written here")]

use std::mem::MaybeUninit;
use std::{ptr, slice};

use crate::failure::Failure;
use crate::status::TICKETING_BUFFER_TOO_SMALL;

/// A sanity limit on the size field.
const MAX_SIZE: usize = 4096;

/// An extensible struct of the C API.
///
/// # Safety
/// The type is `repr(C)`, its first field is its size, and every bit pattern is valid.
pub(crate) unsafe trait Growing: Sized {
    /// The size in the first release, which is all that programs built against it provide.
    const FIRST_SIZE: usize = size_of::<Self>();

    fn size(&mut self) -> &mut usize;
}

/// Reads a caller's struct. A smaller struct comes from an earlier version: its missing fields are zero,
/// meaning unset. A larger one comes from a later version: its unknown fields must be zero.
///
/// # Safety
/// The pointer is NULL, or valid for reading as many bytes as its first field states.
pub(crate) unsafe fn read<T: Growing>(from: *const T, name: &str) -> Result<T, Failure> {
    // SAFETY: guaranteed by the caller.
    let size = unsafe { size(from, name) }?;
    let known = size.min(size_of::<T>());
    // SAFETY: these bytes follow the known fields and lie within the stated size.
    let unknown = unsafe { slice::from_raw_parts(from.cast::<u8>().add(known), size - known) };
    if unknown.iter().any(|byte| *byte != 0) {
        let message = format!("{name} sets a field that this library version does not support");
        return Err(Failure::invalid(message));
    }
    let mut value = MaybeUninit::<T>::zeroed();
    // SAFETY: both structs are at least this large, and every bit pattern is valid.
    Ok(unsafe {
        ptr::copy_nonoverlapping(from.cast::<u8>(), value.as_mut_ptr().cast(), known);
        value.assume_init()
    })
}

/// Fills the known fields of a caller's struct.
///
/// # Safety
/// The pointer is NULL, or valid for reading and writing as many bytes as its first field states.
pub(crate) unsafe fn write<T: Growing>(to: *mut T, mut value: T, name: &str) -> Result<(), Failure> {
    // SAFETY: guaranteed by the caller.
    let size = unsafe { size(to, name) }?;
    *value.size() = size;
    // SAFETY: both structs are at least this large.
    unsafe { ptr::copy_nonoverlapping((&raw const value).cast(), to.cast::<u8>(), size.min(size_of::<T>())) };
    Ok(())
}

/// Fills the known fields of a caller's array of structs. The size of the first element is the stride.
///
/// # Safety
/// The pointer is NULL, or the first element's size field is readable and `room` structs of that size
/// are writable.
pub(crate) unsafe fn write_all<T: Growing>(
    to: *mut T,
    room: usize,
    values: Vec<T>,
    name: &str,
) -> Result<(), Failure> {
    if room < values.len() {
        let message = format!("{name} is too small: capacity {room}, need {}", values.len());
        return Err(Failure::new(TICKETING_BUFFER_TOO_SMALL, message));
    }
    // SAFETY: guaranteed by the caller.
    let size = unsafe { size(to, name) }?;
    for (index, mut value) in values.into_iter().enumerate() {
        *value.size() = size;
        // SAFETY: the index is below `room`, and both structs are at least this large.
        unsafe {
            let to = to.cast::<u8>().add(index * size);
            ptr::copy_nonoverlapping((&raw const value).cast(), to, size.min(size_of::<T>()));
        }
    }
    Ok(())
}

/// Returns the size that the caller's struct states.
///
/// # Safety
/// The pointer is NULL or its first field can be read.
unsafe fn size<T: Growing>(at: *const T, name: &str) -> Result<usize, Failure> {
    if at.is_null() {
        return Err(Failure::null(name));
    }
    // SAFETY: guaranteed by the caller.
    let size = unsafe { at.cast::<usize>().read_unaligned() };
    if (T::FIRST_SIZE..=MAX_SIZE).contains(&size) {
        Ok(size)
    } else {
        Err(Failure::invalid(format!(
            "{name}->size is {size}; set it to sizeof *{name}, which is {} in this version of the library",
            size_of::<T>()
        )))
    }
}
