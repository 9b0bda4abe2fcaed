//! The operations that complete through the queue.

use ticketing::PortableGrant;
use ticketing::bridge::{AcquireArgs, CampaignArgs, Client, Elector, ErrorInfo, Request, Table, seconds};

use crate::codec::{Args, Decode, Result, malformed};
use crate::objects::{CALLS, UNRESOLVED, handle};

/// Reads the name and arguments of a request.
pub(crate) fn read(args: &mut Args<'_>) -> Result<Request> {
    let client = |args: &mut Args<'_>| args.get::<Client>("client");
    Ok(match args.get::<String>("request")?.as_str() {
        "with_context" => {
            let context: String = args.get("context")?;
            read(args)?.with_context(&context)
        }
        "acquire" => client(args)?.acquire(args.get("key")?, args.get("options")?),
        "acquire_unbounded" => client(args)?.acquire_unbounded(args.get("key")?, args.get("options")?),
        "acquire_all" => client(args)?.acquire_all(args.get("key")?, args.get("options")?),
        "adopt" => client(args)?.adopt(args.get::<PortableGrant>("grant")?, args.get("lease")?),
        "adopt_all" => client(args)?.adopt_all(args.get::<Vec<PortableGrant>>("grant")?, args.get("lease")?),
        "campaign" => client(args)?.campaign(args.get("name")?, args.get("value")?, args.get("options")?),
        "status" => client(args)?.status(args.get("key")?),
        "next_leader" => client(args)?.next_leader(args.get("name")?, &args.get("watch")?),
        "release_token" => client(args)?.release(args.get("key")?, args.get("token")?),
        "wait_ready" => client(args)?.wait_ready(args.get("timeout")?),
        "close" => client(args)?.close(),
        "position" => {
            let (client, key) = (client(args)?, args.get("key")?);
            match (CALLS.get(args.get("call")?), args.get("limit")?) {
                (Some(acquire), Some(limit)) => acquire.set_limit(limit),
                (Some(acquire), None) => acquire.position(),
                (None, _) => client.position(key),
            }
        }
        "renew" => handle(args, Table::get)?.renew(args.get("lease")?),
        "release" => handle(args, Table::remove)?.release(),
        "exit" => handle(args, Table::remove)?.exit(),
        "lost" => handle(args, Table::get)?.monitor()?.lost(),
        "loss_only" => handle(args, Table::get)?.monitor()?.loss_only().lost(),
        "next_term" => args.get::<Elector>("elector")?.next(),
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
        let Self { wait, lease, min_remaining, hold_at_least, shared, .. } = Self::default();
        let mut or = |default| args.get::<Option<f64>>(name).map(|secs| secs.unwrap_or(default));
        let mut options = Self::new(or(wait)?, or(lease)?, or(min_remaining)?, or(hold_at_least)?);
        // Auto-renewal starts after the grant, but an invalid time limit must fail before anything is sent.
        seconds("keep", or(0.0)?)?;
        options.limit = args.get("limit")?;
        options.shared = args.get::<Option<_>>("shared")?.unwrap_or(shared);
        options.resolve = args.get("resolve")?;
        options.deadline = args.get("deadline")?;
        Ok(options)
    }
}

impl Decode for CampaignArgs {
    fn decode(args: &mut Args<'_>, _: &str) -> Result<Self> {
        let mut options = Self::default();
        options.wait = args.get("wait")?;
        options.lease = args.get::<Option<_>>("lease")?.unwrap_or(options.lease);
        options.deadline = args.get("deadline")?;
        Ok(options)
    }
}
