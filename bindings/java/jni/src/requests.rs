//! The operations that complete through the queue.

use ticketing::Grant;
use ticketing::bridge::{AcquireArgs, Client, ErrorInfo, Request, Table, seconds};

use crate::codec::{Args, Decode, Result, malformed};
use crate::objects::{CALLS, UNRESOLVED, handle};

/// Reads the name and arguments of a request.
pub(crate) fn read(args: &mut Args<'_>) -> Result<Request> {
    let client = |args: &mut Args<'_>| args.get::<Client>("client");
    Ok(match args.get::<String>("request")?.as_str() {
        "acquire" => client(args)?.acquire(args.get("key")?, args.get("options")?),
        "acquire_all" => client(args)?.acquire_all(args.get("key")?, args.get("options")?),
        "adopt" => client(args)?.adopt(args.get::<Grant>("grant")?, args.get("lease")?),
        "adopt_all" => client(args)?.adopt_all(args.get::<Vec<Grant>>("grant")?, args.get("lease")?),
        "release_token" => client(args)?.release(args.get("key")?, args.get("token")?),
        "wait_ready" => client(args)?.wait_ready(args.get("timeout")?),
        "close" => client(args)?.close(),
        "position" => {
            let (client, key) = (client(args)?, args.get("key")?);
            CALLS.get(args.get("call")?).map_or_else(|| client.position(key), |acquire| acquire.position())
        }
        "renew" => handle(args, Table::get)?.renew(args.get("lease")?),
        "release" => handle(args, Table::remove)?.release(),
        "exit" => handle(args, Table::remove)?.exit(),
        "lost" => handle(args, Table::get)?.monitor()?.lost(),
        "verify" => {
            let invalid = || {
                ErrorInfo::invalid("only the original exception of an indeterminate acquire can be verified")
            };
            let error = args.get::<Option<u64>>("error")?.and_then(|id| UNRESOLVED.get(id));
            error.ok_or_else(invalid)?.verify(args.get("timeout")?)
        }
        unknown => return Err(malformed(unknown)),
    })
}

impl Decode for AcquireArgs {
    fn decode(args: &mut Args<'_>, name: &str) -> Result<Self> {
        let Self { wait, lease, min_remaining, hold_at_least, .. } = Self::default();
        let mut or = |default| args.get::<Option<f64>>(name).map(|secs| secs.unwrap_or(default));
        let options = Self::new(or(wait)?, or(lease)?, or(min_remaining)?, or(hold_at_least)?);
        // Auto-renewal starts after the grant, but an invalid limit must fail before anything is sent.
        seconds("keep", or(0.0)?)?;
        Ok(options)
    }
}
