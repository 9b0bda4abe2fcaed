//! Tests the sqlx fencing helpers against real databases.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::path::Path;
use std::time::Duration;
use std::{env, fs};

use sqlx::{Acquire as _, AssertSqlSafe, MySqlPool, PgPool, SqlitePool};
use ticketing::fencing::{self, Claim, FencingError};
use ticketing::{Domain, PortableGrant, Share};

const DOMAIN: Domain = Domain([0x5a; 16]);
const OTHER_DOMAIN: Domain = Domain([0xff; 16]);

fn claim(token: u64) -> Claim<'static> {
    Claim { key: "seat:12", token, domain: Some(DOMAIN), share: None }
}

fn grants(locks: &[(&str, u64)]) -> Vec<PortableGrant> {
    let json =
        |(key, token): &(&str, u64)| format!(r#"{{"key":"{key}","token":"{token}","domain":"{DOMAIN}"}}"#);
    locks.iter().map(|lock| PortableGrant::from_json(&json(lock)).unwrap()).collect()
}

fn permit(token: u64, generation: u64, slot: u16) -> PortableGrant {
    let mut permit = grants(&[("seat:12", token)]).remove(0);
    permit.share = Some(Share::new(generation, slot, 4));
    permit
}

/// The port that `tests/support/databases.py` printed for this database.
fn port(name: &str) -> u64 {
    let json = env::var("TICKETING_DATABASES").expect("run `cargo xtask test fencing`");
    let ports: serde_json::Value = serde_json::from_str(&json).unwrap();
    ports[name].as_u64().unwrap()
}

async fn fresh_postgres(name: &str) -> PgPool {
    let server = format!("postgresql://test@127.0.0.1:{}", port("postgresql"));
    let admin = PgPool::connect(&format!("{server}/postgres")).await.unwrap();
    sqlx::raw_sql(AssertSqlSafe(format!("DROP DATABASE IF EXISTS {name}"))).execute(&admin).await.unwrap();
    sqlx::raw_sql(AssertSqlSafe(format!("CREATE DATABASE {name}"))).execute(&admin).await.unwrap();
    PgPool::connect(&format!("{server}/{name}")).await.unwrap()
}

async fn fresh_mysql(name: &str) -> MySqlPool {
    let server = format!("mysql://root@127.0.0.1:{}", port("mariadb"));
    let admin = MySqlPool::connect(&server).await.unwrap();
    sqlx::raw_sql(AssertSqlSafe(format!("DROP DATABASE IF EXISTS {name}"))).execute(&admin).await.unwrap();
    sqlx::raw_sql(AssertSqlSafe(format!("CREATE DATABASE {name}"))).execute(&admin).await.unwrap();
    MySqlPool::connect(&format!("{server}/{name}")).await.unwrap()
}

async fn fresh_sqlite(name: &str) -> SqlitePool {
    let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    for suffix in ["", "-wal", "-shm", "-journal"] {
        // Remove the files of a previous run, if any.
        let _ = fs::remove_file(format!("{}{suffix}", file.display()));
    }
    SqlitePool::connect(&format!("sqlite://{}?mode=rwc", file.display())).await.unwrap()
}

/// Generates the tests for one database. A macro, because sqlx has separate types for each.
macro_rules! tests {
    ($module:ident, $fresh:ident, $begin:literal, $cast:literal, $signed:literal, $key:literal) => {
        mod $module {
            use super::*;
            use ticketing::fencing::$module as fence;

            macro_rules! execute {
                ($connection:expr, $statement:expr) => {
                    sqlx::raw_sql(AssertSqlSafe($statement.to_string())).execute($connection).await.unwrap()
                };
            }

            macro_rules! sell {
                ($pool:expr, $claim:expr, $buyer:literal) => {
                    async {
                        let mut transaction = fence::guard($pool.begin_with($begin).await?, $claim).await?;
                        let write = concat!("UPDATE seats SET buyer = '", $buyer, "' WHERE id = 12");
                        sqlx::raw_sql(write).execute(&mut *transaction).await?;
                        transaction.commit().await?;
                        Ok::<(), FencingError>(())
                    }
                    .await
                };
            }

            macro_rules! fenced {
                ($name:literal, $schema:expr) => {{
                    let pool = $fresh(concat!($name, "_rust")).await;
                    execute!(&pool, "CREATE TABLE seats (id integer PRIMARY KEY, buyer varchar(40))");
                    execute!(&pool, "INSERT INTO seats VALUES (12, 'nobody')");
                    execute!(&pool, $schema);
                    pool
                }};
            }

            macro_rules! state {
                ($pool:expr) => {{
                    let (buyer,): (String,) =
                        sqlx::query_as("SELECT buyer FROM seats").fetch_one(&$pool).await.unwrap();
                    let mark = concat!(
                        "SELECT CAST(token AS ",
                        $cast,
                        ") FROM ticketing_fence WHERE lock_key = 'seat:12'"
                    );
                    let (token,): (String,) = sqlx::query_as(mark).fetch_one(&$pool).await.unwrap();
                    (buyer, token.parse::<u64>().unwrap())
                }};
            }

            #[tokio::test]
            async fn only_a_lower_token_is_rejected_across_the_64_bit_range() {
                let pool = fenced!("numbers", fence::SCHEMA);
                for edge in [7, (1 << 53), (1 << 63) - 1, 1 << 63, u64::MAX - 1] {
                    sell!(pool, claim(edge), "a").unwrap();
                    sell!(pool, claim(edge + 1), "b").unwrap();
                    sell!(pool, claim(edge + 1), "the same holder again").unwrap();
                    for late in [0, edge - 1, edge] {
                        match sell!(pool, claim(late), "too late").unwrap_err() {
                            FencingError::StaleToken { key, token, seen } => {
                                assert_eq!((&*key, token, seen), ("seat:12", late, edge + 1));
                            }
                            other => panic!("{other}"),
                        }
                    }
                    assert_eq!(state!(pool), ("the same holder again".to_owned(), edge + 1));
                }
            }

            #[tokio::test]
            async fn token_from_another_domain_is_rejected() {
                let pool = fenced!("domains", fence::SCHEMA);
                sell!(pool, claim(9), "b").unwrap();
                for token in [1, u64::MAX] {
                    let foreign = Claim { domain: Some(OTHER_DOMAIN), ..claim(token) };
                    match sell!(pool, foreign, "foreign domain").unwrap_err() {
                        FencingError::ForeignDomain { domain, seen_domain, .. } => {
                            assert_eq!((domain, seen_domain), (OTHER_DOMAIN, DOMAIN.to_string()));
                        }
                        other => panic!("{other}"),
                    }
                }
                let no_domain = sell!(pool, Claim { domain: None, ..claim(10) }, "no domain");
                assert!(matches!(no_domain, Err(FencingError::NoDomain { .. })));
                assert_eq!(state!(pool), ("b".to_owned(), 9));
            }

            #[tokio::test]
            async fn list_is_fenced_in_key_order_and_rolled_back_as_a_whole() {
                let pool = fenced!("lists", fence::SCHEMA);
                sell!(pool, &grants(&[("z", 9), ("seat:12", 9), ("y", 9)]), "a").unwrap();
                match sell!(pool, &grants(&[("z", 8), ("y", 8), ("seat:12", 10)]), "too late").unwrap_err() {
                    FencingError::StaleToken { key, token: 8, seen: 9 } => assert_eq!(key, "y"),
                    other => panic!("{other}"),
                }
                assert!(matches!(sell!(pool, &grants(&[]), "unfenced"), Err(FencingError::InvalidInput(_))));
                assert_eq!(state!(pool), ("a".to_owned(), 9));
            }

            #[tokio::test]
            async fn permits_are_fenced_by_generation_and_slot() {
                let pool = fenced!("permits", fence::SCHEMA);
                sell!(pool, &permit(12, 10, 0), "a").unwrap();
                sell!(pool, &permit(11, 10, 1), "b").unwrap();
                let stale = [sell!(pool, &permit(10, 10, 0), "too late"), sell!(pool, claim(9), "too late")];
                assert!(stale.iter().all(|result| matches!(result, Err(FencingError::StaleToken { .. }))));
                sell!(pool, claim(13), "writer").unwrap();
                let stale = sell!(pool, &permit(12, 10, 0), "too late");
                assert!(matches!(stale, Err(FencingError::StaleToken { seen: 13, .. })));
                assert_eq!(state!(pool), ("writer".to_owned(), 13));
            }

            #[tokio::test]
            async fn guard_runs_in_a_spawned_task() {
                let pool = fenced!("spawned", fence::SCHEMA);
                let grant = grants(&[("seat:12", 7)]).remove(0);
                tokio::spawn(async move { sell!(pool, &grant, "a") }).await.unwrap().unwrap();
            }

            #[tokio::test]
            async fn writes_before_a_failed_guard_are_rolled_back() {
                let pool = fenced!("before", fence::SCHEMA);
                sell!(pool, claim(9), "b").unwrap();
                let mut connection = pool.acquire().await.unwrap();
                let mut transaction = connection.begin().await.unwrap();
                execute!(&mut *transaction, "UPDATE seats SET buyer = 'too late'");
                assert!(matches!(
                    fence::guard(transaction, claim(8)).await,
                    Err(FencingError::StaleToken { .. })
                ));
                drop(connection);
                assert_eq!(state!(pool), ("b".to_owned(), 9));
            }

            #[tokio::test]
            async fn missing_or_signed_table_is_rejected_with_the_schema() {
                let pool = fenced!("tables", "SELECT 1");
                for columns in
                    ["", concat!("lock_key ", $key, " PRIMARY KEY, domain char(32), token ", $signed)]
                {
                    if !columns.is_empty() {
                        execute!(&pool, format!("CREATE TABLE ticketing_fence ({columns})"));
                    }
                    match sell!(pool, claim(1), "unfenced").unwrap_err() {
                        FencingError::UnusableFence(text) => assert!(text.ends_with(fence::SCHEMA), "{text}"),
                        other => panic!("{other}"),
                    }
                }
            }

            #[tokio::test]
            async fn table_name_can_have_a_schema() {
                let pool = fenced!("qualified", fence::SCHEMA.replace("ticketing_fence", "other"));
                let table = match stringify!($module) {
                    "postgres" => "public.other",
                    "mysql" => "qualified_rust.other",
                    _ => "main.other",
                };
                let passed = fence::guard_with_table(pool.begin().await.unwrap(), claim(9), table).await;
                let stale = fence::guard_with_table(passed.unwrap(), claim(8), table).await;
                assert!(matches!(stale, Err(FencingError::StaleToken { seen: 9, .. })));
            }

            #[tokio::test]
            async fn read_only_transaction_is_reported() {
                let pool = fenced!("read_only", fence::SCHEMA);
                let begin = match stringify!($module) {
                    "sqlite" => "PRAGMA query_only = ON; BEGIN",
                    _ => "START TRANSACTION READ ONLY",
                };
                match fence::guard(pool.begin_with(begin).await.unwrap(), claim(1)).await.unwrap_err() {
                    FencingError::UnusableFence(text) => assert!(text.contains("is read-only"), "{text}"),
                    other => panic!("{other}"),
                }
            }

            #[tokio::test]
            async fn transaction_that_has_ended_is_reported() {
                let pool = fenced!("ended", fence::SCHEMA);
                let mut transaction = pool.begin().await.unwrap();
                execute!(&mut *transaction, "ROLLBACK");
                let result = fence::guard(transaction, claim(1)).await;
                assert!(matches!(result, Err(FencingError::NoTransaction(_))));
            }

            #[tokio::test]
            async fn next_holder_waits_for_an_open_transaction() {
                let pool = fenced!("waits", fence::SCHEMA);
                let first = fence::guard(pool.begin_with($begin).await.unwrap(), claim(7)).await.unwrap();
                let next = async { sell!(pool, claim(9), "next") };
                tokio::pin!(next);
                assert!(tokio::time::timeout(Duration::from_millis(300), &mut next).await.is_err());
                first.commit().await.unwrap();
                next.await.unwrap();
                assert_eq!(state!(pool), ("next".to_owned(), 9));
            }
        }
    };
}

tests!(postgres, fresh_postgres, "BEGIN", "text", "bigint", "text");
tests!(mysql, fresh_mysql, "BEGIN", "CHAR", "bigint", "varbinary(128)");
tests!(sqlite, fresh_sqlite, "BEGIN IMMEDIATE", "text", "integer", "text");

#[tokio::test]
async fn postgres_holders_of_one_generation_pass_one_at_a_time() {
    let pool = fresh_postgres("generation_rust").await;
    sqlx::raw_sql(fencing::postgres::SCHEMA).execute(&pool).await.unwrap();
    let guard = async |grant: PortableGrant| {
        fencing::postgres::guard(pool.begin().await.unwrap(), &grant).await.unwrap()
    };
    guard(permit(10, 10, 0)).await.commit().await.unwrap();
    let mut open = guard(permit(10, 10, 0)).await;
    for grant in [permit(11, 10, 1), grants(&[("seat:12", 12)]).remove(0)] {
        let next = guard(grant);
        tokio::pin!(next);
        assert!(tokio::time::timeout(Duration::from_millis(300), &mut next).await.is_err());
        open.commit().await.unwrap();
        open = next.await;
    }
}

#[tokio::test]
async fn postgres_guard_times_out_behind_a_paused_holder() {
    let pool = fresh_postgres("paused_rust").await;
    sqlx::raw_sql(fencing::postgres::SCHEMA).execute(&pool).await.unwrap();
    let paused = fencing::postgres::guard(pool.begin().await.unwrap(), claim(7)).await.unwrap();
    let successor = pool.begin_with("BEGIN; SET LOCAL lock_timeout = '100ms'").await.unwrap();
    let error = fencing::postgres::guard(successor, claim(8)).await.unwrap_err();
    let FencingError::Database(sqlx::Error::Database(error)) = error else { panic!("{error}") };
    assert_eq!(error.code().as_deref(), Some("55P03"));
    paused.commit().await.unwrap();
}

/// On MySQL 8, a plain read of `information_schema` starts the transaction's snapshot.
#[tokio::test]
async fn mysql_checks_the_schema_only_after_locking_the_row() {
    let pool = fresh_mysql("inspection_order_rust").await;
    // The server was started without system tables.
    let log = "CREATE DATABASE IF NOT EXISTS mysql;
        CREATE TABLE IF NOT EXISTS mysql.general_log (
            event_time timestamp(6) NOT NULL DEFAULT CURRENT_TIMESTAMP(6) ON UPDATE CURRENT_TIMESTAMP(6),
            user_host mediumtext NOT NULL, thread_id bigint(21) unsigned NOT NULL, server_id int unsigned NOT NULL,
            command_type varchar(64) NOT NULL, argument mediumtext NOT NULL) ENGINE = CSV;
        SET GLOBAL log_output = 'TABLE', GLOBAL general_log = 1";
    sqlx::raw_sql(log).execute(&pool).await.unwrap();
    sqlx::raw_sql(fencing::mysql::SCHEMA).execute(&pool).await.unwrap();
    let mut transaction = pool.begin().await.unwrap();
    let (session,): (u64,) =
        sqlx::query_as("SELECT connection_id()").fetch_one(&mut *transaction).await.unwrap();
    fencing::mysql::guard(transaction, claim(7)).await.unwrap().commit().await.unwrap();
    sqlx::raw_sql("SET GLOBAL general_log = 0").execute(&pool).await.unwrap();

    let statements =
        "SELECT argument FROM mysql.general_log WHERE thread_id = ? AND command_type = 'Execute'";
    let statements: Vec<(String,)> = sqlx::query_as(statements).bind(session).fetch_all(&pool).await.unwrap();
    let first = |part| statements.iter().position(|(statement,)| statement.contains(part)).expect(part);
    assert!(first("INSERT INTO ticketing_fence") < first("information_schema"), "{statements:?}");
}

#[test]
fn schemas_match_the_docs() {
    let page = include_str!("../../../../../docs/reference/fence-table.md");
    for schema in [fencing::postgres::SCHEMA, fencing::mysql::SCHEMA, fencing::sqlite::SCHEMA] {
        assert!(page.contains(schema), "{schema}");
    }
}
