//! Captures the log messages of one test's nodes, although tests can share a process.

use std::cell::RefCell;
use std::fmt::Debug;
use std::sync::{Arc, Mutex, Once};

use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

thread_local! {
    static MESSAGES: RefCell<Messages> = RefCell::default();
}

#[derive(Clone, Default)]
pub(crate) struct Messages(Arc<Mutex<Vec<String>>>);

impl Messages {
    /// Collects the messages of the nodes that this thread starts from now on.
    pub(crate) fn capture() -> Self {
        static SUBSCRIBE: Once = Once::new();
        SUBSCRIBE.call_once(|| tracing::subscriber::set_global_default(Collector).unwrap());
        MESSAGES.take();
        MESSAGES.with_borrow(Self::clone)
    }

    /// Returns a hook that makes a new thread log to the same place as this one.
    pub(crate) fn inherit() -> impl Fn() + Send + Sync {
        let messages = MESSAGES.with_borrow(Self::clone);
        move || MESSAGES.set(messages.clone())
    }

    pub(crate) fn count(&self, text: &str) -> usize {
        self.0.lock().unwrap().iter().filter(|message| message.contains(text)).count()
    }
}

struct Collector;

impl Subscriber for Collector {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        ["ticketing_cluster", "ticketing_peer"].iter().any(|name| metadata.target().starts_with(name))
            && *metadata.level() <= Level::INFO
    }

    fn event(&self, event: &Event<'_>) {
        event.record(&mut |field: &Field, value: &dyn Debug| {
            if matches!(field.name(), "message" | "reason") {
                // A thread can log while it exits.
                let _ = MESSAGES.try_with(|to| to.borrow().0.lock().unwrap().push(format!("{value:?}")));
            }
        });
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
