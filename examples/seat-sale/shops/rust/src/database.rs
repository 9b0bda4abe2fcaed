//! The shop's database: PostgreSQL or SQLite. A real program needs only one of them.

use std::env;

use sqlx::{PgPool, Postgres, Sqlite, SqlitePool, Transaction, query, query_scalar};
use ticketing::Block;
use ticketing::fencing::{self, FencingError};

const FREE_SEAT: &str = "SELECT id FROM seats WHERE buyer IS NULL ORDER BY random() LIMIT 1";
const BUYER: &str = "SELECT buyer FROM seats WHERE id = $1";
const SELL: &str = "UPDATE seats SET buyer = $1 WHERE id = $2";

pub enum Database {
    Postgres(PgPool),
    Sqlite(SqlitePool),
}

impl Database {
    pub async fn connect(url: &str) -> Result<Self, sqlx::Error> {
        Ok(if url.starts_with("sqlite:") {
            Self::Sqlite(SqlitePool::connect(url).await?)
        } else {
            Self::Postgres(PgPool::connect(url).await?)
        })
    }

    pub async fn free_seat(&self) -> Result<Option<i32>, sqlx::Error> {
        match self {
            Self::Postgres(pool) => query_scalar(FREE_SEAT).fetch_optional(pool).await,
            Self::Sqlite(pool) => query_scalar(FREE_SEAT).fetch_optional(pool).await,
        }
    }

    /// The read is fenced like the sale, so that no stale write can land between them.
    pub async fn is_free(&self, block: &Block, seat: i32) -> Result<bool, FencingError> {
        let buyer: Option<String>;
        match self {
            Self::Postgres(pool) => {
                let mut transaction = postgres(pool, block).await?;
                buyer = query_scalar(BUYER).bind(seat).fetch_one(&mut *transaction).await?;
                transaction.commit().await?;
            }
            Self::Sqlite(pool) => {
                let mut transaction = sqlite(pool, block).await?;
                buyer = query_scalar(BUYER).bind(seat).fetch_one(&mut *transaction).await?;
                transaction.commit().await?;
            }
        }
        Ok(buyer.is_none())
    }

    pub async fn sell(&self, block: &Block, seat: i32, buyer: &str) -> Result<(), FencingError> {
        match self {
            Self::Postgres(pool) => {
                let mut transaction = postgres(pool, block).await?;
                query(SELL).bind(buyer).bind(seat).execute(&mut *transaction).await?;
                transaction.commit().await?;
            }
            Self::Sqlite(pool) => {
                let mut transaction = sqlite(pool, block).await?;
                query(SELL).bind(buyer).bind(seat).execute(&mut *transaction).await?;
                transaction.commit().await?;
            }
        }
        Ok(())
    }
}

async fn postgres(pool: &PgPool, block: &Block) -> Result<Transaction<'static, Postgres>, FencingError> {
    let transaction = pool.begin().await?;
    if fenced() { fencing::postgres::guard(transaction, block).await } else { Ok(transaction) }
}

async fn sqlite(pool: &SqlitePool, block: &Block) -> Result<Transaction<'static, Sqlite>, FencingError> {
    let transaction = pool.begin_with("BEGIN IMMEDIATE").await?;
    if fenced() { fencing::sqlite::guard(transaction, block).await } else { Ok(transaction) }
}

/// `--no-fence` disables fencing to demonstrate the consequences.
fn fenced() -> bool {
    env::var_os("NO_FENCE").is_none()
}
