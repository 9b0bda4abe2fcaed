//! The JSON form of a grant.

use std::time::Duration;

use napi::bindgen_prelude::{BigInt, Either, Null};
use napi_derive::napi;
use ticketing::{Domain, PortableGrant, Share};

/// The properties that a `Ticket` and a `Grant` have in common.
#[napi(object, object_to_js = false)]
pub struct Lock {
    pub key: String,
    pub token: BigInt,
    pub owner: BigInt,
    pub domain: Either<String, Null>,
    pub generation: BigInt,
    pub slot: u16,
    pub limit: u16,
}

/// Returns the JSON text that all SDKs produce. `remaining` is in seconds.
#[napi(catch_unwind)]
#[must_use]
pub fn format_grant(lock: Lock, remaining: f64) -> String {
    let [token, owner, generation] = [lock.token, lock.owner, lock.generation].map(|it| it.get_u64().1);
    let domain = if let Either::A(digits) = &lock.domain { Domain::parse(digits) } else { None };
    let remaining = Duration::try_from_secs_f64(remaining).unwrap_or_default();
    let mut grant = PortableGrant::new(lock.key, token);
    (grant.owner, grant.domain, grant.remaining) = (owner, domain, remaining);
    grant.share = (lock.limit > 1).then(|| Share::new(generation, lock.slot, lock.limit));
    grant.to_json()
}
