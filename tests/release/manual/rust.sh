#!/usr/bin/env bash
# Creates a project with the documented dependencies and runs every Rust example against a real server:
#
#   tests/release/manual/rust.sh BIN_DIR
#
# Uses the client from the last commit. Requires the Debian package postgresql.
set -euo pipefail
PATH=$(realpath "$1"):$PATH
pages=$(realpath "$(dirname "$0")/../../..")
# shellcheck source=tests/release/manual/blocks.sh
. "$pages/tests/release/manual/blocks.sh"

work=$(mktemp -d)
server=
trap '[ -z "$server" ] || stop; rm -rf "$work"' EXIT
unset "${!TICKETING_@}"
ticketing-server --in-memory --listen 127.0.0.1:0 2>"$work/log" &
server=$!
await grep listening "$work/log"
address=$(sed -n 's/.*listening client=\([0-9.:]*\).*/\1/p' "$work/log")
export TICKETING_SERVERS=$address

cargo new --quiet --vcs none "$work/shop"
cd "$work/shop"
sed -i '/^\[dependencies\]/d' Cargo.toml
block docs/sdks/rust.md toml "ticketing =" | sed "s|https://[^\"]*|file://$pages|" >>Cargo.toml
export CARGO_PROFILE_DEV_DEBUG=false

# run [WRAPPER]...: compiles and runs the program read from stdin.
run() {
    sed "s/127.0.0.1:5225/$address/" >src/main.rs
    "$@" cargo run --quiet
}

# called_by STATEMENTS: adds a `main` with these statements to the functions read from stdin.
called_by() {
    cat <<EOF
#![allow(unused_variables)]
$(cat)
#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let broker = ticketing::TicketBroker::connect(["127.0.0.1:5225"])?;
    let take = |key| broker.acquire(key, std::time::Duration::ZERO, std::time::Duration::from_secs(60));
    $1
    Ok(())
}
EOF
}

step "complete programs"
block docs/sdks/rust.md rust,no_run "tokio::main" | run | grep 'acquired, token [0-9]'
block client-core/reference.md rust,no_run "blocking" | run | grep 'acquired, token [0-9]'

step functions
block docs/sdks/rust.md rust,no_run "fn start_scheduler" | sed 's|/\* … \*/|std::future::pending::<()>().await|' | called_by '
    let elector = start_scheduler(&broker)?;
    while !elector.is_leader() {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    elector.stop().await;
    assert!(broker.leader("scheduler").await?.is_none());' | run timeout 600
block docs/sdks/rust.md rust,no_run "fn export_until" | sed 's|/\* … \*/|std::future::pending::<()>().await|' | called_by '
    let worker = TicketBroker::from_env()?;
    let is_held = async {
        while broker.status("export").await.unwrap().holders == 0 {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    export_until(&worker, is_held).await?;
    take("export").await?.release().await?;' | run timeout 600
block client-core/reference.md rust,no_run "fn move_money" | sed 's|/\* .* \*/|println!("{} {}", accounts[0].token(), accounts[1].token())|' | called_by '
    move_money(&broker, "b", "a").await?;
    let _both_are_free = (take("a").await?, take("b").await?);' | run | grep -xE '[0-9]+ [0-9]+'
block client-core/reference.md rust,no_run "fn limited_build" | sed 's|/\* … \*/|println!("slot {slot}")|' | called_by '
    let _other = take("builds").limit(4).await?;
    limited_build(&broker).await?;' | run | grep -x "slot 1"
block client-core/reference.md rust,no_run "fn candidate" | called_by '
    candidate(&broker).await?;
    let _ = tokio::time::timeout(std::time::Duration::from_secs(2), observer(&broker)).await;' |
    run | tr '\n' ' ' | grep -x "done leader: None "

step fencing
cargo add --quiet ticketing --features fencing-postgres
cargo add --quiet sqlx@0.9 --no-default-features --features runtime-tokio
block docs/sdks/rust.md rs "fn sell" | called_by '
    let pool = sqlx::PgPool::connect_with(Default::default()).await?;
    sqlx::raw_sql(fencing::postgres::SCHEMA).execute(&pool).await?;
    sqlx::raw_sql("CREATE TABLE seats AS SELECT 12 AS id, NULL AS buyer").execute(&pool).await?;
    sell(&pool, &take("seat:12").await?).await?;
    let buyer: String = sqlx::query_scalar("SELECT buyer FROM seats").fetch_one(&pool).await?;
    assert_eq!(buyer, "Ada");' | run pg_virtualenv -t

step passed
