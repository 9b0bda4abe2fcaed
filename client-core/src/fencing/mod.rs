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
//! Each database has a Cargo feature and a module with a `guard` function and the `SCHEMA` of the fence
//! table. See docs/fencing.md for the rule and its rationale.

#[cfg(feature = "fencing-mysql")]
pub mod mysql;
#[cfg(feature = "fencing-postgres")]
pub mod postgres;
#[cfg(feature = "fencing-sqlite")]
pub mod sqlite;

use ticketing_protocol::handshake::Domain;

use crate::{Grant, Ticket};

/// The values that a fence checks, taken from a ticket or a grant, or passed on by their holder.
#[derive(Clone, Copy, Debug)]
pub struct Claim<'a> {
    /// The lock key.
    pub key: &'a str,
    /// The fencing token.
    pub token: u64,
    /// The fencing domain, if the server reported one.
    pub domain: Option<Domain>,
}

impl<'a> From<&'a Ticket> for Claim<'a> {
    fn from(ticket: &'a Ticket) -> Self {
        Self { key: ticket.key(), token: ticket.token(), domain: ticket.domain() }
    }
}

impl<'a> From<&'a Grant> for Claim<'a> {
    fn from(grant: &'a Grant) -> Self {
        Self { key: &grant.key, token: grant.token, domain: grant.domain }
    }
}

/// Why the write must not proceed. The transaction is rolled back.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FencingError {
    /// The fence has seen a greater token, so this holder's lease has expired.
    #[error(
        "lock {key:?}: stale fencing token {token}: the fence has seen {seen}. The lease expired and \
         another client acquired the lock; nothing was written"
    )]
    StaleToken {
        /// The lock key.
        key: String,
        /// The rejected fencing token.
        token: u64,
        /// The highest token seen for the key.
        seen: u64,
    },
    /// The token and the fence have different fencing domains, so they cannot be compared.
    #[error(
        "lock {key:?}: fencing domain mismatch: the ticket has {domain}, the fence has {seen_domain}. \
         Either the client is connected to the wrong lock service, or the service was reinitialized and \
         the fence must be migrated (see \"A new domain\" in docs/fencing.md)"
    )]
    ForeignDomain {
        /// The lock key.
        key: String,
        /// The rejected fencing token.
        token: u64,
        /// The fencing domain of the ticket.
        domain: Domain,
        /// The fencing domain stored in the fence.
        seen_domain: String,
    },
    /// The fence table is missing, or cannot store every key and token.
    #[error("{0}")]
    UnusableFence(String),
    /// The server reported no fencing domain, so its tokens cannot be compared.
    #[error("lock {key:?}: the server reported no fencing domain, so its tokens cannot be compared")]
    NoDomain {
        /// The lock key.
        key: String,
    },
    /// A database error, such as a conflict or a lost connection.
    #[error(transparent)]
    Database(#[from] sqlx::Error),
}

/// The result of the `SHAPE` query: the fence table's columns and storage type.
type Shape = (Option<String>, Option<String>);

/// A row of the fence table: domain and token.
type FenceRow = (String, String);

/// The database-independent part of the fencing rule.
#[derive(Clone, Copy)]
struct Rule<'a> {
    claim: Claim<'a>,
    domain: Domain,
}

impl<'a> Rule<'a> {
    fn of(claim: Claim<'a>) -> Result<Self, FencingError> {
        match claim.domain {
            Some(domain) => Ok(Self { claim, domain }),
            None => Err(FencingError::NoDomain { key: claim.key.to_owned() }),
        }
    }

    /// The token, zero-padded so that text order matches numeric order.
    fn token(&self) -> String {
        format!("{:020}", self.claim.token)
    }

    /// Checks that the table can durably store every key and token.
    fn check_table(
        (columns, storage): Shape,
        expected_columns: &[&str],
        expected_storage: &str,
        schema: &str,
    ) -> Result<(), FencingError> {
        let (Some(columns), Some(storage)) = (columns, storage) else {
            let text = format!("fence table ticketing_fence does not exist; create it with:\n{schema}");
            return Err(FencingError::UnusableFence(text));
        };
        if expected_columns.contains(&&*columns) && storage == expected_storage {
            return Ok(());
        }
        Err(FencingError::UnusableFence(format!(
            "fence table ticketing_fence has columns ({columns}) and storage {storage}, which cannot \
             durably store every key and token. Expected schema:\n{schema}"
        )))
    }

    /// Checks the table and the row, for databases where the upsert runs before the schema query.
    #[cfg(any(feature = "fencing-mysql", feature = "fencing-sqlite"))]
    fn check_table_and_row(
        &self,
        row: sqlx::Result<FenceRow>,
        shape: sqlx::Result<Shape>,
        expected_columns: &[&str],
        expected_storage: &str,
        schema: &str,
    ) -> Result<(), FencingError> {
        match (row, shape) {
            // Check the schema first: it may be why the upsert failed, and its error is more helpful.
            (row, Ok(shape)) => {
                Self::check_table(shape, expected_columns, expected_storage, schema)?;
                self.check_row(row?)
            }
            (Err(error), Err(_)) | (Ok(_), Err(error)) => Err(error.into()),
        }
    }

    /// Checks that the row holds this claim's domain and token after the upsert.
    fn check_row(&self, (seen_domain, seen): FenceRow) -> Result<(), FencingError> {
        let Claim { key, token, .. } = self.claim;
        let key = || key.to_owned();
        if seen_domain != self.domain.to_string() {
            return Err(FencingError::ForeignDomain { key: key(), token, domain: self.domain, seen_domain });
        }
        match seen.parse() {
            Ok(seen) if seen == token => Ok(()),
            Ok(seen) => Err(FencingError::StaleToken { key: key(), token, seen }),
            Err(_) => Err(FencingError::UnusableFence(format!("invalid token {seen:?} in fence table"))),
        }
    }
}
