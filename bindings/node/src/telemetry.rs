//! Telemetry events and log records, for `diagnostics_channel`.

use napi_derive::napi;
use ticketing::bridge::{Event, Record, Request, Slot};

/// See [`Record`] for the fields.
#[napi(object, object_from_js = false)]
pub struct TelemetryEvent {
    pub kind: &'static str,
    pub keys: Vec<String>,
    pub token: u64,
    pub mode: &'static str,
    pub outcome: &'static str,
    /// Milliseconds since the Unix epoch.
    pub start_time: f64,
    /// Seconds.
    pub duration: f64,
    /// The name of the acquire's call.
    pub call: Option<f64>,
    pub count: f64,
}

impl From<Record> for TelemetryEvent {
    #[allow(clippy::cast_precision_loss, reason = "the time stays accurate to a microsecond")]
    fn from(record: Record) -> Self {
        let Record { kind, keys, token, mode, outcome, start_ns, duration, context, count, .. } = record;
        let (start_time, duration) = (start_ns as f64 / 1e6, duration.as_secs_f64());
        let (call, count) = (context.parse().ok(), count as f64);
        Self { kind, keys, token, mode, outcome, start_time, duration, call, count }
    }
}

/// Makes the events of a request carry the name of its call, by which JavaScript finds the caller's async context.
#[inline]
pub(crate) fn numbered(request: Request, slot: Slot, is_subscribed: bool) -> Request {
    if is_subscribed { request.with_context(&slot.to_string()) } else { request }
}

/// A log record of the core.
#[napi(object, object_from_js = false)]
pub struct LogRecord {
    #[napi(ts_type = "'error' | 'warn' | 'info' | 'debug'")]
    pub level: String,
    pub message: String,
}

impl LogRecord {
    pub(crate) fn of(event: Event) -> Option<Self> {
        let Event::Log { level, message, .. } = event else { return None };
        Some(Self { level: level.as_str().to_ascii_lowercase(), message })
    }
}
