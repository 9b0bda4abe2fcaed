//! Opening, closing and querying a client.

#![allow(unsafe_code, reason = "exported, with pointers of the caller")]

use std::ffi::{c_char, c_int, c_uint};
use std::sync::Arc;

use serde_json::json;
use ticketing::ConnectionStatus;
use ticketing::embed::Embedded;

use crate::failure::Failure;
use crate::guard::{guarded, is_called_back, wait};
use crate::options::{BrokerOptions, TICKETING_ABI_VERSION};
use crate::raw::{Out, seconds};
use crate::registry::{BrokerHandle, here};
use crate::status::TICKETING_BUFFER_TOO_SMALL;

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
    guarded(|| {
        // SAFETY: NULL, or valid for writing a handle.
        let out = unsafe { Out::new(broker, "broker") }?;
        // SAFETY: NULL, or valid options as described by their size and fields.
        let builder = unsafe { BrokerOptions::read(options) }?;
        let embedded = Embedded::start(builder)?;
        out.set(BrokerHandle { id: here().brokers.insert(Arc::new(embedded)) });
        Ok(())
    })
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
/// When called from a callback, starts the shutdown and returns immediately.
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_broker_close(broker: BrokerHandle) -> c_int {
    guarded(|| {
        let embedded = here().broker(broker)?;
        close(&embedded);
        Ok(())
    })
}

/// Closes the client like ticketing_broker_close and frees its handle. Safe while other threads are
/// blocked on the client: their calls return TICKETING_CLOSED or TICKETING_INDETERMINATE. A zero
/// handle is ignored.
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_broker_free(broker: BrokerHandle) -> c_int {
    guarded(|| {
        if broker.id == 0 {
            return Ok(());
        }
        let things = here();
        let embedded = things.brokers.take(broker.id).ok_or_else(|| things.missing(broker.id, "broker"))?;
        close(&embedded);
        Ok(())
    })
}

fn close(embedded: &Embedded) {
    if is_called_back() {
        // The callback may belong to another client, whose thread must not block on this one.
        let broker = embedded.broker().clone();
        embedded.submit(async move { broker.close().await }, drop);
    } else {
        embedded.close();
    }
}

/// Blocks for up to timeout seconds until a connection is ready to serve acquires.
///
/// TICKETING_AUTH, TICKETING_TLS, TICKETING_WRONG_DOMAIN: returned as soon as every connection has
/// failed for that reason.
/// TICKETING_NOT_CONNECTED: the timeout elapsed.
/// TICKETING_CLOSED: the client is closed.
#[unsafe(no_mangle)]
pub extern "C" fn ticketing_wait_ready(broker: BrokerHandle, timeout: f64) -> c_int {
    guarded(|| {
        let broker = here().broker(broker)?;
        let timeout = seconds(timeout, "timeout")?;
        wait(broker.broker().wait_ready(timeout))?.map_err(|error| Failure::told(error, &broker))
    })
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
    guarded(|| {
        // SAFETY: NULL, or valid for writing a size.
        let length = unsafe { Out::new(length, "length") }?;
        let broker = here().broker(broker)?;
        let list: Vec<_> = broker.broker().connections().into_iter().map(connection).collect();
        let text = serde_json::Value::from(list).to_string();
        length.set(text.len());
        if text.len() >= size {
            let message = format!("buffer too small: {size} bytes, need {}", text.len() + 1);
            return Err(Failure::new(TICKETING_BUFFER_TOO_SMALL, message));
        }
        if buffer.is_null() {
            return Err(Failure::null("buffer"));
        }
        // SAFETY: the buffer has `size` bytes, which exceeds the length of the text.
        unsafe {
            buffer.cast::<u8>().copy_from_nonoverlapping(text.as_ptr(), text.len());
            buffer.add(text.len()).write(0);
        }
        Ok(())
    })
}

fn connection(status: ConnectionStatus) -> serde_json::Value {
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
