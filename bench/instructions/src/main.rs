//! Repeats one part of a server's work. `cargo xtask test instructions` counts the instructions.

mod client;
#[cfg(all(target_os = "linux", target_env = "gnu", target_pointer_width = "64"))]
mod cluster;

use std::hint::black_box;
use std::net::SocketAddr;

use anyhow::{Context as _, Result, ensure};
use clap::{Parser, ValueEnum};
use ticketing_engine::{Answer, Config, ConnId, Engine, Input, Request};
use ticketing_protocol::frame::{self, RequestDecoder, Response};
use ticketing_protocol::{Extensions, Key};
use ticketing_server::InProcess;
use tokio::runtime::Builder;

use crate::client::{Client, key};

/// Concurrent tasks. Two share each key, so half of them wait.
const TASKS: u64 = 64;

#[derive(Debug, Parser)]
struct Cli {
    part: Part,
    /// The number of acquire/release cycles, or of connections for `session`.
    times: u64,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Part {
    /// Decodes the requests of a cycle and encodes their responses.
    Codec,
    /// Runs them through the engine.
    Engine,
    /// Serves a connection from handshake to close.
    Session,
    /// A whole in-memory server, plus its client's framing.
    Turn,
    /// Three in-memory nodes with one caller, which commit once per cycle.
    #[cfg(all(target_os = "linux", target_env = "gnu", target_pointer_width = "64"))]
    Commit,
}

fn main() -> Result<()> {
    let Cli { part, times } = Cli::parse();
    match part {
        Part::Codec => codec(times),
        Part::Engine => engine(times),
        Part::Session => with_server(async |address| {
            for _ in 0..times {
                let (client, _) = Client::connect(address).await?;
                client.close().await?;
            }
            Ok(())
        }),
        Part::Turn => with_server(async |address| {
            let (mut client, _) = Client::connect(address).await?;
            client.cycle(TASKS, times).await
        }),
        #[cfg(all(target_os = "linux", target_env = "gnu", target_pointer_width = "64"))]
        Part::Commit => cluster::commit(times),
    }
}

/// Runs the server and the client on one thread, so that the OS scheduler cannot affect the count.
fn with_server(client: impl AsyncFnOnce(SocketAddr) -> Result<()>) -> Result<()> {
    Builder::new_current_thread().enable_all().build()?.block_on(async {
        let (address, server) = InProcess::serve()?;
        tokio::spawn(server);
        client(address).await
    })
}

fn codec(times: u64) -> Result<()> {
    let keys = (0..TASKS).map(key).collect::<Vec<_>>();
    let keys = keys.iter().map(|key| Key::new(key)).collect::<Result<Vec<_>, _>>()?;
    let mut requests = Vec::new();
    for (owner, &key) in (0..).zip(&keys) {
        frame::Request::Acquire { wait: 60, lease: 10, owner, key }.encode(&mut requests);
        frame::Request::Release { token: owner, key }.encode(&mut requests);
    }
    let mut decoder = RequestDecoder::with(Extensions::PLACES);
    let mut responses = Vec::new();
    for _ in 0..times / TASKS {
        responses.clear();
        decoder.feed(black_box(&requests), |frame| {
            if let frame::Request::Acquire { owner, key, .. } = frame {
                Response::GrantedUntil { token: owner, owner, ends_ms: 10_000, key }.encode(&mut responses);
            } else if let frame::Request::Release { token, key } = frame {
                Response::Released { token, key }.encode(&mut responses);
            }
        })?;
        ensure!(!black_box(&responses).is_empty(), "no response was encoded");
    }
    Ok(())
}

fn engine(times: u64) -> Result<()> {
    let mut engine = Engine::new(Config::default());
    let keys = (0..TASKS).map(key).collect::<Vec<_>>();
    let key = |owner: u64| keys.get(usize::try_from(owner).ok()?).map(String::as_bytes);
    let mut requests = (0..TASKS).map(|owner| (owner, None)).collect::<Vec<_>>();
    let (mut now, mut granted) = (0, 0);
    while granted < times {
        now += 1_000;
        for (owner, token) in requests.drain(..) {
            let key = key(owner).context("unknown owner")?;
            if let Some(token) = token {
                engine.handle(now, Input::Request(ConnId(1), Request::Release { token, key }));
            }
            let acquire = Request::Acquire {
                wait_secs: 60,
                lease_secs: 10,
                owner,
                key,
                received: now,
                keeps_place: false,
            };
            engine.handle(now, Input::Request(ConnId(1), acquire));
        }
        while let Some(batch) = engine.seal() {
            engine.handle(now, Input::Committed(batch.seq()));
            engine.recycle(batch);
        }
        engine.drain(|_, answer| {
            if let Answer::Granted { token, owner, .. } = answer {
                granted += 1;
                requests.push((owner, Some(token)));
            }
        });
        ensure!(!requests.is_empty(), "nothing was granted");
    }
    Ok(())
}
