//! A caller that tries the locks of another tenant.

use std::time::Duration;

use super::{End, Worker};
use crate::tenants::Tenant;

impl Worker {
    /// Tries to adopt, release and acquire a lock of the default tenant. The ledger also detects a request that
    /// takes effect despite an error.
    pub(super) async fn trespass(&self) -> End {
        let picked = self.with(|ctx, _| ctx.ledger.pick_received(&mut ctx.random));
        let Some((key, token)) = picked.filter(|(key, _)| Tenant::of(key.as_bytes()) != self.tenant) else {
            return End::NotGranted;
        };
        let lease = Duration::from_secs(1);
        if self.broker.adopt(&ticketing::PortableGrant::new(&*key, token), lease).await.is_ok()
            || self.broker.release(&key, token).await.is_ok()
            || self.broker.try_acquire(&format!("unowned-{token}"), lease).await.is_ok()
        {
            self.with(|ctx, _| ctx.ledger.fail("Rights", format!("another tenant has access to {key:?}")));
        }
        End::Refused
    }
}
