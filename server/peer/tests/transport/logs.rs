//! Captures the log output of a test's thread, which runs all of its tasks.

use std::cell::RefCell;
use std::io;
use std::sync::Once;

thread_local! {
    static LINES: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// The lines of INFO and above of this thread.
pub(crate) struct Logs(());

impl Logs {
    /// Discards earlier output and starts capturing.
    pub(crate) fn collect() -> Self {
        listen();
        LINES.with_borrow_mut(Vec::clear);
        Self(())
    }

    /// The lines that contain `text`.
    pub(crate) fn with(&self, text: &str) -> Vec<String> {
        self.text().lines().filter(|line| line.contains(text)).map(Into::into).collect()
    }

    #[allow(clippy::unused_self)] // `self` proves that capturing has started.
    pub(crate) fn text(&self) -> String {
        String::from_utf8(LINES.with_borrow(Clone::clone)).unwrap()
    }
}

/// Installs one global subscriber before anything is logged, because tracing caches per call site
/// whether it is enabled.
pub(crate) fn listen() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        tracing_subscriber::fmt()
            .with_writer(|| Line)
            .with_ansi(false)
            .with_max_level(tracing::Level::INFO)
            .init();
    });
}

struct Line;

impl io::Write for Line {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        LINES.with_borrow_mut(|lines| lines.extend_from_slice(bytes));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
