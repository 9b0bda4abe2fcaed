//! The client, as exposed to Python.

use std::path::PathBuf;
use std::sync::Arc;

use pyo3::exceptions::PyTypeError;
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use pyo3::types::{PyBool, PyInt, PyString};
use ticketing::embed::Embedded;
use ticketing::{AcquireOptions, Builder, ConnectionStatus, Domain, TlsOptions};

use crate::call::Call;
use crate::completion_queue::CompletionQueue;
use crate::failure::Failure;
use crate::process::{Inside, Own, SharedBroker};
use crate::refusal::Refusal;
use crate::seconds::{self, Seconds};

/// The core client and the thread that runs its connections.
#[pyclass(frozen, module = "ticketing._ticketing")]
pub(crate) struct Broker(SharedBroker);

/// Address, open, domain, node ID, is leader, extension, last error.
type Status = (String, bool, Option<String>, Option<u64>, Option<bool>, bool, Option<String>);

/// The result of starting a client.
#[derive(IntoPyObject)]
pub(crate) enum Started {
    Broker(Broker),
    Failure(Failure),
}

/// The connection status.
#[derive(IntoPyObject)]
pub(crate) enum Connections {
    Known(Vec<Status>),
    Failure(Failure),
}

/// TLS options: CA file, CA certificates, server name, and whether to skip certificate verification.
type Tls = (Option<PathBuf>, Option<PyBackedBytes>, Option<String>, bool);

#[pymethods]
impl Broker {
    /// Starts a client, which connects in the background.
    #[staticmethod]
    #[allow(
        clippy::too_many_arguments,
        clippy::needless_pass_by_value,
        reason = "as arguments of Python come"
    )]
    fn start(
        py: Python<'_>,
        addresses: Vec<Bound<'_, PyString>>,
        secret: Option<PyBackedBytes>,
        older_secret: Option<PyBackedBytes>,
        tls: Option<Tls>,
        expect_domain: Option<&Bound<'_, PyString>>,
        max_pending: Option<&Bound<'_, PyInt>>,
        only_configured: bool,
        client_name: Option<&Bound<'_, PyString>>,
    ) -> PyResult<Started> {
        max_pending.map_or(Ok(()), |value| no_bool("max_pending", value))?;
        let mut builder = match builder(&addresses, expect_domain, max_pending, client_name) {
            Ok(builder) => builder.only_configured(only_configured),
            Err(refusal) => return Ok(Started::Failure(refusal.into())),
        };
        if let Some(secret) = secret {
            builder = builder.secret(secret.to_vec());
        }
        if let Some(secret) = older_secret {
            builder = builder.token(secret.to_vec());
        }
        if let Some(tls) = tls {
            builder = builder.tls(tls_options(tls));
        }
        let inside = Inside::enter();
        let started = py.detach(|| Embedded::start(builder));
        drop(inside);
        Ok(match started {
            Ok(embedded) => Started::Broker(Self(Arc::new(Own::new(embedded)))),
            Err(error) => Started::Failure(Failure::plain(&error)),
        })
    }

    /// Acquires a lock.
    #[allow(
        clippy::too_many_arguments,
        reason = "those of the method in Python, flat because it is the hot path"
    )]
    fn acquire(
        &self,
        queue: Option<&Bound<'_, CompletionQueue>>,
        number: u64,
        key: &Bound<'_, PyString>,
        wait: Seconds<'_, '_>,
        lease: Seconds<'_, '_>,
        min_remaining: Option<Seconds<'_, '_>>,
    ) -> PyResult<Call> {
        let options = options(wait, lease, min_remaining)?;
        let request = options.and_then(|options| {
            let embedded = self.0.get().ok_or(Refusal::Forked)?;
            Ok(embedded.broker().acquire_with(text("the key", key)?, options))
        });
        let placement = request.as_ref().ok().map(ticketing::Acquire::placement);
        Ok(Call::start(&self.0, queue.map(Bound::get), number, request).with_placement(placement))
    }

    /// Acquires several locks, all or none.
    #[allow(
        clippy::too_many_arguments,
        clippy::needless_pass_by_value,
        reason = "as arguments of Python come"
    )]
    fn acquire_all(
        &self,
        queue: Option<&Bound<'_, CompletionQueue>>,
        number: u64,
        keys: Vec<Bound<'_, PyString>>,
        wait: Seconds<'_, '_>,
        lease: Seconds<'_, '_>,
        min_remaining: Option<Seconds<'_, '_>>,
    ) -> PyResult<Call> {
        let options = options(wait, lease, min_remaining)?;
        let request = options.and_then(|options| {
            let embedded = self.0.get().ok_or(Refusal::Forked)?;
            let keys = keys.iter().map(|key| text("a key", key)).collect::<Result<Vec<_>, _>>()?;
            Ok(embedded.broker().acquire_all_with(keys, options))
        });
        Ok(Call::start(&self.0, queue.map(Bound::get), number, request))
    }

    /// Releases a lock by key and token.
    fn release(
        &self,
        queue: Option<&Bound<'_, CompletionQueue>>,
        number: u64,
        key: &Bound<'_, PyString>,
        token: &Bound<'_, PyInt>,
    ) -> PyResult<Call> {
        no_bool("token", token)?;
        let request = self.broker().and_then(|broker| {
            let key = text("the key", key)?.to_owned();
            let token = token.extract::<u64>().map_err(|_| {
                let shown = seconds::shown::<PyInt>(token);
                Refusal::Invalid(format!("invalid fencing token {shown}: expected 0 to 2^64 - 1"))
            })?;
            Ok(async move { broker.release(&key, token).await })
        });
        Ok(Call::start(&self.0, queue.map(Bound::get), number, request))
    }

    /// Waits until a session is open.
    fn wait_ready(
        &self,
        queue: Option<&Bound<'_, CompletionQueue>>,
        number: u64,
        timeout: Seconds<'_, '_>,
    ) -> PyResult<Call> {
        let timeout = seconds::read("timeout", timeout)?;
        let request = self.broker().and_then(|broker| {
            let timeout = timeout?;
            Ok(async move { broker.wait_ready(timeout).await })
        });
        Ok(Call::start(&self.0, queue.map(Bound::get), number, request))
    }

    /// Closes the client gracefully; its thread then exits.
    fn close(&self, queue: Option<&Bound<'_, CompletionQueue>>, number: u64) -> Call {
        let request = self.broker().map(|broker| async move {
            broker.close().await;
            Ok(())
        });
        Call::start(&self.0, queue.map(Bound::get), number, request)
    }

    /// Waits for the thread of a closed client to exit.
    fn join(&self, py: Python<'_>) {
        if let Some(embedded) = self.0.get() {
            let _inside = Inside::enter();
            py.detach(|| embedded.close());
        }
    }

    /// Whether the client was created in this process.
    fn is_here(&self) -> bool {
        self.0.get().is_some()
    }

    /// Returns the status of each connection.
    fn connections(&self) -> Connections {
        match self.0.get() {
            Some(embedded) => {
                Connections::Known(embedded.broker().connections().into_iter().map(status).collect())
            }
            None => Connections::Failure(Refusal::Forked.into()),
        }
    }
}

impl Broker {
    fn broker(&self) -> Result<ticketing::TicketBroker, Refusal> {
        self.0.get().map(|embedded| embedded.broker().clone()).ok_or(Refusal::Forked)
    }
}

/// Builds the options of an acquire.
fn options(
    wait: Seconds<'_, '_>,
    lease: Seconds<'_, '_>,
    min_remaining: Option<Seconds<'_, '_>>,
) -> PyResult<Result<AcquireOptions, Refusal>> {
    let wait = seconds::read("wait", wait)?;
    let lease = seconds::read("lease", lease)?;
    let min_remaining = min_remaining.map(|value| seconds::read("min_remaining", value)).transpose()?;
    let options =
        || Ok(AcquireOptions { wait: wait?, lease: lease?, min_remaining: min_remaining.transpose()? });
    Ok(options())
}

/// Validates the settings that can be invalid before they reach the core.
fn builder(
    addresses: &[Bound<'_, PyString>],
    expect_domain: Option<&Bound<'_, PyString>>,
    max_pending: Option<&Bound<'_, PyInt>>,
    client_name: Option<&Bound<'_, PyString>>,
) -> Result<Builder, Refusal> {
    let mut builder = Builder::default();
    for address in addresses {
        builder = builder.address(text("an address", address)?);
    }
    if let Some(digits) = expect_domain {
        let digits = text("expect_domain", digits)?;
        let domain = Domain::parse(digits).ok_or_else(|| {
            Refusal::Invalid(format!("invalid expect_domain {digits}: expected 32 hexadecimal digits"))
        })?;
        builder = builder.expect_domain(domain);
    }
    if let Some(requests) = max_pending {
        builder = builder.max_pending(requests.extract().map_err(|_| {
            let shown = seconds::shown::<PyInt>(requests);
            Refusal::Invalid(format!("invalid max_pending {shown}: expected a positive integer"))
        })?);
    }
    if let Some(name) = client_name {
        builder = builder.client_name(text("client_name", name)?);
    }
    Ok(builder)
}

fn tls_options((ca_file, ca_pem, server_name, any): Tls) -> TlsOptions {
    let mut options = TlsOptions::default();
    options.ca_file = ca_file;
    options.ca_pem = ca_pem.map(|pem| pem.to_vec());
    options.server_name = server_name;
    if any { options.dangerously_accept_any_certificate() } else { options }
}

fn status(status: ConnectionStatus) -> Status {
    let ConnectionStatus { address, open, domain, node, leads, extension, last_error } = status;
    (address, open, domain.map(|domain| domain.to_string()), node, leads, extension, last_error)
}

/// Rejects a `bool`, which Python treats as an `int`.
fn no_bool(name: &str, value: &Bound<'_, PyInt>) -> PyResult<()> {
    if value.is_instance_of::<PyBool>() {
        return Err(PyTypeError::new_err(format!("{name} must be an int, not bool")));
    }
    Ok(())
}

/// Returns the string as UTF-8. Fails if it contains a lone surrogate.
fn text<'a>(what: &str, string: &'a Bound<'_, PyString>) -> Result<&'a str, Refusal> {
    string
        .to_str()
        .map_err(|_| Refusal::Invalid(format!("{what} is not valid Unicode: it contains a lone surrogate")))
}
