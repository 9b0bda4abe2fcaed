//! The fencing SQL and its decision rule, without I/O. See docs/concepts/fencing.md for the rationale.
//!
//! A binding creates a [`Fence`] for each transaction, executes the statements that it returns, and
//! [records](Fence::record) each result, until [`Fence::step`] returns a verdict.
//!
//! ```
//! use ticketing::Domain;
//! use ticketing::bridge::fencing::{Claim, Dialect, Fence, Placeholder, Response, Step, TABLE};
//!
//! let claim = Claim { key: "seat:12", token: 7, domain: Some(Domain::default()), share: None };
//! let mut fence = Fence::new(Dialect::Sqlite, Placeholder::Question, TABLE, claim.into(), None)?;
//! # let execute = |_| Response::Failed;
//! while let Step::Execute(statement) = fence.step() {
//!     fence.record(execute(statement));
//! }
//! let may_write = fence.step() == Step::Accept;
//! # assert!(!may_write);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub mod json;

pub use crate::fencing::batch::{ABORT, SAVEPOINT_PROBE};
pub use crate::fencing::claims::{Claim, Claims};
pub use crate::fencing::dialect::{Dialect, TABLE};
pub use crate::fencing::rejection::{InvalidInput, Reason, Rejection};
pub use crate::fencing::rule::{Fence, Response, Step};
pub use crate::fencing::statement::{Parameter, Placeholder, Statement};
