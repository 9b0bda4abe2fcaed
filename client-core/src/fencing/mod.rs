//! Fencing helpers that reject stale writes in your database, inside the writing transaction.
//!
//! A paused process can outlive its lease and continue to write. Each ticket therefore has a token
//! greater than all earlier ones, and the database rejects lower tokens. One transaction compares the
//! token with the highest seen for the key, updates that value and performs the write.
//!
//! A guard takes the transaction, and returns it only if the write may proceed:
//!
//! ```
//! # #[cfg(feature = "fencing-sqlite")]
//! # mod sale {
//! use ticketing::fencing::{self, FencingError};
//!
//! async fn sell(pool: &sqlx::SqlitePool, ticket: &ticketing::Ticket) -> Result<(), FencingError> {
//!     let mut transaction = fencing::sqlite::guard(pool.begin_with("BEGIN IMMEDIATE").await?, ticket).await?;
//!     sqlx::query("UPDATE seats SET buyer = 'Ada' WHERE id = 12").execute(&mut *transaction).await?;
//!     transaction.commit().await?;
//!     Ok(())
//! }
//! # }
//! ```
//!
//! A guard also accepts a leadership, a grant, a multi-lock or a list of grants (see [`Claims`]), and fences
//! every key. A shared lock or a semaphore permit is fenced by its generation and slot.
//!
//! Each database has a Cargo feature and a module with a `guard` function and the `SCHEMA` of the fence
//! table. See docs/concepts/fencing.md for the rule and its rationale.

// The rule, without I/O. Bindings reach it through `bridge::fencing`.
pub(crate) mod batch;
pub(crate) mod claims;
pub(crate) mod dialect;
pub(crate) mod rejection;
pub(crate) mod rule;
pub(crate) mod statement;

mod mariadb;
mod snapshot;

#[cfg(any(feature = "fencing-mysql", feature = "fencing-postgres", feature = "fencing-sqlite"))]
mod driver;
#[cfg(any(feature = "fencing-mysql", feature = "fencing-postgres", feature = "fencing-sqlite"))]
mod error;

#[cfg(feature = "fencing-mysql")]
pub mod mysql;
#[cfg(feature = "fencing-postgres")]
pub mod postgres;
#[cfg(feature = "fencing-sqlite")]
pub mod sqlite;

pub use self::claims::{Claim, Claims};
#[cfg(any(feature = "fencing-mysql", feature = "fencing-postgres", feature = "fencing-sqlite"))]
pub use self::error::FencingError;
