//! The warnings of all clients in the process.

use std::io;
use std::sync::{LazyLock, Once};

use tokio::sync::watch;
use tracing_subscriber::filter::LevelFilter;

static LOG: LazyLock<watch::Sender<String>> = LazyLock::new(watch::Sender::default);

struct Writer;

impl io::Write for Writer {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        LOG.send_modify(|log| *log += &String::from_utf8_lossy(line));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns the current end of the log. The first call starts to collect it.
pub(crate) fn position() -> usize {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        tracing_subscriber::fmt()
            .with_max_level(LevelFilter::WARN)
            .with_ansi(false)
            .with_writer(|| Writer)
            .init();
    });
    LOG.borrow().len()
}

/// Waits until the log contains `text` after the position `start`.
pub(crate) async fn wait_for(text: &str, start: usize) {
    LOG.subscribe().wait_for(|log| log[start..].contains(text)).await.unwrap();
}
