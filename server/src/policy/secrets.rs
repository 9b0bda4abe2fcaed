//! Builds the credentials from the files that their entries name.
//!
//! An unusable file affects only its credential, which keeps that file's previous version, or is disabled. It never
//! loses a requirement, and a secret that should have been replaced never gains a right.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ticketing_inputs::{is_path, quote_path};
use ticketing_peer::ReadFile;
use toml::Spanned;

use crate::config::{BadSecret, ClientSecrets};
use crate::credentials::certificate::check_cas;
use crate::credentials::distinct::{Claim, SecretSet, read_secrets};
use crate::credentials::expiry;
use crate::credentials::failure::Failure;
use crate::credentials::issuer::Issuers;
use crate::policy::credential::{Credential, Scope};
use crate::policy::file::{CredentialEntry, Problem, texts};

/// The part of a secret's label that precedes the name of its credential.
pub(crate) const OF_CREDENTIAL: &str = " of credential ";

/// The tenants file, which the paths and line numbers refer to.
#[derive(Clone, Copy)]
pub(super) struct Location<'a> {
    pub(super) path: &'a Path,
    pub(super) text: &'a str,
}

impl Location<'_> {
    /// The file's path, and the start of an error message about it.
    fn resolve(self, file: &Spanned<PathBuf>) -> (PathBuf, String) {
        let path = self.path.parent().unwrap_or(Path::new("")).join(file.get_ref());
        // Joined to the directory, a secret in the place of its path would have the form of a path.
        let is_path = path.exists() || is_path(file.get_ref());
        let origin = self.describe(file, &quote_path(if is_path { &path } else { file.get_ref() }));
        (path, origin)
    }

    fn describe(self, file: &Spanned<PathBuf>, cause: &str) -> String {
        format!("--tenants-file {}: {}", self.path.display(), Problem::at(file, cause).describe(self.text))
    }
}

/// A credential's entry, and its version in effect.
#[derive(Clone, Copy)]
pub(super) struct Draft<'a> {
    pub(super) name: &'a str,
    pub(super) entry: &'a CredentialEntry,
    pub(super) old: Option<&'a Credential>,
    pub(super) location: Location<'a>,
}

impl<'a> Draft<'a> {
    /// Reads its secret files.
    pub(super) fn claims(self, read: ReadFile<'_>) -> Vec<Claim> {
        let ([client, admin], fallback) = (self.labels(), self.fallback());
        let files = [
            (client, &self.entry.secret_file, fallback.and_then(|old| old.secrets.clone())),
            (admin, &self.entry.admin_secret_file, fallback.and_then(|old| old.admin_secrets.clone())),
        ];
        let claims = files.into_iter().filter_map(|(label, file, previous)| {
            let (path, origin) = self.location.resolve(file.as_ref()?);
            let wanted = read_secrets(&path, previous.as_ref(), read)
                .map_err(|problem: BadSecret| problem.to_string());
            let wanted = wanted.and_then(reject_invisible).map_err(|cause| format!("{origin}: {cause}"));
            Some(Claim {
                label,
                origin,
                previous: previous.map(SecretSet::Client),
                wanted: wanted.map(SecretSet::Client),
            })
        });
        claims.collect()
    }

    /// `claims` contains its own, with all conflicts resolved.
    pub(super) fn finish(
        self,
        claims: &[Claim],
        read: ReadFile<'_>,
        failures: &mut Vec<Failure>,
    ) -> Credential {
        let (entry, earlier_failures) = (self.entry, failures.len());
        let [secrets, admin_secrets] = self.labels().map(|label| {
            let claim = claims.iter().find(|claim| claim.label == label)?;
            failures.extend(claim.failure());
            claim.effective()?.client().cloned()
        });
        let issuers =
            entry.certificate_issuer_file.as_ref().and_then(|file| self.issuers(file, read, failures));
        let is_stale = failures.iter().skip(earlier_failures).any(|failure| failure.has_fallback);
        let scope = |prefixes, of_old: fn(&Credential) -> &Scope| {
            let scope = Scope::of(texts(prefixes));
            match self.old.filter(|_| is_stale) {
                Some(old) => scope.intersection(of_old(old)),
                None => scope,
            }
        };
        Credential {
            name: self.name.into(),
            tenant: entry.tenant.get_ref().as_str().into(),
            revocations: self.old.map(|old| Arc::clone(&old.revocations)).unwrap_or_default(),
            sessions: self.old.map(|old| Arc::clone(&old.sessions)).unwrap_or_default(),
            is_disabled: entry.secret_file.is_some() != secrets.is_some()
                || entry.certificate_issuer_file.is_some() != issuers.is_some(),
            secrets,
            admin_secrets,
            san: entry.certificate_san.clone().map(Spanned::into_inner),
            issuers,
            acquire: scope(&entry.acquire, |old| &old.acquire),
            observe: scope(&entry.observe, |old| &old.observe),
            force_release: scope(&entry.force_release, |old| &old.force_release),
        }
    }

    fn issuers(
        self,
        file: &Spanned<PathBuf>,
        read: ReadFile<'_>,
        failures: &mut Vec<Failure>,
    ) -> Option<Arc<Issuers>> {
        let ((path, origin), previous) =
            (self.location.resolve(file), self.fallback().and_then(|old| old.issuers.clone()));
        let issuers = Issuers::read(&path, read).map_err(|cause| self.location.describe(file, &cause));
        let issuers = issuers.and_then(|new| match &previous {
            Some(old) if old.certificates == new.certificates => Ok(Arc::clone(old)),
            Some(_) | None => check_cas(&new.certificates, expiry::now())
                .map(|()| Arc::new(new))
                .map_err(|cause| format!("{origin}: {cause}")),
        });
        let subject = format!("certificate issuer of credential {}", self.name);
        let has_fallback = previous.is_some();
        issuers.map_err(|cause| failures.push(Failure { subject, cause, has_fallback })).ok().or(previous)
    }

    fn labels(self) -> [String; 2] {
        ["secret", "admin secret"].map(|kind| format!("{kind}{OF_CREDENTIAL}{}", self.name))
    }

    /// The version whose files can stand in for unusable ones: it has the same tenant and no further requirement.
    fn fallback(self) -> Option<&'a Credential> {
        let entry = self.entry;
        self.old.filter(|old| {
            *old.tenant == **entry.tenant.get_ref()
                && (old.san.is_none()
                    || old.san.as_ref() == entry.certificate_san.as_ref().map(Spanned::get_ref))
                && (old.secrets.is_none() || entry.secret_file.is_some())
                && (old.issuers.is_none() || entry.certificate_issuer_file.is_some())
        })
    }
}

fn reject_invisible(secrets: ClientSecrets) -> Result<ClientSecrets, String> {
    match secrets.invisible() {
        Some(invisible) => Err(format!("a secret contains an invisible character: {invisible}")),
        None => Ok(secrets),
    }
}
