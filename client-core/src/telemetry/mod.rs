//! Events for traces and metrics: waits, holds, losses and the connection state.
//!
//! The client only appends to the bounded queue of each [`Subscription`]. It never calls a subscriber, so a slow
//! one loses events and cannot delay a lock.

mod event;

mod subscription;

mod recorder;

pub use self::event::{Event, Interval, Mode, Outcome};
pub use self::recorder::with_context;
pub(crate) use self::recorder::{HoldRecorder, Subscribers, WaitRecorder};
pub use self::subscription::Subscription;
