//! Detects that the reader of stdout has exited, without writing to it.

use std::{future, io, thread};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::retry_on_intr;
use tokio::sync::oneshot;

/// Completes once nothing can read stdout any more. Never completes for a file.
pub(crate) async fn closed() {
    let (sender, closed) = oneshot::channel();
    // Not `spawn_blocking`, for which the runtime would wait at exit.
    let _ = thread::Builder::new().spawn(move || {
        let stdout = io::stdout();
        let mut polled = [PollFd::new(&stdout, PollFlags::HUP)];
        if retry_on_intr(|| poll(&mut polled, None)).is_ok()
            && polled[0].revents().intersects(PollFlags::ERR | PollFlags::HUP)
        {
            let _ = sender.send(());
        }
    });
    if closed.await.is_err() {
        // The next write still detects a broken pipe.
        future::pending::<()>().await;
    }
}
