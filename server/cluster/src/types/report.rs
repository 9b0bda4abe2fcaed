//! A callback with the result of a proposal, called exactly once.

use std::fmt;

use openraft::RaftTypeConfig;
use openraft::raft::responder::Responder;

type Callback<T> = Box<dyn FnOnce(Option<T>) + Send + Sync>;

/// Invokes its callback exactly once: with the result, or with `None` if it is dropped without one.
pub(crate) struct Report<T>(Option<Callback<T>>);

impl<T> Report<T> {
    pub(crate) fn to(callback: impl FnOnce(Option<T>) + Send + Sync + 'static) -> Self {
        Self(Some(Box::new(callback)))
    }
}

impl<T> fmt::Debug for Report<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Report")
    }
}

impl<C: RaftTypeConfig, T: Send + 'static> Responder<C, T> for Report<T> {
    fn on_complete(mut self, result: T) {
        if let Some(callback) = self.0.take() {
            callback(Some(result));
        }
    }
}

impl<T> Drop for Report<T> {
    fn drop(&mut self) {
        if let Some(callback) = self.0.take() {
            callback(None);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;
    use crate::types::raft::Types;

    #[test]
    fn the_callback_runs_once_on_completion_or_drop() {
        let (sender, calls) = mpsc::channel();
        let report = |name: &'static str| {
            let sender = sender.clone();
            Report::to(move |result: Option<u8>| sender.send((name, result)).unwrap_or_default())
        };
        Responder::<Types, _>::on_complete(report("done"), 1);
        drop(report("dropped"));
        assert_eq!(calls.try_iter().collect::<Vec<_>>(), [("done", Some(1)), ("dropped", None)]);
    }
}
