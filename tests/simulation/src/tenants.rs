//! The tenants of a run, and the versions of their file.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use ticketing_server::Settings;
use ticketing_server::config::Secrets;

use crate::plan::Plan;
use crate::random::Random;

pub(crate) const ADMIN_SECRET: &str = "the simulated admin secret";

const TENANTS_FILE: &str = "tenants.toml";
const ADMIN_SECRET_FILE: &str = "admin.secret";
const SHOP_SECRET_FILE: &str = "shop.secret";

/// A quota that no run reaches.
const AMPLE: u32 = 1_000;

/// The server's `--max-connections`. Tenants without a quota divide it, so enough idle ones leave each of the
/// others less than it uses.
const MAX_CONNECTIONS: u32 = 200;

/// A tenant with clients. As a number, it is its ID in the engine: `shop` sorts before every idle tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tenant {
    Default,
    Shop,
}

impl Tenant {
    pub(crate) const ALL: [Self; 2] = [Self::Default, Self::Shop];

    pub(crate) fn of(key: &[u8]) -> Self {
        if key.starts_with(Self::Shop.prefix().as_bytes()) { Self::Shop } else { Self::Default }
    }

    pub(crate) const fn prefix(self) -> &'static str {
        match self {
            Self::Default => "",
            Self::Shop => "shop/",
        }
    }

    pub(crate) const fn secret(self) -> &'static str {
        match self {
            Self::Default => "the simulated client secret",
            Self::Shop => "the-simulated-s3cret-of-the-shop",
        }
    }
}

/// One version of the tenants file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Policy {
    /// By tenant, and then by [`ticketing_engine::Resource`].
    pub(crate) quotas: [[u32; 4]; 2],
    /// By tenant. `None` is an equal part of the server's limit.
    connections: [Option<u32>; 2],
    idle_tenants: u32,
}

impl Policy {
    pub(crate) const AMPLE: Self = Self { quotas: [[AMPLE; 4]; 2], connections: [None; 2], idle_tenants: 0 };

    /// Quotas of which some are below the usage.
    pub(crate) fn generate(plan: &Plan, random: &mut Random) -> Self {
        let (clients, callers) = (u32::from(plan.clients), u32::from(plan.clients * plan.workers));
        let idle_tenants = random.pick(&[0, 0, 1, MAX_CONNECTIONS / 3]).unwrap_or(0);
        let mut quota =
            |high: u32| u32::try_from(random.between(1, high.into())).ok().filter(|_| random.chance(0.4));
        let usual = [clients + 3, callers / 3, clients, 3];
        Self {
            quotas: Tenant::ALL.map(|_| usual.map(|high| quota(high).unwrap_or(AMPLE))),
            connections: Tenant::ALL.map(|_| quota(2 * clients)),
            idle_tenants,
        }
    }

    /// Replaces the file atomically.
    pub(crate) fn write(&self, directory: &Path) {
        let mut text = format!(
            "[credential.shop]\ntenant = 'shop'\nsecret_file = '{SHOP_SECRET_FILE}'\nacquire = ['shop/']\n\
             observe = ['']\n"
        );
        let heads = ["[tenant.default]", "[tenant.shop]\nprefixes = ['shop/']"];
        for ((head, quotas), connections) in heads.into_iter().zip(self.quotas).zip(self.connections) {
            let _ = writeln!(text, "{head}");
            let quotas = ["held", "waiters", "observers", "tombstones"].into_iter().zip(quotas);
            for (resource, quota) in quotas.chain(connections.map(|quota| ("connections", quota))) {
                let _ = writeln!(text, "max_{resource} = {quota}");
            }
        }
        for number in 0..self.idle_tenants {
            let _ = writeln!(text, "[tenant.unused{number}]\nprefixes = ['unused{number}/']");
        }
        let staged = directory.join("staged");
        let replaced =
            fs::write(&staged, text).and_then(|()| fs::rename(staged, directory.join(TENANTS_FILE)));
        replaced.expect("a writable disk");
    }
}

/// The directory from which a node reads the tenants file and its secrets, if the run has tenants.
pub(crate) fn directory_of(plan: &Plan, slot: u8) -> Option<PathBuf> {
    let shared = plan.tenants_directory.as_ref()?;
    Some(if plan.has_tenants_per_node { shared.join(format!("node{slot}")) } else { shared.clone() })
}

/// Writes the secrets and the first version of the tenants file, if the run has tenants.
pub(crate) fn create_files(plan: &Plan) {
    for directory in (0..plan.nodes).filter_map(|slot| directory_of(plan, slot)).collect::<BTreeSet<_>>() {
        if plan.has_tenants_per_node {
            fs::create_dir(&directory).expect("a writable disk");
        }
        for (name, secret) in [(ADMIN_SECRET_FILE, ADMIN_SECRET), (SHOP_SECRET_FILE, Tenant::Shop.secret())] {
            fs::write(directory.join(name), secret).expect("a writable disk");
        }
        Policy::AMPLE.write(&directory);
    }
}

/// Replaces the values of the shop's secret that a node reads.
pub(crate) fn write_shop_secret(plan: &Plan, slot: u8, values: &[&str]) {
    let directory = directory_of(plan, slot).expect("a run with tenants");
    fs::write(directory.join(SHOP_SECRET_FILE), values.join("\n")).expect("a writable disk");
}

/// Lets a server use the files in `directory`.
pub(crate) fn configure(directory: &Path, settings: &mut Settings, secrets: &mut Secrets) {
    settings.tenants_file = Some(directory.join(TENANTS_FILE));
    settings.admin_secret_file = Some(directory.join(ADMIN_SECRET_FILE));
    settings.max_connections = Some(MAX_CONNECTIONS);
    secrets.client_secret = Some(Tenant::Default.secret().into());
}
