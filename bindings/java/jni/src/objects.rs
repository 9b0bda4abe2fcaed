//! The objects that Java refers to by ID.

use ticketing::bridge::{
    Call, Client, Elector, ErrorCode, ErrorInfo, Handle, Subscription, Table, Watch, camel_case,
};
use ticketing::{ErrorKind, LossReason};

use crate::codec::{Args, Decode, Reply, Result, malformed};

pub(crate) static CLIENTS: Table<Client> = Table::new();
/// Calls that are neither claimed nor cancelled.
pub(crate) static CALLS: Table<Call> = Table::new();
pub(crate) static ELECTORS: Table<Elector> = Table::new();
pub(crate) static HANDLES: Table<Handle> = Table::new();
pub(crate) static SUBSCRIPTIONS: Table<Subscription> = Table::new();
pub(crate) static WATCHES: Table<Watch> = Table::new();
/// Indeterminate acquires, which can be verified.
pub(crate) static UNRESOLVED: Table<ErrorInfo> = Table::new();

impl Decode for Elector {
    fn decode(args: &mut Args<'_>, name: &str) -> Result<Self> {
        ELECTORS.get(args.get(name)?).ok_or_else(|| malformed(name))
    }
}

impl Decode for Watch {
    fn decode(args: &mut Args<'_>, name: &str) -> Result<Self> {
        WATCHES.get(args.get(name)?).ok_or_else(|| malformed(name))
    }
}

impl Decode for Client {
    fn decode(args: &mut Args<'_>, name: &str) -> Result<Self> {
        let closed = || ErrorInfo::new(ErrorCode::Kind(ErrorKind::Closed), "client is closed");
        CLIENTS.get(args.get(name)?).ok_or_else(closed)
    }
}

/// Reads the ID and key of a handle. `lookup` is [`Table::get`], or [`Table::remove`] for its last use.
pub(crate) fn handle(
    args: &mut Args<'_>,
    lookup: fn(&Table<Handle>, u64) -> Option<Handle>,
) -> Result<Handle> {
    let (id, key): (u64, String) = (args.get("handle")?, args.get("key")?);
    lookup(&HANDLES, id).ok_or_else(|| {
        let message = format!("lock {key:?}: the ticket was already released or detached");
        ErrorInfo::new(ErrorCode::Kind(ErrorKind::NotHeld), message)
    })
}

/// Appends the fields of a `TicketException`.
pub(crate) fn put_error(reply: Reply, error: &ErrorInfo) -> Reply {
    let code = error.code();
    // A JVM does not survive a fork, and the outcome of a cancelled call is never delivered.
    let kind = if let ErrorCode::Kind(kind) = code { kind.as_str() } else { "internal" };
    let is_unresolved = code == ErrorCode::Kind(ErrorKind::Indeterminate);
    let reply = reply.put(error.message_with(camel_case).as_str()).put(kind).put(code.is_transient());
    let reply = reply.put(error.key()).put(error.owner()).put(error.token());
    let reply = reply.put(error.loss_reason().map(LossReason::as_str));
    let reply = reply.put(is_unresolved.then(|| UNRESOLVED.insert(error.clone())));
    error.others().iter().fold(reply.put(error.others().len() as u64), put_error)
}
