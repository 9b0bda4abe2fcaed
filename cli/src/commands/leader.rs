//! `ticketing leader`: shows or follows the leader of an election.

use std::io::ErrorKind;
use std::pin::pin;

use serde_json::{Value, json};
use ticketing::{KeyStatus, Leader, TicketBroker};

use crate::args::{self, Connection};
use crate::output::escaped;
use crate::output::exit::Exit;
use crate::output::failure::{Failure, print_result};
use crate::output::{self, Format};
use crate::runtime::runtime;

/// Runs the subcommand. Returns the exit code.
pub(crate) fn run(args: &args::Leader, connection: &Connection, format: Format) -> Result<u8, Failure> {
    args.validate()?;
    runtime()?.block_on(async {
        let broker = connection.broker()?;
        let name = &args.name;
        let result =
            if args.watch { watch(&broker, name, format).await } else { show(&broker, name, format).await };
        broker.close().await;
        result
    })
}

async fn show(broker: &TicketBroker, name: &str, format: Format) -> Result<u8, Failure> {
    let KeyStatus { leader, holders, waiters, .. } = broker.status(name).await?;
    print_result(&match format {
        Format::Human => format!("{}; holders: {holders}, waiters: {waiters}", to_text(leader.as_ref())),
        Format::Json => {
            let mut object = to_json(name, leader.as_ref());
            object["holders"] = holders.into();
            object["waiters"] = waiters.into();
            object.to_string()
        }
    })?;
    Ok(if leader.is_some() { 0 } else { Exit::NotHeld.code() })
}

/// Prints each change until stdout is closed.
async fn watch(broker: &TicketBroker, name: &str, format: Format) -> Result<u8, Failure> {
    let mut watch = broker.watch(name);
    #[cfg(unix)]
    let mut closed = pin!(crate::supervise::system::stdout::closed());
    #[cfg(windows)]
    let mut closed = pin!(std::future::pending::<()>());
    loop {
        let change = tokio::select! {
            change = watch.next() => change,
            () = &mut closed => return Ok(0),
        };
        let leader = change.inspect_err(|error| {
            if error.is_busy() && format == Format::Human {
                output::note("the server may have reached its --max-observers");
            }
        })?;
        let line = match format {
            Format::Human => to_text(leader.as_ref()),
            Format::Json => to_json(name, leader.as_ref()).to_string(),
        };
        match output::try_line(&line) {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::BrokenPipe => return Ok(0),
            Err(error) => return Err(Failure::system("cannot write the result", error)),
        }
    }
}

fn to_text(leader: Option<&Leader>) -> String {
    leader.map_or("no leader".to_owned(), |leader| {
        format!("{} (token {})", escaped(&leader.value), leader.token)
    })
}

fn to_json(name: &str, leader: Option<&Leader>) -> Value {
    let (value, token) = leader.map(|leader| (&leader.value, leader.token.to_string())).unzip();
    json!({ "key": name, "value": value, "token": token })
}
