//! Runs file operations on threads of their own, so that a hung file occupies no shared thread and blocks no other
//! file.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::thread;
use std::time::Duration;

/// The timeout for one file.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

/// Each hung file occupies a thread. At this number, no file is read until one of them returns.
const MAX_HUNG: usize = 8;

type Job = Box<dyn FnOnce() + Send>;

/// Runs one operation at a time, and abandons a thread that does not return.
#[derive(Debug)]
pub(super) struct Reader<T> {
    timeout: Duration,
    worker: Option<Sender<Job>>,
    /// The pending results of the abandoned threads.
    hung: BTreeMap<PathBuf, Receiver<T>>,
}

impl<T: Send + 'static> Reader<T> {
    pub(super) const fn new(timeout: Duration) -> Self {
        Self { timeout, worker: None, hung: BTreeMap::new() }
    }

    /// Runs `read`, which accesses `path`, and blocks for up to the timeout.
    ///
    /// # Errors
    /// The reason why it did not complete.
    pub(super) fn run(
        &mut self,
        path: &Path,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, String> {
        let timed_out = format!("timed out after {:?}", self.timeout);
        self.hung.retain(|_, result| matches!(result.try_recv(), Err(TryRecvError::Empty)));
        if self.hung.contains_key(path) {
            return Err(timed_out);
        }
        if self.hung.len() >= MAX_HUNG {
            return Err(format!("reads of {MAX_HUNG} other files are still blocked"));
        }
        let worker = self.worker.take().map_or_else(start_worker, Ok)?;
        let (sender, result) = channel();
        // Neither side waits for a message that cannot be sent.
        let _ = worker.send(Box::new(move || drop(sender.send(read()))));
        let Ok(value) = result.recv_timeout(self.timeout) else {
            self.hung.insert(path.to_owned(), result);
            return Err(timed_out);
        };
        self.worker = Some(worker);
        Ok(value)
    }

    /// Lets the idle thread exit.
    pub(super) fn release_thread(&mut self) {
        self.worker = None;
    }
}

fn start_worker() -> Result<Sender<Job>, String> {
    let (worker, jobs) = channel::<Job>();
    let started = thread::Builder::new().name("file-reader".to_owned()).spawn(|| {
        for job in jobs {
            job();
        }
    });
    started.map(|_| worker).map_err(|error| format!("cannot start a thread: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hung_file_blocks_no_other_and_hung_threads_are_bounded() {
        let (mut reader, mut releases) = (Reader::new(Duration::ZERO), Vec::new());
        for number in 0..MAX_HUNG {
            reader.timeout = Duration::MAX;
            assert_eq!(reader.run(Path::new("healthy"), || 1), Ok(1));

            let (path, (release, released)) = (PathBuf::from(number.to_string()), channel::<()>());
            releases.push(release);
            reader.timeout = Duration::ZERO;
            assert!(reader.run(&path, move || released.iter().count()).unwrap_err().contains("timed out"));
            reader.timeout = Duration::MAX;
            assert!(reader.run(&path, || 1).is_err(), "a hung file gets no second thread");
        }
        assert!(reader.run(Path::new("healthy"), || 1).unwrap_err().contains("still blocked"));

        drop(releases);
        while reader.run(Path::new("0"), || 2) != Ok(2) {
            thread::yield_now();
        }
    }
}
