//! The last failure of each thread.

use std::ffi::{c_char, c_int};
use std::mem::offset_of;
use std::ptr;

use ticketing::TicketError;

use crate::failure::{Failure, LAST, Last};
use crate::guard::guarded;
use crate::raw::Out;
use crate::registry::{UncertainHandle, here};
use crate::sized::{Growing, write};
use crate::status::{self, TICKETING_OK};

/// Details of a thread's last error.
#[repr(C)]
pub struct ErrorInfo {
    /// sizeof(ticketing_error).
    pub size: usize,
    /// The status returned or passed to the callback; 0 if no call has failed.
    pub status: c_int,
    /// For TICKETING_RELEASE_UNCONFIRMED: nonzero if the release may have taken effect, because it
    /// was sent and the response was lost.
    pub may_have_released: c_int,
    /// Nonzero if owner is set.
    pub has_owner: c_int,
    /// Nonzero if token is set.
    pub has_token: c_int,
    /// The acquire's owner ID.
    pub owner: u64,
    /// The fencing token of the failed renewal or release.
    pub token: u64,
    /// The key, or NULL. Valid until the next error on this thread.
    pub key: *const c_char,
    /// The message, with its causes. Never NULL; valid until the next error on this thread.
    pub message: *const c_char,
    /// Number of further errors from the same call, one per lock. See ticketing_last_other.
    pub others: usize,
}

/// Returns the message, with its causes, of the last error on this thread. In a callback, it
/// describes the error status passed in. Never NULL; valid until the next error on this thread.
#[unsafe(no_mangle)]
#[allow(unsafe_code, reason = "exported")]
pub extern "C" fn ticketing_last_message() -> *const c_char {
    last(|last| last.texts.first().map(|texts| texts.message.as_ptr())).unwrap_or(c"".as_ptr())
}

/// Fills *error with the details of the last error on this thread. Set error->size to
/// sizeof(ticketing_error) first.
#[unsafe(no_mangle)]
#[allow(unsafe_code, reason = "exported")]
pub unsafe extern "C" fn ticketing_last_error(error: *mut ErrorInfo) -> c_int {
    guarded(|| {
        let info = last(|last| ErrorInfo::of(last, 0)).unwrap_or_default();
        // SAFETY: NULL, or valid for writing as many bytes as its size field states.
        unsafe { write(error, info, "error") }
    })
}

/// Fills *error with one of the further errors from the last failed multi-lock release or renewal
/// on this thread. Returns TICKETING_INVALID_INPUT unless index is less than the others field from
/// ticketing_last_error.
#[unsafe(no_mangle)]
#[allow(unsafe_code, reason = "exported")]
pub unsafe extern "C" fn ticketing_last_other(index: usize, error: *mut ErrorInfo) -> c_int {
    guarded(|| {
        let info = last(|last| ErrorInfo::of(last, index.checked_add(1)?));
        let info = info
            .ok_or_else(|| Failure::invalid(format!("the last error has no other error at index {index}")))?;
        // SAFETY: NULL, or valid for writing as many bytes as its size field states.
        unsafe { write(error, info, "error") }
    })
}

/// Calls `look` with this thread's last failure.
fn last<R>(look: impl FnOnce(&Last) -> Option<R>) -> Option<R> {
    LAST.try_with(|slot| slot.borrow().as_ref().and_then(look)).ok().flatten()
}

impl ErrorInfo {
    /// Describes the failure itself (number 0) or one of the further errors it contains.
    fn of(last: &Last, number: usize) -> Option<Self> {
        let texts = last.texts.get(number)?;
        let error = last.about.as_ref().map(|about| &*about.error);
        let (status, error) = match number.checked_sub(1) {
            None => (last.status, error),
            Some(other) => {
                let other = error?.others().get(other)?;
                (status::of(other.kind()), Some(other))
            }
        };
        let (owner, token) = (error.and_then(TicketError::owner), error.and_then(TicketError::token));
        Some(Self {
            status,
            may_have_released: error.is_some_and(TicketError::may_have_released).into(),
            has_owner: owner.is_some().into(),
            has_token: token.is_some().into(),
            owner: owner.unwrap_or_default(),
            token: token.unwrap_or_default(),
            key: texts.key.as_ref().map_or(ptr::null(), |key| key.as_ptr()),
            message: texts.message.as_ptr(),
            others: error.map_or(0, |error| error.others().len()),
            ..Self::default()
        })
    }
}

/// The value before any failure.
impl Default for ErrorInfo {
    fn default() -> Self {
        Self {
            size: size_of::<Self>(),
            status: TICKETING_OK,
            may_have_released: 0,
            has_owner: 0,
            has_token: 0,
            owner: 0,
            token: 0,
            key: ptr::null(),
            message: c"".as_ptr(),
            others: 0,
        }
    }
}

/// Captures the acquire behind this thread's last error, which must be TICKETING_INDETERMINATE, for
/// ticketing_verify. Free the handle with ticketing_uncertain_free.
#[unsafe(no_mangle)]
#[allow(unsafe_code, reason = "exported")]
pub unsafe extern "C" fn ticketing_uncertain_keep(uncertain: *mut UncertainHandle) -> c_int {
    guarded(|| {
        // SAFETY: NULL, or valid for writing a handle.
        let out = unsafe { Out::new(uncertain, "uncertain") }?;
        let about = last(|last| last.about.clone()).filter(|about| about.error.is_indeterminate());
        let about = about.ok_or_else(|| {
            Failure::invalid("the last error on this thread is not an indeterminate acquire")
        })?;
        out.set(UncertainHandle { id: here().uncertain.insert(about) });
        Ok(())
    })
}

// SAFETY: `repr(C)`, the size is the first field, and every bit pattern is valid.
#[allow(unsafe_code, reason = "a promise about the layout")]
unsafe impl Growing for ErrorInfo {
    // The first version of the struct ended before this field.
    const FIRST_SIZE: usize = offset_of!(Self, others);

    fn size(&mut self) -> &mut usize {
        &mut self.size
    }
}
