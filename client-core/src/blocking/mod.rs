//! The synchronous client. It mirrors the async API, and each call blocks its thread.
//!
//! Each client has one background thread with a small runtime for its connections. Calls are polled on the
//! calling thread, so any number of threads can call concurrently. A call inside an async runtime
//! works, but blocks a thread of that runtime: use the async client there.
//!
//! ```
//! # let server = ticketing_test_support::Server::start(&[]);
//! # let address = server.addr().to_string();
//! use ticketing::blocking::TicketBroker;
//!
//! let broker = TicketBroker::connect([address])?;
//! broker.hold("seat:12", |block| println!("write with the token {}", block.token()))?;
//! broker.close();
//! # Ok::<(), ticketing::TicketError>(())
//! ```

mod acquire;
mod client;
mod election;
mod elector;
mod hold;
mod monitor;
mod ticket;

pub use self::acquire::{Acquire, AcquireAll, Placement, Verdict};
pub use self::client::{Builder, TicketBroker};
pub use self::election::{Leadership, Watch};
pub use self::elector::{Elector, Term};
pub use self::hold::{Block, HoldGuard};
pub use self::monitor::Kept;
pub use self::ticket::{Ticket, Tickets};
