//! Held locks and their loss notification. The methods are documented in `ticketing::bridge`.

use std::sync::atomic::{AtomicBool, Ordering};

use pyo3::prelude::*;
use ticketing::LossReason;
use ticketing::bridge::{self, ErrorCode};

use crate::args::Seconds;
use crate::error::exception;
use crate::grant::{Fields, fields};
use crate::queue::Queue;
use crate::request::Request;

/// One held lock, or a set. A method that describes one lock describes the first.
#[pyclass(frozen, module = "ticketing._ticketing")]
pub(crate) struct Handle(pub(crate) bridge::Handle, AtomicBool);

impl From<bridge::Handle> for Handle {
    fn from(handle: bridge::Handle) -> Self {
        Self(handle, AtomicBool::new(false))
    }
}

impl Drop for Handle {
    /// A signal handler can raise anywhere between the claim and the ticket. No code could then end a hold.
    fn drop(&mut self) {
        if !*self.1.get_mut() {
            self.0.abandon();
        }
    }
}

#[pymethods]
impl Handle {
    /// Records that a ticket exists. Until then, dropping the handle undoes the acquire.
    fn mark_received(&self) {
        self.1.store(true, Ordering::Relaxed);
    }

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

    fn is_hold(&self) -> bool {
        self.0.is_hold()
    }

    fn is_owned(&self) -> bool {
        self.0.is_owned()
    }

    fn remaining(&self) -> f64 {
        self.0.remaining()
    }

    fn check_expiry(&self) -> PyResult<()> {
        self.0.check_expiry().map_err(exception)
    }

    fn enter(&self) -> PyResult<()> {
        self.0.enter().map_err(exception)
    }

    fn is_nested(&self) -> bool {
        self.0.scopes() > 1
    }

    fn outcome(&self) -> Request {
        self.0.outcome().into()
    }

    fn cancel(&self, py: Python<'_>, name: String) -> Py<PyAny> {
        exception(self.0.cancel(name)).into_value(py).into_any()
    }

    fn release(&self) -> Request {
        self.0.release().into()
    }

    fn renew(&self, lease: Seconds<'_, '_>) -> PyResult<Request> {
        Ok(self.0.renew(lease.read("lease")?).into())
    }

    fn keep(&self, up_to: Seconds<'_, '_>) -> PyResult<()> {
        self.0.keep(up_to.read("up_to")?).map(drop).map_err(exception)
    }

    fn is_auto_renewed(&self) -> bool {
        self.0.is_auto_renewed()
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

    fn loss_reason(&self, is_loss_only: bool, includes_exit: bool) -> Option<&'static str> {
        let loss = self.0.loss(is_loss_only);
        if loss.as_ref().is_some_and(|loss| loss.code() == ErrorCode::Forked) {
            return Some(ErrorCode::Forked.as_str());
        }
        let revealed = || self.0.revealed_loss().filter(|_| includes_exit);
        loss.and_then(|loss| loss.loss_reason()).or_else(revealed).map(LossReason::as_str)
    }

    fn lost(&self, is_loss_only: bool) -> Request {
        self.0.lost(is_loss_only).into()
    }

    fn subscribe(&self, queue: &Queue, tag: u64) -> PyResult<()> {
        self.0.subscribe(&queue.0, tag).map_err(exception)
    }

    fn should_stop(&self) -> bool {
        self.0.should_stop()
    }

    fn warning(&self) -> Option<&str> {
        self.0.warning()
    }
}
