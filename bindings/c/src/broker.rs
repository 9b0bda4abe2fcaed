//! Opening, closing and querying a client.

use std::ffi::{c_char, c_int, c_uint};

use serde_json::{Value, json};
use ticketing::ConnectionStatus;
use ticketing::bridge::Client;

use crate::callback::check_may_block;
use crate::failure::guarded;
use crate::handles::{BROKERS, BrokerHandle};
use crate::options::{BrokerOptions, TICKETING_ABI_VERSION};
use crate::raw::{Out, write_string};
use crate::request::{Request, TICKETING_OP_OPEN, TICKETING_OP_WAIT_READY};

/// Returns the library's ABI version. See TICKETING_ABI_VERSION.
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_abi_version() -> c_uint {
    TICKETING_ABI_VERSION
}

/// Returns the library version, such as "1.2.3".
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_version() -> *const c_char {
    concat!(env!("CARGO_PKG_VERSION"), "\0").as_ptr().cast()
}

/// Creates a client. Returns immediately and connects in the background, retrying servers that are
/// not yet reachable. Free it with ticketing_broker_free.
///
/// TICKETING_INVALID_INPUT: invalid options.
/// TICKETING_TLS: unusable certificates or server name.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_broker_open(
    options: *const BrokerOptions,
    broker: *mut BrokerHandle,
) -> c_int {
    let request = Request { broker_options: options, ..Request::new(TICKETING_OP_OPEN) };
    guarded(|| Out::new(broker, "broker").and_then(|out| request.run().map(|event| out.set(event.broker))))
}

/// Closes the client gracefully. New acquires are rejected, pending acquires fail with
/// TICKETING_CLOSED (or TICKETING_INDETERMINATE if their outcome is unknown), locks held by tickets
/// are released, and every pending callback is invoked. Blocks until this completes: at most 5 s,
/// or 2 s if no server responds, plus the time spent in callbacks. The handle stays valid, and
/// closing is idempotent.
///
/// Afterwards, the client's tickets have no lease remaining and releasing them returns
/// TICKETING_CLOSED. Locks detached with ticketing_ticket_detach stay held.
///
/// The lock of a running block (see ticketing_ticket_enter) is not released. The block gets a stop
/// request and a further drain_timeout to exit, while auto-renewal continues. It then gets a loss,
/// and its lease is left to expire. The same applies to the function of an elector.
///
/// When called from a callback, starts the shutdown and returns immediately.
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_broker_close(broker: BrokerHandle) -> c_int {
    guarded(|| BROKERS.get(broker.id).map(|client| close(&client)))
}

/// Closes the client like ticketing_broker_close and frees its handle. Safe while other threads are
/// blocked on the client: their calls return TICKETING_CLOSED or TICKETING_INDETERMINATE. A zero
/// handle is ignored.
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_broker_free(broker: BrokerHandle) -> c_int {
    BROKERS.free(broker.id, |client| close(&client))
}

fn close(client: &Client) {
    // A callback may belong to another client, whose thread must not block on this one.
    if check_may_block().is_ok() { client.join() } else { drop(client.close().submit()) }
}

/// Blocks for up to timeout seconds until a connection is ready to serve acquires.
///
/// TICKETING_AUTH, TICKETING_TLS, TICKETING_WRONG_DOMAIN: returned as soon as every connection has
/// failed for that reason.
/// TICKETING_NOT_CONNECTED: the timeout elapsed.
/// TICKETING_CLOSED: the client is closed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_wait_ready(broker: BrokerHandle, timeout: f64) -> c_int {
    Request { broker, seconds: timeout, ..Request::new(TICKETING_OP_WAIT_READY) }.run_for_status()
}

/// Writes the connection status as a NUL-terminated JSON array, in address order. Each element has
/// "address", "open", "domain" (32 hex digits or null), "node" (decimal string or null), "leads"
/// (true, false or null), "extension" and "last_error" (string or null).
///
/// Sets *length to the length in bytes, excluding the NUL. If the buffer is too small, writes
/// nothing to it and returns TICKETING_BUFFER_TOO_SMALL. To query the length, pass a NULL buffer
/// and a size of 0.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ticketing_connections(
    broker: BrokerHandle,
    buffer: *mut c_char,
    size: usize,
    length: *mut usize,
) -> c_int {
    let list = || {
        Ok(Value::from_iter(BROKERS.get(broker.id)?.connections()?.into_iter().map(connection)).to_string())
    };
    guarded(|| write_string((buffer, size, length), list))
}

fn connection(status: ConnectionStatus) -> Value {
    let ConnectionStatus { address, open, domain, node, leads, extension, last_error } = status;
    json!({
        "address": address,
        "open": open,
        "domain": domain.map(|domain| domain.to_string()),
        "node": node.map(|node| node.to_string()),
        "leads": leads,
        "extension": extension,
        "last_error": last_error,
    })
}
