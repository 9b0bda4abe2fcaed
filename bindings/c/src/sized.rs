//! Extensible structs, whose first field is the size that the caller was compiled with.

#![deny(unsafe_op_in_unsafe_fn)]

use std::mem::MaybeUninit;
use std::{ptr, slice};

use crate::failure::Failure;

/// A sanity limit on the size field.
const MAX_SIZE: usize = 4096;

/// An extensible struct of the C API. A new field must start at or after the previous `size_of`, because the
/// tail padding of an older caller's struct is arbitrary.
///
/// # Safety
/// The type is `repr(C)`, its first field is its size, and every bit pattern is valid.
pub(crate) unsafe trait Extensible: Sized {
    /// The smallest size that a program of this ABI version passes. A struct that gains a field overrides this
    /// with the offset of that field.
    const FIRST_SIZE: usize = size_of::<Self>();
}

/// One struct of the caller, or an array whose stride is the size field of its first element.
pub(crate) struct Structs<T> {
    first: *mut T,
    size: usize,
    name: &'static str,
}

impl<T: Extensible> Structs<T> {
    /// The pointer is NULL or its first field can be read.
    pub(crate) unsafe fn new(first: *const T, name: &'static str) -> Result<Self, Failure> {
        if first.is_null() {
            return Err(Failure::null(name));
        }
        // SAFETY: guaranteed by the caller.
        let size = unsafe { first.cast::<usize>().read_unaligned() };
        if !(T::FIRST_SIZE..=MAX_SIZE).contains(&size) {
            let expected =
                format!("sizeof *{name}, which is {} in this version of the library", size_of::<T>());
            return Err(Failure::invalid(format!("{name}->size is {size}; set it to {expected}")));
        }
        Ok(Self { first: first.cast_mut(), size, name })
    }

    /// Reads an element, which must exist. A smaller struct comes from an earlier version: its missing fields
    /// are zero, meaning unset. A larger one comes from a later version: its unknown fields must be zero.
    pub(crate) unsafe fn read(&self, index: usize) -> Result<T, Failure> {
        let (mut value, known) = (MaybeUninit::<T>::zeroed(), self.size.min(size_of::<T>()));
        // SAFETY: the element has `size` bytes, both structs have `known` bytes, and every bit pattern is valid.
        let (value, unknown) = unsafe {
            let from = self.first.cast::<u8>().add(index * self.size);
            ptr::copy_nonoverlapping(from, value.as_mut_ptr().cast(), known);
            (value.assume_init(), slice::from_raw_parts(from.add(known), self.size - known))
        };
        let unsupported = || format!("{} sets a field that this library version does not support", self.name);
        if unknown.iter().all(|byte| *byte == 0) { Ok(value) } else { Err(Failure::invalid(unsupported())) }
    }

    /// Fills the known fields of an element, which must exist and be writable.
    pub(crate) unsafe fn write(&self, index: usize, value: &T) {
        // SAFETY: the element has `size` bytes and starts with its size field.
        unsafe {
            let to = self.first.cast::<u8>().add(index * self.size);
            ptr::copy_nonoverlapping(ptr::from_ref(value).cast(), to, self.size.min(size_of::<T>()));
            to.cast::<usize>().write_unaligned(self.size);
        }
    }
}
