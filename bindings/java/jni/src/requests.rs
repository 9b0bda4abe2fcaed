//! The operations that complete through the queue.

use ticketing::PortableGrant;
use ticketing::bridge::{
    AcquireArgs, CampaignArgs, Client, Elector, Ending, ErrorInfo, OptionSource, Request, Table,
};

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
        "skip_if_held" => read(args)?.skip_if_held(),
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
        // The exit needs the handle, because the outcome of this release can be the only sign of a loss.
        "release" => handle(args, Table::get)?.release(),
        "exit" => handle(args, Table::remove)?.end(Ending::Returned),
        "exit_failed" => handle(args, Table::remove)?.end(Ending::Failed),
        "lost" => handle(args, Table::get)?.outcome_monitor()?.lost(),
        "loss_only" => handle(args, Table::get)?.outcome_monitor()?.loss_only().lost(),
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

/// The options that Java has set (`OptionValues.java`): a list of names and values, each encoded as a number.
struct Options(Vec<(String, u64)>);

impl Options {
    /// Reads the list, and fails if `read` leaves an option, which would otherwise be ignored.
    fn parse<T>(args: &mut Args<'_>, read: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let mut options = Self(args.get("options")?);
        let parsed = read(&mut options)?;
        options.0.first().map_or(Ok(parsed), |(name, _)| Err(malformed(name)))
    }

    fn take(&mut self, name: &str) -> Option<u64> {
        let index = self.0.iter().position(|(it, _)| it == name)?;
        Some(self.0.swap_remove(index).1)
    }
}

impl OptionSource for Options {
    type Error = ErrorInfo;

    fn seconds(&mut self, name: &'static str) -> Result<Option<f64>> {
        Ok(self.take(name).map(f64::from_bits))
    }

    fn integer(&mut self, name: &'static str) -> Result<Option<i64>> {
        Ok(self.take(name).map(u64::cast_signed))
    }

    fn flag(&mut self, name: &'static str) -> Result<Option<bool>> {
        Ok(self.take(name).map(|flag| flag != 0))
    }
}

impl Decode for AcquireArgs {
    fn decode(args: &mut Args<'_>, _: &str) -> Result<Self> {
        let mut acquire = Options::parse(args, Self::read)?;
        // In Java, a plain acquire with a `keep` of zero has no renewal, so its ticket can still start one.
        acquire.keep = acquire.keep.filter(|&keep| acquire.hold || keep != 0.0);
        Ok(acquire)
    }
}

impl Decode for CampaignArgs {
    fn decode(args: &mut Args<'_>, _: &str) -> Result<Self> {
        Options::parse(args, Self::read)
    }
}
