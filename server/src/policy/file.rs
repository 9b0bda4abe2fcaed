//! The syntax of the tenants file, and the rules that need no other input.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::Deserialize;
use ticketing_protocol::Key;
use ticketing_protocol::handshake::digest;
use toml::Spanned;

use crate::config::file::{
    TOO_DEEP, abbreviate, describe_syntax_error, excessive_nesting, line_number, message_of,
};
use crate::policy::credential::{Scope, is_same_san};
use crate::policy::tenant::{DEFAULT, RESOURCES};

/// Every handshake tries every credential.
const MAX_CREDENTIALS: usize = 256;

/// Each tenant has its own metric series.
const MAX_TENANTS: usize = 256;

/// Applies to the prefixes of all tenants together, and to those of each credential.
const MAX_PREFIXES: usize = 1024;

const MAX_NAME_BYTES: usize = 64;

type Text = Spanned<String>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct File {
    #[serde(default, rename = "tenant")]
    pub(super) tenants: BTreeMap<Text, TenantEntry>,
    #[serde(default, rename = "credential")]
    pub(super) credentials: BTreeMap<Text, CredentialEntry>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a table such as [tenant.NAME]")]
pub(super) struct TenantEntry {
    pub(super) prefixes: Vec<Text>,
    pub(super) allow_default: bool,
    max_held: Option<u32>,
    max_waiters: Option<u32>,
    max_observers: Option<u32>,
    max_tombstones: Option<u32>,
    max_connections: Option<u32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table such as [credential.NAME]")]
pub(super) struct CredentialEntry {
    pub(super) tenant: Text,
    pub(super) secret_file: Option<Spanned<PathBuf>>,
    pub(super) admin_secret_file: Option<Spanned<PathBuf>>,
    pub(super) certificate_san: Option<Text>,
    pub(super) certificate_issuer_file: Option<Spanned<PathBuf>>,
    #[serde(default)]
    pub(super) acquire: Vec<Text>,
    #[serde(default)]
    pub(super) observe: Vec<Text>,
    #[serde(default)]
    pub(super) force_release: Vec<Text>,
}

/// An error at a byte offset of the file.
pub(super) struct Problem {
    at: usize,
    cause: String,
}

impl Problem {
    pub(super) fn at<T>(value: &Spanned<T>, cause: impl Into<String>) -> Self {
        Self { at: value.span().start, cause: cause.into() }
    }

    /// It does not quote the line, which may be a secret that was put in the wrong place.
    pub(super) fn describe(&self, text: &str) -> String {
        format!("line {}: {}", line_number(text, self.at), abbreviate(&self.cause))
    }

    fn of_syntax(error: &toml::de::Error, text: &str) -> Self {
        let at = error.span().map_or(0, |span| span.start);
        // Other hints quote the line, so they are limited to fields that cannot be a secret.
        let is_safe = |hint: &String| {
            ["invisible character", ": tenant = ", ": certificate_san = ", "secret_file = ", "issuer_file = "]
                .iter()
                .any(|part| hint.contains(part))
        };
        let cause = describe_syntax_error(text, at).filter(is_safe).unwrap_or_else(|| {
            let message =
                message_of(error).replace("expected u32", "expected a whole number from 0 to 4294967295");
            message.replace("expected a sequence", "expected a list in square brackets")
        });
        Self { at, cause }
    }
}

pub(super) fn texts(list: &[Text]) -> impl Iterator<Item = &str> {
    list.iter().map(|text| text.get_ref().as_str())
}

impl TenantEntry {
    /// In the order of [`RESOURCES`].
    pub(super) const fn quotas(&self) -> [Option<u32>; RESOURCES.len()] {
        [self.max_held, self.max_waiters, self.max_observers, self.max_tombstones, self.max_connections]
    }
}

impl File {
    /// The result always has the default tenant.
    pub(super) fn parse(text: &str) -> Result<Self, Problem> {
        if let Some(at) = excessive_nesting(text) {
            return Err(Problem { at, cause: TOO_DEEP.to_owned() });
        }
        let mut file: Self = toml::from_str(text).map_err(|error| Problem::of_syntax(&error, text))?;
        // A file that is being rewritten is empty for a moment, and would open every key to the client secret.
        if file.tenants.is_empty() {
            return Err(Problem {
                at: 0,
                cause: "no tenant is defined: add a [tenant.NAME] table".to_owned(),
            });
        }
        check_count(file.tenants.keys(), MAX_TENANTS, "tenants")?;
        check_count(file.credentials.keys(), MAX_CREDENTIALS, "credentials")?;
        file.tenants.keys().chain(file.credentials.keys()).try_for_each(check_name)?;
        file.check_tenants()?;
        file.credentials.iter().try_for_each(|(name, entry)| file.check_credential(name, entry))?;
        file.tenants.entry(Spanned::new(0..0, DEFAULT.to_owned())).or_default();
        Ok(file)
    }

    fn check_tenants(&self) -> Result<(), Problem> {
        if let Some((name, entry)) = self.tenants.get_key_value(DEFAULT)
            && (entry.allow_default || !entry.prefixes.is_empty())
        {
            return Err(Problem::at(name, "the tenant `default` owns all other keys: set only its quotas"));
        }
        let mut all = Vec::new();
        for (name, entry) in &self.tenants {
            for prefix in &entry.prefixes {
                check_prefix(prefix)?;
                if !prefix.get_ref().ends_with(|last: char| last.is_ascii_punctuation()) {
                    let cause = format!(
                        "prefix `{prefix}` also matches longer words: end it with punctuation, such as `/`"
                    );
                    return Err(Problem::at(prefix, cause));
                }
                all.push((prefix, name));
            }
        }
        check_count(all.iter().map(|&(prefix, _)| prefix), MAX_PREFIXES, "prefixes")?;
        all.sort_unstable();
        for ((outer, owner), (inner, _)) in all.iter().zip(all.iter().skip(1)) {
            if inner.get_ref().starts_with(outer.get_ref()) {
                return Err(Problem::at(
                    inner,
                    format!("prefix `{inner}` overlaps `{outer}` of tenant `{owner}`"),
                ));
            }
        }
        Ok(())
    }

    fn check_credential(&self, name: &Text, entry: &CredentialEntry) -> Result<(), Problem> {
        let CredentialEntry { tenant, secret_file, admin_secret_file, certificate_san, .. } = entry;
        if let Some(reserved) = [name, tenant].into_iter().find(|name| name.get_ref() == DEFAULT) {
            return Err(Problem::at(
                reserved,
                "`default` is reserved for the client secret: use another name",
            ));
        }
        let Some(owner) = self.tenants.get(tenant) else {
            return Err(Problem::at(tenant, format!("tenant {:?} is not defined", tenant.get_ref())));
        };
        let prefixes = || entry.acquire.iter().chain(&entry.observe).chain(&entry.force_release);
        check_count(prefixes(), MAX_PREFIXES, "prefixes")?;
        prefixes().try_for_each(check_prefix)?;
        let owned = Scope::of(texts(&owner.prefixes));
        if let Some(prefix) = entry.acquire.iter().find(|prefix| !owned.contains(prefix.get_ref().as_bytes()))
        {
            return Err(Problem::at(
                prefix,
                format!("acquire: `{prefix}` is outside the prefixes of tenant `{tenant}`"),
            ));
        }
        entry
            .observe
            .iter()
            .chain(&entry.force_release)
            .try_for_each(|prefix| self.check_truncation(prefix))?;
        let is_client = secret_file.is_some() || certificate_san.is_some();
        if !is_client && (admin_secret_file.is_none() || !entry.acquire.is_empty()) {
            return Err(Problem::at(
                name,
                format!("credential `{name}` needs secret_file or certificate_san"),
            ));
        }
        if let (None, Some(prefix)) = (admin_secret_file, entry.force_release.first()) {
            return Err(Problem::at(prefix, "force_release needs admin_secret_file"));
        }
        if let (None, Some(file)) = (certificate_san, &entry.certificate_issuer_file) {
            return Err(Problem::at(file, "certificate_issuer_file needs certificate_san"));
        }
        let Some(san) = certificate_san else { return Ok(()) };
        check_san(san)?;
        let mut earlier = self.credentials.iter().take_while(|(other, _)| *other != name);
        let is_same = |other: &Text| is_same_san(san.get_ref(), other.get_ref());
        match earlier.find(|(_, other)| {
            other.secret_file.is_none() && other.certificate_san.as_ref().is_some_and(is_same)
        }) {
            Some((other, _)) if secret_file.is_none() => Err(Problem::at(
                san,
                format!("this SAN already identifies credential `{other}`: add a secret_file"),
            )),
            Some(_) | None => Ok(()),
        }
    }

    /// Rejects a right to `shop` where `shop/` is meant, because it would cover `shopping/` too.
    fn check_truncation(&self, prefix: &Text) -> Result<(), Problem> {
        let text = prefix.get_ref();
        if !text.ends_with(|last: char| !last.is_ascii_punctuation()) {
            return Ok(());
        }
        let mut owned = self.tenants.values().flat_map(|tenant| texts(&tenant.prefixes));
        owned.find(|owned| owned.starts_with(text)).map_or(Ok(()), |owned| {
            Err(Problem::at(prefix, format!("prefix `{text}` also matches longer words: use `{owned}`")))
        })
    }

    /// Identifies the policy regardless of formatting, order, secrets and their paths.
    pub(super) fn digest(&self) -> String {
        let list = |list| {
            let mut all = texts(list).map(|prefix| format!(" {prefix}")).collect::<Vec<_>>();
            all.sort_unstable();
            all.concat()
        };
        let mut lines = Vec::new();
        for (name, entry) in &self.tenants {
            lines.extend([format!("tenant {name} {}", entry.allow_default), list(&entry.prefixes)]);
            lines
                .extend(entry.quotas().map(|quota| quota.map(|quota| quota.to_string()).unwrap_or_default()));
        }
        for (name, entry) in &self.credentials {
            let (client, admin) = (entry.secret_file.is_some(), entry.admin_secret_file.is_some());
            lines.push(format!("credential {name} {} {client} {admin}", entry.tenant));
            lines.extend(
                [entry.certificate_san.as_slice(), &entry.acquire, &entry.observe, &entry.force_release]
                    .map(list),
            );
            // Only if it is set, because nodes compare their digests during a rolling upgrade.
            lines.extend(entry.certificate_issuer_file.as_ref().map(|_| "issuer".to_owned()));
        }
        digest(lines.join("\n").as_bytes(), "").chars().take(16).collect()
    }
}

fn check_count<'a>(mut items: impl Iterator<Item = &'a Text>, max: usize, what: &str) -> Result<(), Problem> {
    items.nth(max).map_or(Ok(()), |item| Err(Problem::at(item, format!("more than {max} {what}"))))
}

fn check_name(name: &Text) -> Result<(), Problem> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    if (1..=MAX_NAME_BYTES).contains(&name.get_ref().len()) && name.get_ref().bytes().all(is_allowed) {
        return Ok(());
    }
    Err(Problem::at(
        name,
        format!("a name must have 1 to {MAX_NAME_BYTES} ASCII letters, digits, `-` or `_`"),
    ))
}

fn check_san(san: &Text) -> Result<(), Problem> {
    let text = san.get_ref();
    let cause = if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
        "must be one URI or DNS name, in ASCII without spaces"
    } else if text.starts_with("URI:") || text.starts_with("DNS:") {
        "is only the name: remove `URI:` or `DNS:`"
    } else if text.contains('*') {
        "has no wildcards: use the exact name"
    } else if text.starts_with("IP:") || text.parse::<std::net::IpAddr>().is_ok() {
        "must be a URI or DNS name, not an IP address"
    } else {
        return Ok(());
    };
    Err(Problem::at(san, format!("certificate_san {cause}")))
}

/// The empty prefix stands for all keys.
fn check_prefix(prefix: &Text) -> Result<(), Problem> {
    let text = prefix.get_ref();
    let cause = match (Key::new(text), ticketing_inputs::invisible(text.as_bytes())) {
        _ if text.is_empty() => return Ok(()),
        (Err(error), _) => error.to_string(),
        (_, Some(invisible)) => format!("invisible character: {}", invisible.name()),
        _ if text.ends_with('*') => "prefixes have no wildcards: remove the `*`".to_owned(),
        _ => return Ok(()),
    };
    Err(Problem::at(prefix, format!("prefix {text:?}: {cause}")))
}
