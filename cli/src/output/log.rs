//! Writes the client's log to stderr.

use std::fmt::Debug;
use std::io::{self, IsTerminal as _};

use tracing::field::Field;
use tracing::{Event, Subscriber};
use tracing_subscriber::layer::{Context, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer};

use crate::output;

/// A bad credential file causes no error until the servers drop the previous credential. Nor does a minimum hold
/// that the server has capped, whose warning has the field `release_in_secs`.
const WARNINGS: &str = "ticketing::connection::credential=warn,ticketing[{release_in_secs}]=warn";

/// Installs the subscriber for this number of `-v` flags.
pub(crate) fn start(verbose: u8) {
    if verbose == 0 {
        return tracing_subscriber::registry().with(EnvFilter::new(WARNINGS)).with(Notes).init();
    }
    tracing_subscriber::fmt()
        // Otherwise tracing reports write errors to stderr, and panics if that fails too.
        .log_internal_errors(false)
        .with_env_filter(EnvFilter::new(if verbose == 1 { "debug" } else { "trace" }))
        .with_ansi(io::stderr().is_terminal())
        .with_writer(|| output::stderr::Stderr)
        .init();
}

/// Prints events like the CLI's own warnings.
struct Notes;

impl<S: Subscriber> Layer<S> for Notes {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut parts = Vec::new();
        event.record(&mut |field: &Field, value: &dyn Debug| match field.name() {
            "message" => parts.insert(0, format!("warning: {value:?}")),
            "release_in_secs" => parts.push(format!("the lock is released in {value:?} s")),
            name => parts.push(format!("{name}: {value:?}")),
        });
        output::note(&parts.join("; "));
    }
}
