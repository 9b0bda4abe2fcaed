//! Records histories of lock operations and checks their invariants.
//!
//! * [`History`]: the requests and responses of any number of client processes, with their times,
//!   stored as JSON lines ([`History::read`], [`write_line`]).
//! * [`check`]: returns the invariants that a history violates. It knows nothing about the
//!   implementation of the service.
//!
//! A history is recorded on the client side with one clock, so each rule uses only what a client
//! can know. A request takes effect between its invocation and its return. A client certainly holds
//! a lock from the return of its acquire until its first release request, or until the conservative
//! expiry of its lease. The checker is sound: it never reports behaviour that a correct service can
//! show, however delayed its messages are.
//!
//! ```
//! use ticketing_history::{Call, History, Op, Outcome, Returned, Rule, Rules, SECOND, check};
//!
//! let acquire = |id, invoked, at, token| Op {
//!     id,
//!     process: id,
//!     sent: None,
//!     key: "seat:12".to_owned(),
//!     call: Call::acquire(5, 10),
//!     invoked,
//!     returned: Some(Returned { at, outcome: Outcome::Granted { token, ends: None } }),
//! };
//! let mut history = History::default();
//! history.ops.push(acquire(1, SECOND, 2 * SECOND, 100));
//! history.ops.push(acquire(2, SECOND, 3 * SECOND, 101));
//!
//! let violations = check(&history, &Rules::default());
//! assert_eq!(violations[0].rule, Rule::Exclusion);
//! println!("{}", violations[0]);
//! ```

mod check;
mod facts;
mod lines;
mod model;
mod report;
mod rules;
mod summary;

pub use check::check;
pub use lines::{BadLine, write_line};
pub use model::{Call, Event, History, Nanos, Note, Op, Outcome, Returned, SECOND, Sent, Share};
pub use report::{Rule, Violation};
pub use rules::Rules;
pub use summary::Summary;
