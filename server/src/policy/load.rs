//! Builds a policy from the tenants file, the secret files that it names, and the server's settings.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use ticketing_engine::{DEFAULT_TENANT, Quotas, TenantId};
use ticketing_peer::ReadFile;

use crate::config::ValidSettings;
use crate::credentials::distinct::{CLIENT_SECRET, Claim, resolve};
use crate::credentials::failure::Failure;
use crate::policy::Policy;
use crate::policy::credential::{Credential, Scope};
use crate::policy::file::{File, Problem, TenantEntry, texts};
use crate::policy::secrets::{Draft, Location};
use crate::policy::tenant::{Capacity, DEFAULT, RESOURCES, Tenant, TenantState};

const MAX_FILE_BYTES: u64 = 1024 * 1024;

/// The tenants file, and the settings that its meaning depends on.
#[derive(Clone, Debug)]
pub(crate) struct PolicySource {
    pub(crate) path: PathBuf,
    pub(crate) capacities: [Capacity; RESOURCES.len()],
    /// Whether the server requests client certificates.
    pub(crate) has_client_ca: bool,
}

/// A valid tenants file, without the files that it names.
pub(crate) struct Rules {
    text: String,
    file: File,
}

type ByName<T> = BTreeMap<Arc<str>, Arc<T>>;

impl PolicySource {
    pub(crate) fn of(config: &ValidSettings) -> Option<Self> {
        let has_client_ca = config.tls_client_ca.is_some();
        Some(Self { path: config.tenants_file.clone()?, capacities: Capacity::all(config), has_client_ca })
    }

    /// Reads the tenants file.
    ///
    /// # Errors
    /// The line and the cause.
    pub(crate) fn rules(&self, read: ReadFile<'_>) -> Result<Rules, String> {
        let bytes = read(&self.path, MAX_FILE_BYTES).map_err(|error| format!("cannot be read: {error}"))?;
        let text = ticketing_inputs::text(&bytes).map_err(|problem| problem.to_string())?.into_owned();
        let file = File::parse(&text).map_err(|problem| problem.describe(&text))?;
        match file.credentials.values().find_map(|entry| entry.certificate_san.as_ref()) {
            Some(san) if !self.has_client_ca => {
                Err(Problem::at(san, "certificate_san needs --tls-client-ca").describe(&text))
            }
            Some(_) | None => Ok(Rules { text, file }),
        }
    }

    /// Reads the files that the rules name, and adds the unusable ones to `failures`. It adds their secrets to `claims`,
    /// which has the server's own, and resolves all conflicts. Tenants and credentials keep the counters and notices
    /// that they have in `previous`.
    pub(crate) fn build(
        &self,
        Rules { text, file }: &Rules,
        claims: &mut Vec<Claim>,
        read: ReadFile<'_>,
        previous: Option<&Policy>,
        failures: &mut Vec<Failure>,
    ) -> Policy {
        let old = |name: &str| previous.and_then(|policy| policy.credentials.get(name)).map(Arc::as_ref);
        let location = Location { path: &self.path, text };
        let drafts = file.credentials.iter().map(|(name, entry)| Draft {
            name: name.get_ref(),
            entry,
            old: old(name.get_ref()),
            location,
        });
        claims.extend(drafts.clone().flat_map(|draft| draft.claims(read)));
        resolve(claims);

        let client =
            claims.iter().find(|claim| claim.label == CLIENT_SECRET).and_then(|it| it.effective()?.client());
        let isolated =
            file.tenants.values().filter(|tenant| !(tenant.allow_default || fault!(DefaultOwnsEverything)));
        let default = Credential {
            name: DEFAULT.into(),
            tenant: DEFAULT.into(),
            revocations: old(DEFAULT).map(|old| Arc::clone(&old.revocations)).unwrap_or_default(),
            secrets: client.cloned(),
            acquire: Scope::except(isolated.flat_map(|tenant| texts(&tenant.prefixes))),
            ..Credential::default()
        };
        let all = drafts.map(|draft| draft.finish(claims, read, failures)).chain([default]);
        let credentials =
            all.map(|credential| (Arc::clone(&credential.name), Arc::new(credential))).collect();
        let tenants = self.tenants(file, client.is_some(), previous);
        let (quotas, warnings) = (Arc::new(quotas(&tenants)), self.warnings(&tenants));
        Policy { tenants, credentials, quotas, digest: file.digest(), warnings }
    }

    fn tenants(&self, file: &File, has_client_secret: bool, previous: Option<&Policy>) -> ByName<Tenant> {
        // Without a client secret, no client can use the default tenant's share.
        let explicit = |name: &str, entry: &TenantEntry| {
            entry.quotas().map(|quota| quota.or((name == DEFAULT && !has_client_secret).then_some(0)))
        };
        let explicit: Vec<_> =
            file.tenants.iter().map(|(name, entry)| explicit(name.get_ref(), entry)).collect();
        let shares: [u32; RESOURCES.len()] = std::array::from_fn(|at| {
            self.capacities[at].share(&explicit.iter().map(|quotas| quotas[at]).collect::<Vec<_>>())
        });
        // The ID of a tenant that this reload removes is not reused yet, because its sessions are still open.
        let is_free =
            |id: &TenantId| previous.is_none_or(|old| old.tenants.values().all(|it| it.state.id != *id));
        let mut free_ids = (DEFAULT_TENANT + 1..).filter(is_free);
        let tenants = file.tenants.iter().zip(explicit).map(|((name, entry), quotas)| {
            let name = name.get_ref().as_str();
            let state = match previous.and_then(|policy| policy.tenants.get(name)) {
                Some(old) => Arc::clone(&old.state),
                None if name == DEFAULT => {
                    Arc::new(TenantState { id: DEFAULT_TENANT, ..TenantState::default() })
                }
                None => Arc::new(TenantState {
                    id: free_ids.next().unwrap_or_default(),
                    ..TenantState::default()
                }),
            };
            let tenant = Tenant {
                prefixes: texts(&entry.prefixes).map(str::to_owned).collect(),
                allows_default: entry.allow_default,
                quotas: std::array::from_fn(|at| quotas[at].unwrap_or(shares[at])),
                state,
            };
            (name.into(), Arc::new(tenant))
        });
        tenants.collect()
    }

    fn warnings(&self, tenants: &ByName<Tenant>) -> Vec<String> {
        let open = tenants.iter().filter(|(_, tenant)| tenant.allows_default);
        let mut warnings: Vec<_> =
            open.map(|(name, _)| format!("Tenant {name} is not isolated: allow_default is set")).collect();
        for (at, (resource, Capacity { total, setting })) in
            RESOURCES.into_iter().zip(self.capacities).enumerate()
        {
            let sum: u64 = tenants.values().map(|tenant| u64::from(tenant.quotas[at])).sum();
            if sum > total.into() {
                warnings.push(format!(
                    "Tenants are not isolated: max_{resource} adds up to {sum}, but --{setting} allows {total}"
                ));
            }
        }
        warnings
    }
}

fn quotas(tenants: &ByName<Tenant>) -> Quotas {
    let (mut prefixes, mut limits) = (Vec::new(), Vec::new());
    for tenant in tenants.values() {
        let (id, [of_engine @ .., _]) = (tenant.state.id, tenant.quotas);
        prefixes.extend(tenant.prefixes.iter().map(|prefix| (prefix.as_str(), id)));
        limits.resize(limits.len().max(id as usize + 1), Default::default());
        limits[id as usize] = of_engine;
    }
    Quotas::new(prefixes, limits)
}
