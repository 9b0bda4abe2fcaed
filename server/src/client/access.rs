//! A session's credential: its rights, its share of the connection quota, and their changes on a reload.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, MutexGuard, PoisonError};

use ticketing_engine::{Engine, Operation, Resource};
use ticketing_protocol::Extensions;
use tokio::sync::oneshot;
use tracing::warn;

use crate::client::mailbox::{Inspect, Mailbox, Message};
use crate::client::overflow::OverflowSlot;
use crate::client::rejection_log::RejectionKind;
use crate::client::requests::Requests;
use crate::config::SecretId;
use crate::credentials::issuer::ClientCertificate;
use crate::policy::tenant::Tenant;
use crate::policy::{Credential, Policy, Right};
use crate::shared::Shared;

/// The access of one session. It exists only on a server with tenants.
#[derive(Debug)]
pub(crate) struct Access {
    pub(crate) credential: Arc<Credential>,
    pub(crate) tenant: Arc<Tenant>,
    secret: SecretId,
    /// Counts the session under its secret.
    _usage: Arc<()>,
    certificate: ClientCertificate,
    /// The number of reloads that `credential` reflects; `None` until the session has checked.
    reloads: Option<u64>,
    /// Whether the session counts toward the tenant's connections.
    is_counted: bool,
    /// Set for a session that does not count, unless there is no capacity for it.
    overflow: Option<OverflowSlot>,
    owner_prefix: Option<u32>,
}

impl Access {
    /// Finds the credential of a client that has proved `secret`, and presented `certificate`.
    /// Logs the cause if there is none.
    pub(crate) fn authenticate(
        shared: &Shared,
        policy: &Policy,
        peer: SocketAddr,
        secret: SecretId,
        certificate: ClientCertificate,
    ) -> Option<Box<Self>> {
        let credential = policy.client(&secret, &certificate).inspect_err(|cause| {
            let sans = &certificate.sans;
            let kind = if sans.is_empty() { RejectionKind::AuthFailed } else { RejectionKind::UnmatchedSan };
            if shared.may_log(kind) {
                warn!(%peer, ?sans, "client authentication failed: {cause} (further occurrences are suppressed for 10 s)");
            }
        });
        let credential = Arc::clone(credential.ok()?);
        let tenant = Arc::clone(policy.tenants.get(&credential.tenant)?);
        let reloads = fault!(HandshakeKeepsOldPolicy).then(|| shared.credentials.reloads());
        let usage = credential.sessions.track(secret.clone());
        Some(Box::new(Self {
            credential,
            tenant,
            secret,
            _usage: usage,
            certificate,
            reloads,
            is_counted: false,
            overflow: None,
            owner_prefix: None,
        }))
    }

    /// Returns whether the session may open: within the tenant's quota, or as [overflow](super::overflow).
    pub(crate) async fn admit(
        &mut self,
        shared: &Shared,
        peer: SocketAddr,
        extensions: Extensions,
        owner_prefix: Option<u32>,
    ) -> bool {
        self.owner_prefix = owner_prefix;
        if self.count(shared) {
            return true;
        }
        self.tenant.state.rejected_connections.add(1);
        if shared.may_log(RejectionKind::TenantConnections) {
            let (tenant, quota) = (&*self.credential.tenant, self.tenant.max_connections());
            warn!(%peer, tenant, quota, "tenant connection quota reached: further sessions cannot acquire");
        }
        // Apart from acquiring, a session without extensions can only release.
        shared.spare_connections() > 0 && (extensions != Extensions::NONE || self.has_locks(shared).await)
    }

    /// Whether this node is the leader, and the tenant holds a lock.
    async fn has_locks(&self, shared: &Shared) -> bool {
        let ((sender, receiver), tenant) = (oneshot::channel(), self.tenant.state.id as usize);
        let read = move |_, engine: Option<&Engine>| {
            let usage = engine.and_then(|engine| engine.tenant_usage().get(tenant));
            let _ = sender.send(usage.is_some_and(|usage| usage.used[Resource::Held as usize] > 0));
        };
        let _ = shared.driver.send(Message::Inspect(Inspect(Box::new(read)))).await;
        receiver.await.unwrap_or(false)
    }

    /// Counts the session toward the quota, unless the tenant has reached it.
    fn count(&mut self, shared: &Shared) -> bool {
        let (state, quota) = (&self.tenant.state, self.tenant.max_connections());
        if state.connections.try_update(Relaxed, Relaxed, |open| (open < quota).then(|| open + 1)).is_err() {
            return false;
        }
        (self.is_counted, self.overflow) = (true, None);
        if let Some(prefix) = self.owner_prefix {
            *self.clients().entry(prefix).or_default() += 1;
        }
        shared.overflow.make_room(state.id, || shared.spare_connections());
        true
    }

    /// Completes the removal of a session from the tenant's connections.
    fn uncount(&mut self) {
        self.is_counted = false;
        if let Some(prefix) = self.owner_prefix {
            let mut clients = self.clients();
            let others = clients.remove(&prefix).filter(|&sessions| sessions > 1);
            clients.extend(others.map(|sessions| (prefix, sessions - 1)));
        }
    }

    fn clients(&self) -> MutexGuard<'_, BTreeMap<u32, u32>> {
        self.tenant.state.clients.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether the session may stay open. If the server is full, a tenant above a lowered quota loses its
    /// idle sessions, and the others become overflow. Unlike memory, descriptors cannot exceed their limit.
    pub(crate) fn has_capacity(&mut self, shared: &Shared, mailbox: &Arc<Mailbox>) -> bool {
        let (state, quota) = (Arc::clone(&self.tenant.state), self.tenant.max_connections());
        if !self.is_counted {
            let join = || shared.overflow.join(state.id, mailbox, || shared.spare_connections());
            self.overflow = self.overflow.take().or_else(join);
            return self.overflow.is_some();
        }
        if !state.must_shrink.load(Relaxed) && !shared.is_short_of_connections() {
            return true;
        }
        if state.connections.try_update(Relaxed, Relaxed, |open| (open > quota).then(|| open - 1)).is_err() {
            state.must_shrink.store(false, Relaxed);
            return true;
        }
        state.rejected_connections.add(1);
        self.uncount();
        if mailbox.has_outstanding() {
            // The number of sessions does not change, so none has to give way.
            self.overflow = shared.overflow.join(state.id, mailbox, || u32::MAX);
            self.overflow.iter_mut().for_each(|slot| slot.mark_used(shared.clock.now()));
        }
        self.overflow.is_some()
    }

    /// Returns whether the acquires among `requests` are within the connection quota. A client may spread them
    /// over two sessions, so it is enough that one of its sessions counts.
    pub(crate) fn may_acquire(&mut self, shared: &Shared, requests: &Requests) -> bool {
        if self.is_counted || self.count(shared) {
            return true;
        }
        let has_counted_session =
            self.owner_prefix.is_some_and(|prefix| self.clients().contains_key(&prefix));
        if let Some(slot) = &mut self.overflow
            && (has_counted_session || requests.continues_earlier_work())
        {
            slot.mark_used(shared.clock.now());
        }
        has_counted_session
    }

    /// Adopts the current policy. Returns `false` if it has revoked the session.
    pub(crate) fn refresh(&mut self, shared: &Shared) -> bool {
        // Read before the policy, so that a concurrent reload is detected by the next call.
        let reloads = Some(shared.credentials.reloads());
        if self.reloads != reloads
            && let Some(policy) = shared.credentials.current().policy
            && let Some(credential) = policy.successor(&self.credential, &self.secret, &self.certificate)
            && let Some(tenant) = policy.tenants.get(&credential.tenant)
            // These differ if one reload removed the name and the next added it again.
            && Arc::ptr_eq(&tenant.state, &self.tenant.state)
            && Arc::ptr_eq(&credential.revocations, &self.credential.revocations)
        {
            (self.credential, self.tenant, self.reloads) =
                (Arc::clone(credential), Arc::clone(tenant), reloads);
        }
        if self.reloads != reloads && shared.may_log(RejectionKind::Revoked) {
            let credential = &*self.credential.name;
            warn!(credential, "session revoked by a reload (further occurrences are suppressed for 10 s)");
        }
        self.reloads == reloads
    }

    /// Marks the requests that the credential has no right to.
    pub(crate) fn authorize(&self, shared: &Shared, requests: &mut Requests) {
        requests.authorize(self.tenant.state.id, |operation, id, key| {
            if self.credential.may(required_right(operation), key) || skips_check(operation) {
                return true;
            }
            // Probes have the ID 0, and a key that the user does not choose. No grant has that token, so the
            // release reveals nothing. It must reach the log, because `ticketing ping` checks the quorum with it.
            if id == 0 && matches!(operation, Operation::Release) {
                return true;
            }
            if id != 0 || !matches!(operation, Operation::Place) {
                self.report_denial(shared, operation, key);
            }
            false
        });
    }

    #[cold]
    fn report_denial(&self, shared: &Shared, operation: Operation, key: &[u8]) {
        self.tenant.state.denied.add(1);
        if shared.may_log(RejectionKind::Denied) {
            let (credential, key) = (&*self.credential.name, &*String::from_utf8_lossy(key));
            warn!(
                credential,
                ?operation,
                key,
                "request denied (further occurrences are suppressed for 10 s)"
            );
        }
    }
}

impl Drop for Access {
    fn drop(&mut self) {
        if self.is_counted {
            self.tenant.state.connections.fetch_sub(1, Relaxed);
            self.uncount();
        }
    }
}

fn required_right(operation: Operation) -> Right {
    match operation {
        Operation::Observe => Right::Observe,
        Operation::Release if fault!(ObserveImpliesRelease) => Right::Observe,
        Operation::Acquire
        | Operation::AcquireWithLimit
        | Operation::ChainedAcquire
        | Operation::Extend
        | Operation::Declare
        | Operation::Release
        | Operation::DeferRelease
        | Operation::Adopt
        | Operation::Place
        | Operation::Verify
        | Operation::Attach
        | Operation::Renew => Right::Acquire,
    }
}

/// Always `false` without the `seeded-faults` feature.
fn skips_check(operation: Operation) -> bool {
    match operation {
        Operation::Acquire | Operation::ChainedAcquire => fault!(SkipsCheckOfAcquire),
        Operation::AcquireWithLimit => fault!(SkipsCheckOfAcquireWithLimit),
        Operation::Extend => fault!(SkipsCheckOfExtend),
        Operation::Declare => fault!(SkipsCheckOfDeclare),
        Operation::Observe => fault!(SkipsCheckOfObserve),
        Operation::Release | Operation::DeferRelease => fault!(SkipsCheckOfRelease),
        Operation::Place => fault!(SkipsCheckOfPlace),
        Operation::Verify => fault!(SkipsCheckOfVerify),
        Operation::Attach => fault!(SkipsCheckOfAttach),
        Operation::Renew | Operation::Adopt => fault!(SkipsCheckOfRenew),
    }
}
