//! Builds the credentials from the accepted files.
//!
//! Each one is loaded on its own. At a reload, an unusable one keeps its previous version and delays no other. At
//! startup there is none, so only a tenant's credential can fail without preventing the start.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;
use ticketing_peer::{CertifiedPair, Limits, PeerTls, ReadFile};

use crate::config::{
    BadSecret, ClientSecrets, PeerConfigError, PeerFiles, SecretSource, TlsFiles, ValidSettings,
};
use crate::credentials::Current;
use crate::credentials::certificate::{check_cas, check_chain, listener_config, read_pair};
use crate::credentials::distinct::{
    ADMIN_SECRET, CLIENT_SECRET, Claim, PEER_SECRET, SecretSet, read_secrets, resolve,
};
use crate::credentials::error::CredentialsError;
use crate::credentials::expiry::{self, Expiry};
use crate::credentials::failure::Failure;
use crate::credentials::issuer::Issuers;
use crate::credentials::names::CertificateNames;
use crate::credentials::store::FileStore;
use crate::policy::Policy;
use crate::policy::load::{PolicySource, Rules};

const PEER_TLS: &str = "peer TLS configuration";
const TENANTS_FILE: &str = "tenants file";

const CA_WARNING: &str = "--tls-client-ca contains an intermediate of --peer-tls-ca, so nodes trust client certificates: use a separate CA";

/// A tenants file, and the policy that results from it and its secret files.
type LoadedPolicy = (Arc<Rules>, Arc<Policy>);

/// The sources of the credentials.
#[derive(Clone, Debug)]
pub(super) struct Sources {
    client: SecretSource,
    policy: Option<PolicySource>,
    admin: Option<PathBuf>,
    tls: Option<TlsFiles>,
    tls_client_ca: Option<PathBuf>,
    admin_tls: Option<TlsFiles>,
    pub(super) peer: Option<PeerFiles>,
}

/// One version of all credentials.
pub(crate) struct Loaded {
    pub(crate) current: Current,
    pub(super) admin_tls: Option<Arc<ServerConfig>>,
    pub(super) peer: Option<ticketing_peer::Config>,
    pub(super) expiries: Vec<Expiry>,
    /// The files that are not in effect.
    pub(crate) failures: Vec<Failure>,
    /// About files that are in effect, but may not be what the operator meant.
    pub(crate) warnings: Vec<String>,
    /// The one among `warnings` that the status shows too. The others would help to guess a secret.
    pub(crate) ca_warning: Option<String>,
    pub(crate) names: CertificateNames,
    /// What must be equal on all nodes, by label.
    pub(crate) compared: ticketing_cluster::Secrets,
    rules: Option<Arc<Rules>>,
    certificates: Certificates,
}

#[cfg(feature = "full")]
impl Loaded {
    /// The certificate of the client port, which clients reach at `address`. `None` without TLS.
    pub(crate) fn port_certificate(&self, address: &str) -> Option<ticketing_cluster::PortCertificate> {
        super::port_certificate::describe(self.certificates.pair.as_ref()?.chain(), address, expiry::now())
    }
}

/// Hides the secrets.
impl fmt::Debug for Loaded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Loaded").finish_non_exhaustive()
    }
}

/// The TLS files in effect.
#[derive(Clone)]
struct Certificates {
    pair: Option<Arc<CertifiedPair>>,
    client_ca: Option<Arc<Issuers>>,
    admin_pair: Option<Arc<CertifiedPair>>,
    peer: Option<PeerCertificates>,
}

/// The peer TLS configuration, and the contents that it was built from.
#[derive(Clone)]
struct PeerCertificates {
    tls: PeerTls,
    contents: BTreeMap<PathBuf, Vec<u8>>,
}

impl Sources {
    pub(super) fn of(config: &ValidSettings) -> Self {
        Self {
            client: config.client_secret.clone(),
            policy: PolicySource::of(config),
            admin: config.admin_secret_file.clone(),
            tls: config.tls.clone(),
            tls_client_ca: config.tls_client_ca.clone(),
            admin_tls: config.admin_tls.clone(),
            peer: config.cluster.as_ref().map(|membership| membership.peer.clone()),
        }
    }

    /// Blocks while it reads files that are new to `store`.
    ///
    /// # Errors
    /// The first unusable file that has no version in `previous`.
    pub(super) fn load(
        &self,
        store: &mut FileStore,
        previous: Option<&Loaded>,
    ) -> Result<Loaded, CredentialsError> {
        let read = &mut |path: &Path, max_bytes| store.read(path, max_bytes);
        let loaded = Pass { sources: self, read, previous, failures: Vec::new() }.run();
        store.forget_unused();
        loaded
    }
}

/// One load of all credentials. It requests every configured file even after an error, because the store would
/// otherwise forget the file, and later accept an edit of it.
struct Pass<'a> {
    sources: &'a Sources,
    read: ReadFile<'a>,
    previous: Option<&'a Loaded>,
    failures: Vec<Failure>,
}

impl Pass<'_> {
    fn run(mut self) -> Result<Loaded, CredentialsError> {
        let mut claims = self.server_secrets()?;
        let (rules, policy) = self.policy(&mut claims)?.unzip();
        if policy.is_none() {
            resolve(&mut claims);
        }
        let own = [CLIENT_SECRET, ADMIN_SECRET, PEER_SECRET]
            .map(|label| claims.iter().find(|claim| claim.label == label));
        self.failures.extend(own.iter().flatten().filter_map(|claim| claim.failure()));
        let [client, admin, peer] = own.map(|claim| claim?.effective());

        let certificates = self.certificates(policy.as_deref())?;
        let Certificates { pair, client_ca, admin_pair, peer: peer_tls } = &certificates;
        let verifier = client_ca.as_ref().map(|ca| Arc::clone(&ca.verifier));
        let current = Current {
            secrets: Arc::new(
                client.and_then(SecretSet::client).cloned().unwrap_or_else(ClientSecrets::none),
            ),
            admin: admin.and_then(SecretSet::client).cloned().map(Arc::new),
            tls: pair.as_ref().map(|pair| listener_config(pair, verifier)).transpose()?,
            policy,
        };
        let tls = peer_tls.as_ref().map(|peer| peer.tls.clone());
        let peer = peer.and_then(SecretSet::peer).cloned();
        let ca_warning = (!certificates.client_cas_of_peers().is_empty()).then(|| CA_WARNING.to_owned());
        let chain = pair.as_deref().map(CertifiedPair::chain).unwrap_or_default();
        let names = CertificateNames::new(chain, self.previous.map(|it| &it.names));
        Ok(Loaded {
            admin_tls: admin_pair.as_ref().map(|pair| listener_config(pair, None)).transpose()?,
            peer: peer.map(|secret| ticketing_peer::Config { secret, tls, limits: Limits::default() }),
            expiries: certificates.expiries(),
            failures: self.failures,
            warnings: claims
                .iter()
                .flat_map(Claim::warnings)
                .chain(ca_warning.clone())
                .chain(names.warning())
                .collect(),
            names,
            ca_warning,
            compared: compared(&claims, &certificates, current.policy.as_deref()),
            current,
            rules,
            certificates,
        })
    }

    /// Returns `new`, or else records its error and returns `old`.
    fn or_previous<T>(
        &mut self,
        subject: &str,
        new: Result<T, CredentialsError>,
        old: Option<T>,
    ) -> Result<T, CredentialsError> {
        new.or_else(|error| {
            let Some(old) = old else { return Err(error) };
            self.failures.push(Failure {
                subject: subject.to_owned(),
                cause: error.to_string(),
                has_fallback: true,
            });
            Ok(old)
        })
    }

    fn server_secrets(&mut self) -> Result<Vec<Claim>, CredentialsError> {
        let (sources, previous, mut claims) = (self.sources, self.previous, Vec::new());
        if let Some(files) = &sources.peer {
            let old = previous.and_then(|it| it.peer.as_ref()).map(|peer| peer.secret.clone());
            let new = files.read_secret(old.as_ref(), self.read).map(SecretSet::Peer).map_err(Into::into);
            claims.push(claim(PEER_SECRET, "--peer-secret-file", new, old.map(SecretSet::Peer))?);
        }
        let old = previous.map(|it| ClientSecrets::clone(&it.current.secrets));
        let new = match &sources.client {
            SecretSource::None => None,
            SecretSource::Environment(secrets) => Some(Ok(secrets.clone())),
            SecretSource::File(path) => {
                Some(read_secrets(path, old.as_ref(), self.read).map_err(|problem: BadSecret| {
                    CredentialsError::ClientSecret { path: path.clone(), problem }
                }))
            }
        };
        if let Some(new) = new {
            let (new, old) = (new.map(SecretSet::Client), old.map(SecretSet::Client));
            claims.push(claim(CLIENT_SECRET, "--client-secret-file", new, old)?);
        }
        if let Some(path) = &sources.admin {
            let old = previous.and_then(|it| it.current.admin.as_deref()).cloned().map(SecretSet::Client);
            let new = read_secrets(path, None, self.read).map(SecretSet::Client);
            let new = new.map_err(|problem| CredentialsError::Admin { path: path.clone(), problem });
            claims.push(claim(ADMIN_SECRET, "--admin-secret-file", new, old)?);
        }
        if previous.is_none() {
            let find = |label| claims.iter().find(|claim| claim.label == label)?.effective();
            for (one, other, error) in [
                (CLIENT_SECRET, PEER_SECRET, CredentialsError::OneSecretForAll),
                (CLIENT_SECRET, ADMIN_SECRET, CredentialsError::EveryClientOperates),
                (ADMIN_SECRET, PEER_SECRET, CredentialsError::AdminIsPeerSecret),
            ] {
                if find(one).zip(find(other)).is_some_and(|(one, other)| one.overlaps(other)) {
                    return Err(error);
                }
            }
        }
        Ok(claims)
    }

    /// The secret files of the previous tenants file still apply while the new one is invalid.
    fn policy(&mut self, claims: &mut Vec<Claim>) -> Result<Option<LoadedPolicy>, CredentialsError> {
        let Some(source) = &self.sources.policy else { return Ok(None) };
        let setting = format!("--tenants-file {}", source.path.display());
        let rules =
            source.rules(self.read).map(Arc::new).map_err(|cause| CredentialsError::invalid(&setting, cause));
        let rules = self.or_previous(TENANTS_FILE, rules, self.previous.and_then(|it| it.rules.clone()))?;
        let previous = self.previous.and_then(|it| it.current.policy.as_deref());
        let policy = source.build(&rules, claims, self.read, previous, &mut self.failures);
        Ok(Some((rules, Arc::new(policy))))
    }

    fn certificates(&mut self, policy: Option<&Policy>) -> Result<Certificates, CredentialsError> {
        let (sources, old) = (self.sources, self.previous.map(|it| &it.certificates));
        let mut new =
            Certificates { pair: None, client_ca: None, admin_pair: None, peer: self.peer_certificates()? };
        if let Some(path) = &sources.tls_client_ca {
            let old = old.and_then(|old| old.client_ca.clone());
            // The new tenants file may be the one that restricts what an added CA can issue.
            let may_add = !(self.failures.iter().any(|failure| failure.subject == TENANTS_FILE)
                && policy.is_some_and(Policy::trusts_every_client_ca));
            let ca = Issuers::read(path, self.read).and_then(|ca| {
                let is_known = |it| old.as_ref().is_none_or(|old| old.certificates.contains(it));
                if !may_add && !ca.certificates.iter().all(is_known) {
                    return Err(format!(
                        "{}: a CA is added only while the tenants file is valid",
                        path.display()
                    ));
                }
                check_replaced(
                    path,
                    &ca.certificates,
                    old.as_ref().map(|old| &*old.certificates),
                    check_cas,
                )?;
                Ok(Arc::new(ca))
            });
            let ca = ca.map_err(|cause| CredentialsError::invalid("--tls-client-ca", cause));
            new.client_ca = Some(self.or_previous("client CA", ca, old)?);
            self.separate_cas(path, &mut new)?;
        }
        if let Some(files) = &sources.tls {
            let old = old.and_then(|old| old.pair.clone());
            let pair = read_pair(files, self.read).map_err(Into::into);
            let pair = pair.and_then(|pair| check_pair("--tls-cert", files, pair, old.as_deref()));
            new.pair = Some(self.or_previous("certificate of --tls-cert", pair, old)?);
        }
        if let Some(files) = &sources.admin_tls {
            let old = old.and_then(|old| old.admin_pair.clone());
            let invalid = |error| CredentialsError::invalid("--admin-tls-cert, --admin-tls-key", error);
            let pair = read_pair(files, self.read).map_err(invalid);
            let pair = pair.and_then(|pair| check_pair("--admin-tls-cert", files, pair, old.as_deref()));
            new.admin_pair = Some(self.or_previous("certificate of --admin-tls-cert", pair, old)?);
        }
        Ok(new)
    }

    /// Reverts the CA file that has made the nodes trust client certificates.
    fn separate_cas(&mut self, path: &Path, new: &mut Certificates) -> Result<(), CredentialsError> {
        let old = self.previous.map(|it| &it.certificates);
        if new.are_separate(old) {
            return Ok(());
        }
        let problem = "contains a CA of --peer-tls-ca, or an intermediate of one, so nodes would trust client certificates";
        let error = CredentialsError::invalid(
            "--tls-client-ca",
            format!("{} {problem}: use a separate CA", path.display()),
        );
        let choices = old.into_iter().flat_map(|old| {
            [
                ("client CA", Certificates { client_ca: old.client_ca.clone(), ..new.clone() }),
                (PEER_TLS, Certificates { peer: old.peer.clone(), ..new.clone() }),
                ("pair of CA files", old.clone()),
            ]
        });
        let (subject, separate) = { choices }.find(|(_, choice)| choice.are_separate(old)).unzip();
        *new = self.or_previous(subject.unwrap_or_default(), Err(error), separate)?;
        Ok(())
    }

    fn peer_certificates(&mut self) -> Result<Option<PeerCertificates>, CredentialsError> {
        let Some(files) = self.sources.peer.as_ref().and_then(|peer| peer.tls.as_ref()) else {
            return Ok(None);
        };
        let old = self.previous.and_then(|it| it.certificates.peer.as_ref());
        let mut load = |stale: &[&PathBuf]| {
            let mut contents = BTreeMap::new();
            let read = &mut |path: &Path, max_bytes| {
                let previous =
                    old.filter(|_| stale.iter().any(|it| *it == path)).and_then(|old| old.contents.get(path));
                let bytes = previous.cloned().map_or_else(|| (self.read)(path, max_bytes), Ok)?;
                contents.insert(path.to_owned(), bytes.clone());
                Ok(bytes)
            };
            let tls = PeerTls::load_with(files.clone(), read).map_err(PeerConfigError::from)?;
            if let Some(old) = old {
                let (new, current) = (tls.certificates(), old.tls.certificates());
                check_replaced(&files.cert, &new.own, Some(&current.own), check_chain)
                    .map_err(|cause| CredentialsError::invalid("--peer-tls-cert", cause))?;
                files
                    .ca
                    .iter()
                    .try_for_each(|path| check_replaced(path, &new.ca, Some(&current.ca), check_cas))
                    .map_err(|cause| CredentialsError::invalid("--peer-tls-ca", cause))?;
                tls.check_change(&old.tls).map_err(PeerConfigError::from)?;
            }
            Ok(PeerCertificates { tls, contents })
        };
        let new = load(&[]);
        // An unusable CA file must not delay a renewed certificate, nor the reverse.
        let fallback = old.filter(|_| new.is_err()).map(|old| {
            let [new_pair, new_ca] = [load(files.ca.as_ref().as_slice()), load(&[&files.cert, &files.key])];
            let changed = [new_pair, new_ca].into_iter().flatten().find(|it| it.contents != old.contents);
            changed.unwrap_or_else(|| old.clone())
        });
        self.or_previous(PEER_TLS, new, fallback).map(Some)
    }
}

impl Certificates {
    /// An intermediate of the peer CA is tolerated at startup, and then for as long as it stays.
    fn are_separate(&self, old: Option<&Self>) -> bool {
        let both = self.client_ca.as_ref().zip(self.peer.as_ref());
        !both.is_some_and(|(clients, peer)| clients.include_any(&peer.tls.certificates().ca))
            && old.is_none_or(|old| self.client_cas_of_peers().is_subset(&old.client_cas_of_peers()))
    }

    /// The public keys of the client CAs that the nodes trust too.
    fn client_cas_of_peers(&self) -> BTreeSet<Vec<u8>> {
        let (Some(clients), Some(peer)) = (&self.client_ca, &self.peer) else { return BTreeSet::new() };
        let peer = peer.tls.certificates();
        clients.keys_under(&peer.ca, &peer.own)
    }

    fn expiries(&self) -> Vec<Expiry> {
        let peer = self.peer.as_ref().map(|peer| peer.tls.certificates()).unwrap_or_default();
        let all = [
            ("tls-cert", self.pair.as_deref().map(CertifiedPair::chain)),
            ("tls-client-ca", self.client_ca.as_ref().map(|ca| &*ca.certificates)),
            ("admin-tls-cert", self.admin_pair.as_deref().map(CertifiedPair::chain)),
            ("peer-tls-cert", Some(&peer.own)),
            ("peer-tls-ca", Some(&peer.ca)),
        ];
        all.into_iter().filter_map(|(setting, certificates)| Expiry::of(setting, certificates?)).collect()
    }
}

/// At startup, the server's own secrets take precedence over those of the tenants.
fn claim(
    label: &str,
    setting: &str,
    new: Result<SecretSet, CredentialsError>,
    old: Option<SecretSet>,
) -> Result<Claim, CredentialsError> {
    let (previous, wanted) = match (old, new) {
        (None, Err(error)) => return Err(error),
        (None, Ok(new)) => (new.clone(), Ok(new)),
        (Some(old), new) => (old, new.map_err(|error| error.to_string())),
    };
    Ok(Claim { label: label.to_owned(), origin: setting.to_owned(), previous: Some(previous), wanted })
}

fn check_pair(
    setting: &str,
    files: &TlsFiles,
    new: CertifiedPair,
    old: Option<&CertifiedPair>,
) -> Result<Arc<CertifiedPair>, CredentialsError> {
    check_replaced(&files.cert, new.chain(), old.map(CertifiedPair::chain), check_chain)
        .map_err(|cause| CredentialsError::invalid(setting, cause))?;
    Ok(Arc::new(new))
}

/// Checks only a replacement. A server starts with an expired certificate, because its clock may be wrong.
fn check_replaced(
    path: &Path,
    new: &[CertificateDer<'_>],
    old: Option<&[CertificateDer<'_>]>,
    check: fn(&[CertificateDer<'_>], i64) -> Result<(), String>,
) -> Result<(), String> {
    if old.is_none_or(|old| old == new) {
        return Ok(());
    }
    check(new, expiry::now()).map_err(|cause| format!("{}: {cause}", path.display()))
}

/// The cluster adds the peer secret itself.
fn compared(
    claims: &[Claim],
    certificates: &Certificates,
    policy: Option<&Policy>,
) -> ticketing_cluster::Secrets {
    let secrets = claims.iter().filter(|claim| claim.label != PEER_SECRET).map(|claim| {
        let ids =
            claim.effective().and_then(SecretSet::client).into_iter().flat_map(ClientSecrets::ids).flatten();
        (claim.label.clone(), ids.map(|id| id.bytes().to_vec()).collect())
    });
    let peer = certificates.peer.as_ref().map(|peer| peer.tls.certificates());
    let cas = (certificates.client_ca.iter().map(|ca| ("client CA".to_owned(), &ca.certificates)))
        .chain(peer.iter().map(|peer| ("peer CA".to_owned(), &peer.ca)))
        .chain(policy.into_iter().flat_map(Policy::issuers).map(|(name, issuers)| {
            (format!("certificate issuer of credential {name}"), &issuers.certificates)
        }))
        .map(|(label, certificates)| (label, certificates.iter().map(|it| it.to_vec()).collect()));
    let mut all: ticketing_cluster::Secrets = secrets.chain(cas).collect();
    // Without one, clients authenticate with the empty secret.
    all.entry(CLIENT_SECRET.to_owned()).or_insert_with(|| vec![Vec::new()]);
    all
}
