//! Rejects a misspelled variable that would leave a protection off.

use std::ffi::OsString;

use ticketing_inputs::{Reader, Unknown, unknown_variables};

use super::command_line::command;
use super::environment::Secrets;
use super::error::ConfigError;
use super::settings::{Settings, texts};

/// A setting with one of these words in its name is for storage, the restart grace, secrets, tenants or TLS.
const PROTECTIONS: [&str; 6] = ["dir", "memory", "restart", "secret", "tenants", "tls"];

/// Returns the unknown variables that deserve only a warning. `explicit` has the settings of all sources.
pub(crate) fn check_variables(
    explicit: &Settings,
    secrets: &Secrets,
    environment: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<Vec<Unknown>, ConfigError> {
    let unknown = unknown_variables(Reader::Server, environment);
    let is_off = |Unknown { meant, .. }: &&Unknown| {
        let meant = meant.trim_start_matches("TICKETING_").to_lowercase();
        // A secret and its file are two sources of one setting.
        let meant = meant.trim_end_matches("_file");
        let is_meant = |setting: &str| setting.trim_end_matches("_file") == meant;
        let is_set = texts(explicit).keys().any(|setting| is_meant(setting))
            || is_meant("client_secret") && secrets.client_secret.is_some()
            || is_meant("peer_secret") && secrets.peer_secret.is_some();
        let is_setting = command().get_arguments().any(|arg| is_meant(arg.get_id().as_str()));
        is_setting && !is_set && meant.split('_').any(|word| PROTECTIONS.contains(&word))
    };
    match unknown.iter().find(is_off) {
        Some(misspelled) => Err(ConfigError::Misspelled(misspelled.clone())),
        None => Ok(unknown),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &str = "k3Jt9xQ2mZ7wP4vL";

    fn check(explicit: &str, secrets: &Secrets, name: &str, value: &str) -> Result<usize, String> {
        let environment = [(format!("TICKETING_{name}").into(), value.into())];
        let warnings = check_variables(&toml::from_str(explicit).unwrap(), secrets, environment);
        warnings.map(|it| it.len()).map_err(|error| error.to_string())
    }

    #[test]
    fn a_misspelled_protection_is_an_error_unless_it_is_set() {
        for (name, value, setting) in [
            ("DATADIR", "/data", "data-dir"),
            ("STORAGE_PATH", "/data", "data-dir"),
            ("STATEDIR", "/state", "state-dir"),
            ("SECRET", SECRET, "client-secret-file"),
            ("SECRET_FILE", "secret", "client-secret-file"),
            ("AUTH_TOKEN", SECRET, "client-secret-file"),
            ("ADMIN_SECRET", SECRET, "admin-secret-file"),
            ("ADMIN_PASSWORD", SECRET, "admin-secret-file"),
            ("PEER_SECRT", SECRET, "peer-secret-file"),
            ("TENANTS", "tenants.toml", "tenants-file"),
            ("TENANTS_PATH", "tenants.toml", "tenants-file"),
            ("TLS_CERT_FILE", "cert.pem", "tls-cert"),
            ("SSL_KEY", "key.pem", "tls-key"),
            ("CLIENT_CA", "ca.pem", "tls-client-ca"),
            ("ADMIN_CERT", "cert.pem", "admin-tls-cert"),
            ("PEER_CA", "ca.pem", "peer-tls-ca"),
        ] {
            let error = check("", &Secrets::default(), name, value).expect_err(name);
            assert!(error.contains(&format!("TICKETING_{name} ")) && !error.contains(SECRET), "{error}");
            assert_eq!(check(&format!("{setting} = 'x'"), &Secrets::default(), name, value), Ok(1), "{name}");
        }
        let secrets = Secrets { client_secret: Some(SECRET.into()), peer_secret: None };
        assert_eq!(check("", &secrets, "CLIENT_SECRETFILE", "/run/secret"), Ok(1));
    }

    #[test]
    fn a_misspelled_restart_grace_is_an_error_unless_it_is_set() {
        for name in [
            "RESTARTGRACE",
            "RESTART_GARCE",
            "RESTART-GRACE",
            "restart_grace",
            "RESTART_GRACE_S",
            "RESTART_GRACE_SECS",
            "RESTART_GRACE_PERIOD",
            "RESTART_GRACE_PERIOD_SECONDS",
            "RESTARTGRACE_MS",
            "RESTRT_GRACE_SECS",
            "SERVER_RESTART_GRACE",
        ] {
            let error = check("", &Secrets::default(), name, "60").expect_err(name);
            assert!(error.contains("did you mean TICKETING_RESTART_GRACE?"), "{error}");
            assert_eq!(check("restart-grace = 60", &Secrets::default(), name, "60"), Ok(1), "{name}");
        }
    }

    #[test]
    fn other_variables_cause_a_warning_at_most() {
        for (name, value, warnings) in [
            ("MAX_WAITER", "5", 1),
            ("ADDRESS", "0.0.0.0:5225", 1),
            // Only clients and subcommands read the intended variables.
            ("TLS_CA_FILE", "ca.pem", 1),
            ("ADMIN_TLS_CA_FILE", "ca.pem", 1),
            ("TLS", "1", 0),
            ("TLS_NAME", "locks", 0),
            ("TOKEN", "1929438249810722816", 0),
            ("PLACEGRACE", "5", 1),
            ("RESTART_POLICY", "always", 0),
            ("SHUTDOWN_GRACE_SECS", "5", 0),
            ("BIN_DIR", "/usr/bin", 0),
        ] {
            assert_eq!(check("", &Secrets::default(), name, value), Ok(warnings), "{name}");
        }
    }
}
