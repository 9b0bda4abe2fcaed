//! Forwards the core's log events to the queues that subscribe to them.

use std::fmt::{self, Write as _};
use std::sync::{Arc, Weak};

use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

use super::queue::{Inner, Queue};
use crate::system::fork::ForkSafeMutex;
use crate::types::log_topic::LogTopic;

static SUBSCRIPTIONS: ForkSafeMutex<Vec<(Weak<Inner>, Level)>> = ForkSafeMutex::new(Vec::new());

impl Queue {
    /// Delivers the log events of all clients in this process to the queue, from `level` (at most `DEBUG`)
    /// up to `ERROR`. A second call changes the level.
    ///
    /// The queue holds up to 1,024 of them. Further ones are dropped, and the next message reports their
    /// number. This installs the global `tracing` subscriber, and has no effect if there already is one.
    pub fn subscribe_to_logs(&self, level: Level) {
        let queue = Arc::downgrade(&self.0);
        SUBSCRIPTIONS.with(|subscriptions| {
            subscriptions.retain(|(other, _)| other.strong_count() > 0 && !other.ptr_eq(&queue));
            subscriptions.push((queue, level));
        });
        let _ = tracing::subscriber::set_global_default(Forward);
    }
}

/// Spans are disabled, because they would add overhead to every request.
struct Forward;

impl Subscriber for Forward {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() <= Level::DEBUG && metadata.target().starts_with("ticketing")
    }

    fn event(&self, event: &Event<'_>) {
        let (level, topic) = (*event.metadata().level(), LogTopic::of(event.metadata()));
        let mut text = Text::default();
        event.record(&mut text);
        for (queue, _) in SUBSCRIPTIONS.with(|all| all.clone()).iter().filter(|(_, max)| level <= *max) {
            if let Some(queue) = queue.upgrade() {
                queue.log(level, topic, format!("{}{}", text.message, text.fields));
            }
        }
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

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
