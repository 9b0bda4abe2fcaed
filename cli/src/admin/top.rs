//! `ticketing top`: periodically shows grant rates and the most contended locks.

use std::time::Duration;

use serde_json::{Value, json};
use ticketing_admin_client::AdminClient;
use tokio::time::{Instant, sleep};

use crate::admin::connection::{block_on, failure, read};
use crate::admin::locks::{Page, table};
use crate::args::Top;
use crate::output::failure::{Failure, print_result};
use crate::output::{self, Format};

/// ANSI sequence: move the cursor home and clear the screen.
const CLEAR: &str = "\u{1b}[H\u{1b}[J";

/// Counter metrics and their display labels.
const COUNTERS: [(&str, &str); 3] = [
    ("ticketing_grants_total", "granted"),
    ("ticketing_releases_total", "released"),
    ("ticketing_expirations_total", "expired"),
];

/// A sample of one server's counters.
#[derive(Clone, Debug)]
struct Counters {
    at: Instant,
    server: String,
    totals: [f64; COUNTERS.len()],
}

/// A sample of one server's counters, status and most contended locks.
struct Snapshot {
    server: AdminClient,
    counters: Counters,
    status: Value,
    locks: String,
}

/// Refreshes until interrupted or until `--count` is reached. Returns the exit code.
pub(crate) fn run(args: &Top, format: Format) -> Result<u8, Failure> {
    block_on(async {
        let path = format!("/locks?sort=queue&limit={}", args.limit);
        let mut before: Option<Counters> = None;
        let mut left = args.count;
        while left != Some(0) {
            match take_snapshot(args, &path).await {
                // Counters are per node, so no rate is computed across a leader change.
                Ok(now) => {
                    let earlier = before
                        .replace(now.counters.clone())
                        .filter(|before| before.server == now.counters.server);
                    if let Some(before) = earlier {
                        now.print(now.counters.rates(&before), format)?;
                        left = left.map(|left| left - 1);
                    }
                }
                // Keep refreshing through an election.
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

async fn take_snapshot(args: &Top, path: &str) -> Result<Snapshot, Failure> {
    let (server, locks) = args.admin.request_leader("GET", path).await?;
    let get = async |path| {
        let response = server.request("GET", path).await;
        response.map_err(|error| failure(&error))
    };
    let counters = Counters::at(server.to_string(), &get("/metrics").await?);
    let status = read(&server, &get("/status").await?)?;
    Ok(Snapshot { server, counters, status, locks })
}

impl Snapshot {
    fn print(&self, rates: [f64; COUNTERS.len()], format: Format) -> Result<(), Failure> {
        let server = &self.counters.server;
        match format {
            Format::Human => print_result(&format!(
                "{CLEAR}{}",
                render_text(server, &self.status, rates, &read(&self.server, &self.locks)?)
            )),
            Format::Json => print_result(
                &render_json(server, &self.status, rates, &read(&self.server, &self.locks)?).to_string(),
            ),
        }
    }
}

impl Counters {
    fn at(server: String, metrics: &str) -> Self {
        let total = |(metric, _): (&str, &str)| {
            let value =
                metrics.lines().find_map(|line| line.strip_prefix(metric)?.strip_prefix(' ')?.parse().ok());
            value.unwrap_or_default()
        };
        Self { at: Instant::now(), server, totals: COUNTERS.map(total) }
    }

    /// Per-second rates since the earlier sample.
    fn rates(&self, before: &Self) -> [f64; COUNTERS.len()] {
        let seconds = (self.at - before.at).as_secs_f64();
        std::array::from_fn(|index| (self.totals[index] - before.totals[index]).max(0.0) / seconds)
    }
}

fn render_text(server: &str, status: &Value, rates: [f64; COUNTERS.len()], page: &Page) -> String {
    let rates = COUNTERS.iter().zip(rates).map(|((_, name), rate)| format!("{name} {rate:.0}/s"));
    format!(
        "{server}   held {}   waiting {}   clients {}   {}\n\n{}",
        status["locks"]["held"],
        status["waiters"]["waiting"],
        status["connections"]["open"],
        rates.collect::<Vec<_>>().join("   "),
        table(&page.locks),
    )
}

fn render_json(server: &str, status: &Value, rates: [f64; COUNTERS.len()], locks: &Value) -> Value {
    let [granted, released, expired] = rates.map(|rate| (rate * 10.0).round() / 10.0);
    json!({
        "admin": server,
        "held": status["locks"]["held"],
        "waiting": status["waiters"]["waiting"],
        "clients": status["connections"]["open"],
        "granted_per_second": granted,
        "released_per_second": released,
        "expired_per_second": expired,
        "locks": locks["locks"],
    })
}
