//! The connection settings in `TICKETING_*` environment variables.
//!
//! A variable that would be ignored is an error, because the client could otherwise connect without TLS or to the
//! wrong cluster.

use std::ffi::{OsStr, OsString};
use std::path::PathBuf;

use ticketing_inputs::{
    canonical_name, check_removed_variables, misspelled_connection_variable, secrets, unquote,
};
use ticketing_protocol::handshake::Domain;

use crate::config::address::Address;
use crate::config::options::{Secret, TlsOptions};

const SERVERS: &str = "TICKETING_SERVERS";
const SECRET: &str = "TICKETING_CLIENT_SECRET";
const SECRET_FILE: &str = "TICKETING_CLIENT_SECRET_FILE";
const TLS: &str = "TICKETING_TLS";
const TLS_CA: &str = "TICKETING_TLS_CA";
const TLS_NAME: &str = "TICKETING_TLS_NAME";
const TLS_CERT: &str = "TICKETING_TLS_CLIENT_CERT";
const TLS_KEY: &str = "TICKETING_TLS_CLIENT_KEY";
const DOMAIN: &str = "TICKETING_EXPECT_DOMAIN";
const CLIENT_NAME: &str = "TICKETING_CLIENT_NAME";

/// The settings of an environment.
pub(crate) struct Variables {
    pub(crate) servers: String,
    pub(crate) secret: Secret,
    pub(crate) secret_file: Option<PathBuf>,
    pub(crate) tls: Option<TlsOptions>,
    pub(crate) domain: Option<Domain>,
    pub(crate) client_name: Option<String>,
}

impl Variables {
    /// Reads no file. An error names the variable, and never contains the secret.
    pub(crate) fn parse<K: Into<OsString>, V: Into<OsString>>(
        environment: impl IntoIterator<Item = (K, V)>,
    ) -> Result<Self, String> {
        let variables =
            environment.into_iter().map(|(name, value)| (canonical_name(name.into()), value.into()));
        let source = Source(variables.collect());
        check_removed_variables(source.0.iter().cloned()).map_err(|removed| removed.to_string())?;
        if let Some(unknown) = misspelled_connection_variable(&source.0) {
            return Err(unknown.to_string());
        }
        let servers = source.text(SERVERS)?.ok_or_else(|| {
            format!(
                "{SERVERS} is not set: set it to the servers' addresses, such as locks-1:5225,locks-2:5225"
            )
        })?;
        if let Some(error) = Address::list(&servers).find_map(Result::err) {
            return Err(format!("{SERVERS}: {error}"));
        }
        let secret_file = source.path(SECRET_FILE)?;
        // As in the CLI, the file takes precedence.
        let secret = if secret_file.is_some() { Secret::default() } else { source.secret()? };
        let parse_domain = |digits: String| {
            Domain::parse(&digits)
                .ok_or_else(|| format!("{DOMAIN} is {digits:?}: expected 32 hexadecimal digits"))
        };
        let domain = source.text(DOMAIN)?.map(parse_domain).transpose()?;
        let client_name = source.raw(CLIENT_NAME).map(|name| name.to_string_lossy().trim().to_owned());
        Ok(Self { servers, secret, secret_file, tls: source.tls()?, domain, client_name })
    }
}

struct Source(Vec<(OsString, OsString)>);

impl Source {
    fn raw(&self, name: &str) -> Option<&OsStr> {
        self.0.iter().find(|(given, _)| given == name).map(|(_, value)| value.as_os_str())
    }

    /// An empty value usually comes from a template whose own variable was not set.
    fn value(&self, name: &str) -> Result<Option<&OsStr>, String> {
        match self.raw(name) {
            Some(value) if value.as_encoded_bytes().trim_ascii().is_empty() => {
                let remedy = if name == SERVERS { "" } else { ", or unset it" };
                Err(format!("{name} is empty: give it a value{remedy}"))
            }
            value => Ok(value),
        }
    }

    fn text(&self, name: &str) -> Result<Option<String>, String> {
        let Some(value) = self.value(name)? else { return Ok(None) };
        let text = value.to_str().ok_or_else(|| format!("{name} is not valid UTF-8"))?;
        Ok(Some(unquote(text).to_owned()))
    }

    fn path(&self, name: &str) -> Result<Option<PathBuf>, String> {
        Ok(self
            .value(name)?
            .map(|value| value.to_str().map_or_else(|| value.into(), |it| unquote(it).into())))
    }

    fn secret(&self) -> Result<Secret, String> {
        let Some(value) = self.value(SECRET)? else { return Ok(Secret::default()) };
        // During a rotation the servers' variable has two secrets, and either is accepted.
        let secrets = secrets(value.as_encoded_bytes()).map_err(|error| format!("{SECRET}: {error}"))?;
        Ok(secrets.into_iter().next().map(Secret::from).unwrap_or_default())
    }

    fn tls(&self) -> Result<Option<TlsOptions>, String> {
        let options = TlsOptions {
            ca_file: self.path(TLS_CA)?,
            server_name: self.text(TLS_NAME)?,
            cert_file: self.path(TLS_CERT)?,
            key_file: self.path(TLS_KEY)?,
            ..TlsOptions::default()
        };
        if options.cert_file.is_some() != options.key_file.is_some() {
            return Err(format!("{TLS_CERT} and {TLS_KEY} must be set together"));
        }
        let implying = [TLS_CA, TLS_NAME, TLS_CERT].into_iter().find(|name| self.raw(name).is_some());
        match (self.text(TLS)?.map(|switch| switch.to_ascii_lowercase()).as_deref(), implying) {
            (Some("1" | "true" | "yes" | "on"), _) | (None, Some(_)) => Ok(Some(options)),
            (Some("0" | "false" | "no" | "off") | None, None) => Ok(None),
            (Some("0" | "false" | "no" | "off"), Some(name)) => {
                Err(format!("{TLS} disables TLS, but {name} is set: unset one of them"))
            }
            (Some(other), _) => Err(format!("{TLS} is {other:?}: expected 1 or 0")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET_VALUE: &str = "k3Jt9xQ2mZ7wP4vL";

    /// The variables have no prefix, and the server list is set unless one of them replaces it.
    fn parse(variables: &[(&str, &str)]) -> Result<Variables, String> {
        let variables = variables.iter().chain(&[("SERVERS", "a:1,b:2")]);
        Variables::parse(variables.map(|(name, value)| (format!("TICKETING_{name}"), value)))
    }

    #[test]
    fn every_variable_is_read_as_env_files_deliver_it() {
        let domain = "0123456789abcdef0123456789abcdef";
        for form in ["{}", "{}\r", " {} ", "\"{}\"", "'{}'\r"] {
            let values = [
                ("SERVERS", "c:3"),
                ("CLIENT_SECRET_FILE", "/run/a secret"),
                ("TLS", "True"),
                ("TLS_CA", "ca.pem"),
                ("TLS_NAME", "locks"),
                ("TLS_CLIENT_CERT", "cert.pem"),
                ("TLS_CLIENT_KEY", "key.pem"),
                ("EXPECT_DOMAIN", domain),
            ]
            .map(|(name, value)| (name, form.replace("{}", value)));
            let read = parse(&values.each_ref().map(|(name, value)| (*name, value.as_str()))).unwrap();
            assert_eq!((read.servers.as_str(), read.domain), ("c:3", Domain::parse(domain)), "{form:?}");
            let tls = read.tls.unwrap();
            assert_eq!(tls.server_name.unwrap(), "locks");
            let paths = [read.secret_file, tls.ca_file, tls.cert_file, tls.key_file].map(Option::unwrap);
            assert_eq!(paths, ["/run/a secret", "ca.pem", "cert.pem", "key.pem"].map(PathBuf::from));
        }
    }

    #[test]
    fn tls_is_enabled_by_its_switch_or_any_of_its_settings() {
        for (variables, is_enabled) in [
            (&[][..], false),
            (&[("TLS", "0")], false),
            (&[("TLS", "1")], true),
            (&[("TLS_CA", "ca.pem")], true),
            (&[("TLS_NAME", "locks")], true),
        ] {
            assert_eq!(parse(variables).unwrap().tls.is_some(), is_enabled, "{variables:?}");
        }
    }

    #[test]
    fn the_secret_has_the_precedence_of_the_cli() {
        let secret = |variables: &[_]| parse(variables).unwrap().secret.into_first_line().unwrap();
        assert_eq!(secret(&[("CLIENT_SECRET", SECRET_VALUE)]), SECRET_VALUE.as_bytes());
        assert_eq!(secret(&[("CLIENT_SECRET", SECRET_VALUE), ("CLIENT_SECRET_FILE", "secret")]), b"");
    }

    #[test]
    fn an_error_names_the_variable() {
        let missing = Variables::parse([("HOME", "/root")]).err().unwrap();
        assert!(missing.starts_with("TICKETING_SERVERS is not set"), "{missing}");
        let misspelled = Variables::parse([("TICKETING_SERVER", "a:1")]).err().unwrap();
        assert!(misspelled.ends_with("did you mean TICKETING_SERVERS?"), "{misspelled}");
        for (variables, words) in [
            (&[("SERVERS", " ")][..], "TICKETING_SERVERS is empty"),
            (&[("SERVERS", "a:port")], "TICKETING_SERVERS: "),
            (&[("CLIENT_SECRET", "")], "TICKETING_CLIENT_SECRET is empty"),
            (&[("CLIENT_SECRET_FILE", "")], "TICKETING_CLIENT_SECRET_FILE is empty"),
            (&[("CLIENT_TOKEN", SECRET_VALUE)], "rename it to TICKETING_CLIENT_SECRET"),
            (
                &[("CLIENT_SECRET", SECRET_VALUE), ("CLIENT_TOKEN_FILE", "f")],
                "to TICKETING_CLIENT_SECRET_FILE",
            ),
            (&[("TLS", "")], "TICKETING_TLS is empty"),
            (&[("TLS_CA", "")], "TICKETING_TLS_CA is empty"),
            (&[("TLS", "require")], "expected 1 or 0"),
            (&[("TLS", "off"), ("TLS_CA", "ca.pem")], "but TICKETING_TLS_CA is set"),
            (&[("TLS_CLIENT_KEY", "key.pem")], "must be set together"),
            (&[("EXPECT_DOMAIN", "7")], "32 hexadecimal digits"),
            (&[("SECRET", SECRET_VALUE)], "did you mean TICKETING_CLIENT_SECRET?"),
            (&[("TLS_CA_FILE", "ca.pem")], "did you mean TICKETING_TLS_CA?"),
            (&[("TSL", "1")], "did you mean TICKETING_TLS?"),
            (&[("SSL", "1")], "did you mean TICKETING_TLS?"),
            (&[("USE_TLS", "1")], "did you mean TICKETING_TLS?"),
            (&[("tls", "1")], "did you mean TICKETING_TLS?"),
            (&[("TLS", "1"), ("TLS_SERVER_NAME", "locks")], "did you mean TICKETING_TLS_NAME?"),
        ] {
            let error = parse(variables).err().unwrap_or_else(|| panic!("{variables:?} was accepted"));
            assert!(error.contains(words) && !error.contains(SECRET_VALUE), "{error}");
        }
    }

    /// Those of the server, of `ticketing hold` for its command, of Kubernetes, and of the application.
    #[test]
    fn other_variables_are_ignored() {
        for variable in [
            ("TLS_CERT", "server.pem"),
            ("DATADIR", "/data"),
            ("TOKEN", "1798578454082000001"),
            ("KEY_1", "k"),
            ("PORT", "tcp://10.0.0.1:5225"),
            ("SERVER", "tickets.example.com:443"),
            ("TTL", "30"),
        ] {
            assert!(parse(&[variable]).is_ok(), "{variable:?}");
        }
    }
}
