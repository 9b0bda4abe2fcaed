//! The API for language bindings. It holds everything that they would otherwise each implement.
//!
//! A binding opens a [`Client`] and creates [`Request`]s from it. It then chooses how to wait:
//!
//! | Method | Completion |
//! |---|---|
//! | [`Request::run`] | Blocks the calling thread. |
//! | [`Request::submit`] | The [`Call`] can be awaited, or waited for with a timeout. |
//! | [`Request::submit_to`] | An [`Event`] in a [`Queue`], which wakes an event loop once per batch. |
//! | [`Slots::send`] | The same, for a language that names its calls and tickets by number. |
//! | [`Request::submit_with`] | A callback on the client thread. |
//!
//! [`Call::claim`] returns the result. It is the only way to obtain a [`Handle`], and it rechecks the lease,
//! so call it immediately before the user's code resumes. A grant that is never claimed is released. A claimed `hold`
//! has started, and dropping a claimed handle never releases its locks.
//!
//! Durations are seconds as `f64`, and every failure is an [`ErrorInfo`]. After a fork, a client reconnects
//! on first use. All other objects belong to the parent, and report [`ErrorCode::Forked`].
//!
//! ```
//! # let server = ticketing_test_support::Server::start(&[]);
//! use ticketing::bridge::{AcquireArgs, Client, Config, Ending, ErrorInfo, Event, Output, Queue};
//!
//! let mut config = Config::default();
//! # let address = server.addr().to_string();
//! config.addresses.push(address);
//! let client = Client::open(config)?;
//!
//! let queue = Queue::new();
//! client.acquire("seat:12".into(), AcquireArgs::HOLD).submit_to(&queue, 7);
//! queue.wait(None);
//! let Some(Event::Completed { tag: 7, call }) = queue.drain(1).pop() else { unreachable!() };
//! let Output::Acquired(handle) = call.claim()? else { unreachable!() };
//!
//! handle.enter()?;
//! handle.subscribe(&queue, 7)?;
//! // The user's block runs here. A stop request or a loss arrives as `Event::Signal`.
//! handle.end(Ending::Returned).run()?;
//! client.close().run()?;
//! # Ok::<(), ErrorInfo>(())
//! ```
//!
//! # Adding a language
//! 1. Bind this module directly, or use the C ABI, whose completion queue mirrors it.
//! 2. Give each client or event loop one queue and one reader. Run no user code on the client thread.
//! 3. Submit each request with a numeric tag. Claim its result immediately before the caller resumes, and cancel
//!    the call if the caller has gone. If the claim returns `Pending`, wait for the same call again.
//! 4. Bracket every scope with `enter` and `end`, and turn its signals into the language's cancellation. Call
//!    `abandon` if a claimed grant never reaches the user's code. A finalizer only drops the handle.
//! 5. Map the error kinds to the language's errors. If a step seems to need a timer or a retry, add that to the core.
//! 6. Write a conformance runner and lifecycle subjects (`tests/sdk`), add the suite to `xtask`, and add a guide
//!    to the manual.

mod lock_info;

mod error;
mod options;

mod args;
mod collected;
mod handle;
mod reader;
mod telemetry;
mod unbounded;
mod watch;

mod borrower;
mod call;
mod queue;
mod requeue;

mod log;
mod request;

mod block;
mod elector;

mod client;
mod table;

mod slots;

pub mod fencing;

pub use ticketing_protocol::limits::LEASE_SECS;
pub use tracing::Level;

pub use self::args::{AcquireArgs, CampaignArgs, Config, TlsConfig, check_schedule, seconds};
pub use self::block::Ending;
pub use self::call::{Call, Output};
pub use self::client::Client;
pub use self::elector::Elector;
pub use self::error::{ErrorCode, ErrorInfo, camel_case, catch_panic};
pub use self::handle::{Handle, Monitor};
pub use self::lock_info::LockInfo;
pub use self::options::{OptionSource, OptionType};
pub use self::queue::{Event, Queue};
pub use self::request::Request;
pub use self::slots::{Packet, Slot, Slots};
pub use self::table::Table;
pub use self::telemetry::{Record, Subscription};
pub use self::watch::Watch;
pub use crate::lock::locks::Locks;
pub use crate::operation::input::{MAX_KEY_LIST, MULTI_LOCK_KEYS};
pub use crate::system::fork::{ForkGuard, fork_generation};
pub use crate::system::threads::{block_on, without_signals};
pub use crate::types::log_topic::LogTopic;
