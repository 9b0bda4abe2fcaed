//! The Ticketing client for C: a conversion layer over `ticketing::bridge`.
//!
//! The user documentation, `include/ticketing.h`, is generated from the doc comments here.
//!
//! * Every operation is a `request::Request`. `dispatch` runs it on the calling thread or with a callback, and
//!   `queue` with a completion queue. Functions such as `ticketing_acquire` only fill in a request. A language
//!   binding runs its requests in `slots`, which need no handles.
//! * A handle is a number that is looked up in `handles`, so a stale or forged one yields a status, never a
//!   dangling pointer.
//! * Each exported function that can fail runs inside `failure::guarded`, which catches panics and defers
//!   `pthread_cancel`.
//! * Only `raw` and `sized` access the caller's memory. Every other unsafe function has one precondition, which
//!   it passes on to them: its pointers are valid as the head of `ticketing.h` defines.

#![allow(unreachable_pub, reason = "exported to C")]
#![allow(unsafe_code, unsafe_op_in_unsafe_fn, clippy::missing_safety_doc, reason = "see the last item above")]

// In the order of the header.
mod status;

mod broker;

mod acquire;
mod election;
mod elector;
mod release;
mod renewal;
mod signals;
mod ticket;

mod error;
mod fencing;
mod grant;

mod dispatch;
mod event;
mod queue;
mod request;
mod slots;
mod telemetry;

mod callback;
mod cancellation;
mod failure;
mod handles;
mod options;
mod raw;
mod sized;
#[cfg(unix)]
mod thread_slot;
mod warnings;

#[cfg(all(test, target_pointer_width = "64"))]
mod tests {
    use crate::sized::Extensible as _;
    use crate::{election, error, event, grant, options, request, telemetry};

    /// Fails if a struct gains a field without an override of `FIRST_SIZE`, which would reject compiled programs.
    #[test]
    fn smallest_accepted_sizes_are_fixed() {
        assert_eq!(options::BrokerOptions::FIRST_SIZE, 200);
        assert_eq!(options::AcquireOptions::FIRST_SIZE, 80);
        assert_eq!(options::CampaignOptions::FIRST_SIZE, 48);
        assert_eq!(grant::Grant::FIRST_SIZE, 208);
        assert_eq!(event::Event::FIRST_SIZE, 288);
        assert_eq!(error::Error::FIRST_SIZE, 96);
        assert_eq!(election::KeyStatus::FIRST_SIZE, 192);
        assert_eq!(telemetry::Record::FIRST_SIZE, 80);
        assert_eq!(request::Request::FIRST_SIZE, 208);
    }
}
