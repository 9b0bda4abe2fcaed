//! `ticketing top`: how busy the servers are, and what most wait for, again and again.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::{Value, json};
use ticketing_admin_client::request;
use tokio::time::{Instant, sleep};

use crate::admin::read;
use crate::args::Top;
use crate::exit::Exit;
use crate::failure::{Failure, print_result};
use crate::locks::{Page, table};
use crate::output::{self, Format};
use crate::runtime::runtime;

/// Puts the cursor into the first corner and clears the screen behind it.
const CLEAR: &str = "\u{1b}[H\u{1b}[J";

/// What is counted: the name of the metric, and how it is called here.
const COUNTED: [(&str, &str); 3] = [
    ("ticketing_grants_total", "granted"),
    ("ticketing_releases_total", "released"),
    ("ticketing_expirations_total", "ran out"),
];

/// The counters of a server at a moment.
#[derive(Clone, Copy, Debug)]
struct Counted {
    at: Instant,
    server: SocketAddr,
    totals: [f64; COUNTED.len()],
}

/// A server at a moment, and the locks for which most wait.
struct Look {
    counted: Counted,
    status: Value,
    locks: String,
}

/// Prints until it is interrupted, or has printed as often as it was told; the exit code.
pub(crate) fn run(args: &Top, format: Format) -> Result<u8, Failure> {
    runtime()?.block_on(async {
        let path = format!("/locks?sort=queue&limit={}", args.limit);
        let mut before: Option<Counted> = None;
        let mut left = args.count;
        while left != Some(0) {
            match look(args, &path).await {
                // Another node that leads has counters of its own.
                Ok(now) => {
                    let earlier =
                        before.replace(now.counted).filter(|before| before.server == now.counted.server);
                    if let Some(before) = earlier {
                        now.print(now.counted.rates(&before), format)?;
                        left = left.map(|left| left - 1);
                    }
                }
                // Whoever watches wants to see how an election ends.
                Err(failure) if before.is_some() && left != Some(1) => {
                    output::note(failure.message());
                    left = left.map(|left| left - 1);
                }
                Err(failure) => return Err(failure),
            }
            if left != Some(0) {
                sleep(args.interval.max(Duration::from_millis(100))).await;
            }
        }
        Ok(0)
    })
}

async fn look(args: &Top, path: &str) -> Result<Look, Failure> {
    let (server, locks) = args.admin.ask_leader("GET", path).await?;
    let secret = args.admin.secret()?;
    let get = async |path| {
        let answer = request(server, secret.as_ref(), "GET", path).await;
        answer.map_err(|error| Failure::new(Exit::NotConnected, error.to_string()))
    };
    let counted = Counted::at(server, &get("/metrics").await?);
    Ok(Look { counted, status: read(&get("/status").await?)?, locks })
}

impl Look {
    fn print(&self, rates: [f64; COUNTED.len()], format: Format) -> Result<(), Failure> {
        let server = self.counted.server;
        match format {
            Format::Human => print_result(&format!(
                "{CLEAR}{}",
                for_people(server, &self.status, rates, &read(&self.locks)?)
            )),
            Format::Json => {
                print_result(&for_programs(server, &self.status, rates, &read(&self.locks)?).to_string())
            }
        }
    }
}

impl Counted {
    fn at(server: SocketAddr, metrics: &str) -> Self {
        let total = |(metric, _): (&str, &str)| {
            let value =
                metrics.lines().find_map(|line| line.strip_prefix(metric)?.strip_prefix(' ')?.parse().ok());
            value.unwrap_or_default()
        };
        Self { at: Instant::now(), server, totals: COUNTED.map(total) }
    }

    /// How many there were a second since then.
    fn rates(&self, before: &Self) -> [f64; COUNTED.len()] {
        let seconds = (self.at - before.at).as_secs_f64();
        std::array::from_fn(|index| (self.totals[index] - before.totals[index]).max(0.0) / seconds)
    }
}

fn for_people(server: SocketAddr, status: &Value, rates: [f64; COUNTED.len()], page: &Page) -> String {
    let rates = COUNTED.iter().zip(rates).map(|((_, name), rate)| format!("{name} {rate:.0}/s"));
    format!(
        "{server}   held {}   waiting {}   clients {}   {}\n\n{}",
        status["locks"]["held"],
        status["waiters"]["waiting"],
        status["connections"]["open"],
        rates.collect::<Vec<_>>().join("   "),
        table(&page.locks),
    )
}

fn for_programs(server: SocketAddr, status: &Value, rates: [f64; COUNTED.len()], locks: &Value) -> Value {
    let [granted, released, expired] = rates.map(|rate| (rate * 10.0).round() / 10.0);
    json!({
        "admin": server.to_string(),
        "held": status["locks"]["held"],
        "waiting": status["waiters"]["waiting"],
        "clients": status["connections"]["open"],
        "granted_per_second": granted,
        "released_per_second": released,
        "expired_per_second": expired,
        "locks": locks["locks"],
    })
}
