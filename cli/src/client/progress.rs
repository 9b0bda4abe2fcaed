//! Shows the progress of a wait on a terminal.
//!
//! A spinner erases its line, which under `xargs -P` or `make -j` can contain the holder's password prompt. It is
//! therefore drawn only if no other program shares the terminal.

use std::future;
use std::io::{self, IsTerminal as _};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressFinish};
use ticketing::TicketBroker;

use crate::output;
use crate::output::failure::causes;

/// Shorter waits show no progress.
const SHOW_AFTER: Duration = Duration::from_millis(500);
const SHOW_EVERY: Duration = Duration::from_secs(1);
const SPINNER_FRAMES: u32 = 8;

/// The output that the terminal allows at the moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Style {
    Spinner,
    /// A single ordinary line, in a script or a pipeline.
    Line,
}

/// Shows `message`, or the reason why no server is available, while `wait` is pending.
pub(crate) async fn with_progress<T>(
    broker: &TicketBroker,
    wait: impl Future<Output = T>,
    message: impl AsyncFn() -> String,
) -> T {
    let message = async || match broker.wait_ready(Duration::ZERO).await {
        Ok(()) => message().await,
        Err(error) => output::escaped(&format!("waiting for a server{}", causes(&error))),
    };
    tokio::select! {
        biased;
        result = wait => result,
        never = show(message) => never,
    }
}

async fn show(message: impl AsyncFn() -> String) -> ! {
    if !io::stderr().is_terminal() {
        future::pending::<!>().await;
    }
    tokio::time::sleep(SHOW_AFTER).await;
    let mut spinner = None;
    loop {
        let text = message().await;
        // `enable_steady_tick` starts a thread, and panics at the process limit.
        for _ in 0..SPINNER_FRAMES {
            let style = style();
            if style == Some(Style::Spinner) {
                let start = || ProgressBar::new_spinner().with_finish(ProgressFinish::AndClear);
                spinner.get_or_insert_with(start).set_message(text.clone());
            } else if let Some(spinner) = spinner.take() {
                // After `bg`, its line belongs to the shell.
                spinner.set_draw_target(ProgressDrawTarget::hidden());
            } else if style == Some(Style::Line) {
                output::note(&text);
                future::pending::<!>().await;
            }
            spinner.iter().for_each(ProgressBar::tick);
            tokio::time::sleep(SHOW_EVERY / SPINNER_FRAMES).await;
        }
    }
}

/// `None` in the background, and while another program has disabled echo for a password or a full screen.
#[cfg(unix)]
fn style() -> Option<Style> {
    // rustix cannot represent a group of another PID namespace.
    use nix::unistd::{getpgrp, getpid};
    use rustix::termios::{LocalModes, tcgetattr, tcgetpgrp};

    if tcgetpgrp(io::stderr()).is_ok_and(|foreground| foreground.as_raw_pid() != getpgrp().as_raw()) {
        None
    } else if getpgrp() == getpid() && io::stdout().is_terminal() {
        Some(Style::Spinner)
    } else {
        tcgetattr(io::stderr()).ok()?.local_modes.contains(LocalModes::ECHO).then_some(Style::Line)
    }
}

/// A console has no foreground group.
#[cfg(not(unix))]
fn style() -> Option<Style> {
    Some(if io::stdout().is_terminal() { Style::Spinner } else { Style::Line })
}
