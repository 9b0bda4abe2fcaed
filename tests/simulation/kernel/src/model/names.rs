//! Host names, as the resolver of each host sees them.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use crate::types::{Host, Lookup};

#[derive(Default)]
pub(crate) struct Names {
    pub(crate) records: BTreeMap<String, Ipv4Addr>,
    pub(crate) lookups: BTreeMap<(Host, String), Lookup>,
}

impl Names {
    pub(crate) fn lookup(&self, host: Host, name: &str) -> Lookup {
        self.lookups.get(&(host, name.to_owned())).copied().unwrap_or_default()
    }

    /// The address, or the error code of `getaddrinfo`.
    pub(crate) fn resolve(&self, host: Host, name: &str) -> Result<Ipv4Addr, i32> {
        if self.lookup(host, name).fails {
            return Err(libc::EAI_AGAIN);
        }
        self.records.get(name).copied().ok_or(libc::EAI_NONAME)
    }
}
