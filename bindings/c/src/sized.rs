//! Structs that may grow: each says how large its caller knows it to be.

#![allow(unsafe_code, reason = "memory of the caller is read and written here")]

use std::mem::MaybeUninit;
use std::{ptr, slice};

use crate::failure::Failure;
use crate::status::TICKETING_BUFFER_TOO_SMALL;

/// More was never a size.
const MAX_SIZE: usize = 4096;

/// A struct of the interface.
///
/// # Safety
/// It is `repr(C)`, its first field is its size, and any bytes make one.
pub(crate) unsafe trait Growing: Sized {
    /// How large it was when it was first released: programs of that time bring no more.
    const FIRST_SIZE: usize = size_of::<Self>();

    fn size(&mut self) -> &mut usize;
}

/// Reads a struct of the caller. One that is smaller than ours comes from an earlier
/// version: what it lacks is zero, that is, not asked for. One that is larger comes from
/// a later version: what we do not know in it must be zero.
///
/// # Safety
/// The pointer is NULL, or as many bytes as its first field says can be read.
pub(crate) unsafe fn read<T: Growing>(from: *const T, name: &str) -> Result<T, Failure> {
    // SAFETY: as the caller says.
    let size = unsafe { size(from, name) }?;
    let known = size.min(size_of::<T>());
    // SAFETY: those bytes follow what we know, within its size.
    let unknown = unsafe { slice::from_raw_parts(from.cast::<u8>().add(known), size - known) };
    if unknown.iter().any(|byte| *byte != 0) {
        let message = format!("{name} sets a field that this library version does not support");
        return Err(Failure::invalid(message));
    }
    let mut value = MaybeUninit::<T>::zeroed();
    // SAFETY: both are at least so large, and any bytes are a value.
    Ok(unsafe {
        ptr::copy_nonoverlapping(from.cast::<u8>(), value.as_mut_ptr().cast(), known);
        value.assume_init()
    })
}

/// Fills a struct of the caller, as far as we know it.
///
/// # Safety
/// The pointer is NULL, or as many bytes as its first field says can be read and written.
pub(crate) unsafe fn write<T: Growing>(to: *mut T, mut value: T, name: &str) -> Result<(), Failure> {
    // SAFETY: as the caller says.
    let size = unsafe { size(to, name) }?;
    *value.size() = size;
    // SAFETY: both are at least so large.
    unsafe { ptr::copy_nonoverlapping((&raw const value).cast(), to.cast::<u8>(), size.min(size_of::<T>())) };
    Ok(())
}

/// Fills an array of structs of the caller, as far as we know them. The first says how large each is.
///
/// # Safety
/// The pointer is NULL, or `room` structs as large as the first field of the first one says can be
/// written, and that field can be read.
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
    // SAFETY: as the caller says.
    let size = unsafe { size(to, name) }?;
    for (index, mut value) in values.into_iter().enumerate() {
        *value.size() = size;
        // SAFETY: within the room, and both are at least so large.
        unsafe {
            let to = to.cast::<u8>().add(index * size);
            ptr::copy_nonoverlapping((&raw const value).cast(), to, size.min(size_of::<T>()));
        }
    }
    Ok(())
}

/// How many bytes the caller's struct has, as it says.
///
/// # Safety
/// The pointer is NULL or its first field can be read.
unsafe fn size<T: Growing>(at: *const T, name: &str) -> Result<usize, Failure> {
    if at.is_null() {
        return Err(Failure::null(name));
    }
    // SAFETY: as the caller says.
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
