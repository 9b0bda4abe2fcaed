//! Starts a standalone server with its status page, and shows three clients taking turns on one key.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "the output is the demo")]

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use clap::Parser;
use ticketing::TicketBroker;
use ticketing_admin_client::{AdminClient, escape};
use ticketing_server::config::Secrets;
use ticketing_server::{Server, Settings, StartError};
use tokio::signal::ctrl_c;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
// Only the features of these dependencies matter, as the manifest explains.
#[cfg(feature = "workspace-features")]
use {futures as _, regex_syntax as _, rustix as _, ticketing_cluster as _};

const KEY: &str = "seat:12";
const WAIT: Duration = Duration::from_secs(30);

/// Starts an in-memory Ticketing server, shows three clients taking turns on one key, and keeps serving
#[derive(Parser)]
struct Args {
    /// Address for clients
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:5225")]
    listen: SocketAddr,
    /// Address of the status page
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:9225")]
    admin: SocketAddr,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let Err(error) = run(&Args::parse()).await else { return ExitCode::SUCCESS };
    eprintln!("error: {error:#}");
    ExitCode::FAILURE
}

async fn run(args: &Args) -> Result<()> {
    let mut server = start(args).await?;
    let admin = server.admin_addr().context("the server has no admin address")?;
    println!("Server:      {}", server.client_addr());
    println!("Status page: http://{admin}/\n");

    take_turns(server.client_addr(), admin).await?;

    tokio::select! {
        // In this order, the signal handler is installed before the message invites the signal.
        biased;
        signal = ctrl_c() => signal.context("cannot handle Ctrl-C")?,
        reason = async {
            println!("\nThe server is still running. Press Ctrl-C to stop it.");
            server.failed().await
        } => bail!("the server stopped unexpectedly: {reason:?}"),
    }
    server.shutdown(async {}).await;
    Ok(())
}

async fn start(args: &Args) -> Result<Server> {
    if let Some(address) = [args.listen, args.admin].iter().find(|address| !address.ip().is_loopback()) {
        bail!("{address} is not a loopback address. To serve other hosts, run ticketing-server instead");
    }
    let mut settings = Settings::default();
    settings.in_memory = Some(true);
    (settings.listen, settings.admin) = (Some(args.listen), Some(args.admin));
    Server::spawn(settings.validate(Secrets::default())?).await.map_err(|error| {
        if let StartError::Listen { address, source, .. } = &error
            && source.kind() == ErrorKind::AddrInUse
        {
            // Both flags, because another demo or server usually holds both ports.
            return anyhow!(
                "{address} is already in use. Stop the program that listens there, or let the demo pick free \
                 ports:\n\n    cargo demo --listen 127.0.0.1:0 --admin 127.0.0.1:0"
            );
        }
        anyhow!("{error}")
    })
}

/// Alice holds the lock while Bob and Carol queue for it. Each release grants it to the head of the queue.
async fn take_turns(server: SocketAddr, admin: SocketAddr) -> Result<()> {
    let alice = TicketBroker::connect([server.to_string()])?;
    let waiters = alice.hold(KEY, |block| queue_others(block.token(), server, admin)).await??;
    alice.close().await;
    for waiter in waiters {
        waiter.await??;
    }
    Ok(())
}

async fn queue_others(
    token: u64,
    server: SocketAddr,
    admin: SocketAddr,
) -> Result<Vec<JoinHandle<Result<()>>>> {
    println!("alice acquired {KEY}, fencing token {token}");
    let mut waiters = Vec::new();
    for (position, name) in (1..).zip(["bob", "carol"]) {
        waiters.push(tokio::spawn(take_turn(name, server)));
        timeout(WAIT, queue_reaches(position, admin))
            .await
            .with_context(|| format!("{name} did not queue"))??;
        println!("{name:<5} is waiting at position {position}");
    }
    Ok(waiters)
}

async fn take_turn(name: &str, server: SocketAddr) -> Result<()> {
    let client = TicketBroker::connect([server.to_string()])?;
    client
        .hold(
            KEY,
            |block| async move { println!("{name:<5} acquired {KEY}, fencing token {}", block.token()) },
        )
        .await?;
    client.close().await;
    Ok(())
}

/// Polls the admin API until `length` clients are waiting for the key.
async fn queue_reaches(length: u64, admin: SocketAddr) -> Result<()> {
    loop {
        let response =
            AdminClient::new(admin, None).request("GET", &format!("/locks/{}", escape(KEY))).await?;
        let lock: serde_json::Value = serde_json::from_str(&response)?;
        if lock["waiters"].as_u64() >= Some(length) {
            return Ok(());
        }
        sleep(Duration::from_millis(10)).await;
    }
}
