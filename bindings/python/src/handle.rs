//! Held locks and their loss notification. The methods are documented in `ticketing::bridge`.

use pyo3::prelude::*;
use ticketing::LossReason;
use ticketing::bridge;

use crate::args::Seconds;
use crate::error::exception;
use crate::grant::{Fields, fields};
use crate::queue::Queue;
use crate::request::Request;

/// One held lock, or a set. A method that describes one lock describes the first.
#[pyclass(frozen, module = "ticketing._ticketing")]
pub(crate) struct Handle(pub(crate) bridge::Handle);

#[pymethods]
impl Handle {
    fn key(&self) -> &str {
        &self.0.first().key
    }

    fn token(&self) -> u64 {
        self.0.first().token
    }

    fn owner(&self) -> u64 {
        self.0.first().owner
    }

    fn generation(&self) -> u64 {
        self.0.first().generation
    }

    fn slot(&self) -> u16 {
        self.0.first().slot
    }

    fn limit(&self) -> u16 {
        self.0.first().share.map_or(1, |share| share.limit)
    }

    fn tokens(&self) -> Vec<(&str, u64)> {
        self.0.locks().iter().map(|lock| (&*lock.key, lock.token)).collect()
    }

    /// The JSON of each grant.
    fn grants(&self) -> Vec<String> {
        self.0.to_grants().iter().map(ticketing::PortableGrant::to_json).collect()
    }

    fn domain(&self) -> Option<String> {
        self.0.domain().as_ref().map(ToString::to_string)
    }

    fn is_set(&self) -> bool {
        self.0.is_set()
    }

    fn is_owned(&self) -> bool {
        self.0.is_owned()
    }

    fn remaining(&self) -> f64 {
        self.0.remaining()
    }

    fn check(&self) -> PyResult<()> {
        self.0.check().map_err(exception)
    }

    /// Starts a block, whose signals are reported to `queue` under `tag`.
    #[pyo3(signature = (keep=None, queue=None, tag=0))]
    fn begin(&self, keep: Option<f64>, queue: Option<&Bound<'_, Queue>>, tag: u64) -> PyResult<Block> {
        self.0.begin(keep, queue.map(|queue| (&queue.get().0, tag))).map(Block).map_err(exception)
    }

    fn release(&self) -> Request {
        self.0.release().into()
    }

    fn renew(&self, lease: Seconds<'_, '_>) -> PyResult<Request> {
        Ok(self.0.renew(lease.read("lease")?).into())
    }

    fn keep(&self, up_to: Seconds<'_, '_>) -> PyResult<Monitor> {
        self.0.keep(up_to.read("up_to")?).map(Monitor).map_err(exception)
    }

    fn monitor(&self) -> PyResult<Monitor> {
        self.0.monitor().map(Monitor).map_err(exception)
    }

    fn detach(&self) -> PyResult<Vec<Fields>> {
        Ok(self.0.take_grants().map_err(exception)?.into_iter().map(fields).collect())
    }

    fn request_stop(&self) {
        self.0.request_stop();
    }

    fn discard(&self) {
        self.0.discard();
    }

    fn let_expire(&self) {
        self.0.let_expire();
    }

    fn abandon(&self) {
        self.0.abandon();
    }
}

/// A running block.
#[pyclass(frozen, module = "ticketing._ticketing")]
pub(crate) struct Block(bridge::Block);

#[pymethods]
impl Block {
    fn monitor(&self) -> Option<Monitor> {
        self.0.monitor().cloned().map(Monitor)
    }

    fn end(&self) -> Request {
        self.0.end().into()
    }

    fn confirm(&self) -> Request {
        self.0.confirm().into()
    }
}

/// The loss notification of a handle.
#[pyclass(frozen, module = "ticketing._ticketing")]
pub(crate) struct Monitor(bridge::Monitor);

#[pymethods]
impl Monitor {
    /// The name of the loss reason (or `forked`) and its description, or `None` if there is no loss.
    fn loss(&self) -> Option<(&'static str, String)> {
        let loss = self.0.loss()?;
        let describe = |reason: LossReason| (reason.as_str(), reason.to_string());
        Some(loss.loss_reason().map_or_else(|| (loss.code().as_str(), loss.to_string()), describe))
    }

    fn lost(&self) -> Request {
        self.0.lost().into()
    }

    fn subscribe(&self, queue: &Queue, tag: u64) {
        self.0.subscribe(&queue.0, tag);
    }

    fn loss_only(&self) -> Self {
        Self(self.0.loss_only())
    }

    fn should_stop(&self) -> bool {
        self.0.should_stop()
    }

    fn warning(&self) -> Option<&str> {
        self.0.warning()
    }
}
