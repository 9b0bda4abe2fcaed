//! Forwards the core's log events to Python's `logging`.
//!
//! Events are written to a pipe that a Python thread reads. The client thread never takes the GIL and
//! never blocks: lines that do not fit in the pipe are dropped, and their count is reported later. A
//! forked child gets its own pipe.

use std::fmt::{self, Write as _};
use std::io::{self, Write as _};
use std::os::fd::{IntoRawFd as _, RawFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwapOption;
use pyo3::prelude::*;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

use crate::forks_in_c::expect_reader;
use crate::process::Own;

/// Large enough for every core message, and small enough that a line is written atomically even if every
/// byte is escaped.
const MAX_MESSAGE_BYTES: usize = 600;

static PIPE: ArcSwapOption<Pipe> = ArcSwapOption::const_empty();

struct Pipe {
    writer: io::PipeWriter,
    here: Own<()>,
}

/// The number of lines dropped because the pipe was full.
static LOST: AtomicU64 = AtomicU64::new(0);

/// Opens this process's log pipe and returns the file descriptor to read with `read_log`. Each line is a
/// JSON list of the `logging` level and the message.
#[pyfunction]
pub(crate) fn open_log(is_threaded: bool) -> io::Result<RawFd> {
    if is_threaded {
        expect_reader();
    }
    let (reader, writer) = io::pipe()?;
    rustix::io::ioctl_fionbio(&writer, true)?;
    PIPE.store(Some(Arc::new(Pipe { writer, here: Own::new(()) })));
    // The subscriber is permanent; a second interpreter in this process shares it.
    let _ = tracing::subscriber::set_global_default(Forward);
    Ok(reader.into_raw_fd())
}

/// Closes the pipe. Its reader sees EOF, and further events are dropped.
#[pyfunction]
pub(crate) fn close_log() {
    PIPE.store(None);
}

/// Forwards the core's events. Spans are disabled, because they would add overhead to every request.
struct Forward;

impl Subscriber for Forward {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() <= Level::DEBUG && metadata.target().starts_with("ticketing")
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        // Never called, because no span is enabled.
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut text = Text::default();
        event.record(&mut text);
        let Text { mut message, fields } = text;
        message += &fields;
        message.truncate(message.floor_char_boundary(MAX_MESSAGE_BYTES));
        let lost = LOST.swap(0, Ordering::AcqRel);
        if lost > 0 {
            message += &format!(" ({lost} earlier log messages were dropped)");
        }
        if !write(level(*event.metadata().level()), &message) {
            LOST.fetch_add(lost + 1, Ordering::AcqRel);
        }
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

/// Writes a line and returns whether it fit in the pipe.
fn write(level: u8, message: &str) -> bool {
    let pipe = PIPE.load();
    let Some(pipe) = pipe.as_ref().filter(|pipe| pipe.here.get().is_some()) else { return false };
    let line = format!("{}\n", serde_json::json!([level, message]));
    (&pipe.writer).write(line.as_bytes()).is_ok()
}

/// Maps a level to its `logging` number.
fn level(level: Level) -> u8 {
    match level {
        Level::ERROR => 40,
        Level::WARN => 30,
        Level::INFO => 20,
        _ => 10,
    }
}

/// An event formatted as its message followed by its fields.
#[derive(Default)]
struct Text {
    message: String,
    fields: String,
}

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        // Writing to a string cannot fail.
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.fields, " {name}={value:?}"),
        };
    }
}
