//! Generates the settings reference.

use std::fmt::Write as _;

use super::command_line::command;
use super::environment::{CLIENT_SECRET_VARIABLE, PEER_SECRET_VARIABLE};
use super::settings::{Settings, texts};

/// The text of `docs/reference/settings.md`.
#[must_use]
pub(crate) fn settings_page() -> String {
    let defaults = texts(&Settings::defaults());
    let mut page = String::from(HEAD);
    let mut heading = None;
    let command = command();
    for arg in command.get_arguments() {
        let (Some(long), Some(env), Some(help)) = (arg.get_long(), arg.get_env(), arg.get_help()) else {
            continue;
        };
        if let Some(next) = arg.get_help_heading().filter(|&next| heading != Some(next)) {
            heading = Some(next);
            page += &format!("\n## {next}\n\n{TABLE_HEAD}");
        } else if heading.is_none() {
            page += TABLE_HEAD;
        }
        let default = defaults.get(arg.get_id().as_str());
        let help = help.to_string();
        let help = help.split(" [default: ").next().unwrap_or_default().replace('|', "\\|");
        let default = default.map_or_else(String::new, |default| format!("`{default}`"));
        // Writing to a string cannot fail.
        let _ = writeln!(page, "| `--{long}` | `{}` | {default} | {help} |", env.to_string_lossy());
    }
    page += &format!(
        "\n## Secrets in the environment\n\n`{CLIENT_SECRET_VARIABLE}` and `{PEER_SECRET_VARIABLE}` take the secret itself \
     (at least 16 bytes)\ninstead of a file. They have no flags.\n\n{REJECTED_SECRETS}"
    );
    page
}

const REJECTED_SECRETS: &str = "\
## Secret files

The server, the CLI and the SDKs read every secret file and variable by the same rules. Each line is one secret, and a second one is valid during a rotation.
Empty lines and surrounding whitespace are ignored. A comment starts with `#` and a space.

## Rejected secrets

Each of these is an error that names the line:

* fewer than 16 bytes, or a third secret
* a line that could be either a comment or a secret, such as `#` directly followed by an old secret, or `; a note`
* a placeholder, such as `${SECRET}` or `changeme-changeme`
* the path of an existing file, or any text with the form of a path, such as `/run/secrets/lock` or `secrets/client-secret`
* words next to another secret, such as the title `[ticketing-production]`

The server does not start with such a file. A reload skips it, and keeps its previous version. At startup, a tenant's file disables only its credential.
The server accepts a secret with quotes or a `NAME=` prefix, and logs a warning.

Generate secrets with `openssl rand -hex 32`. A short base64 secret can resemble words by chance.
";

const TABLE_HEAD: &str = "| Flag | Environment | Default | Description |\n| --- | --- | --- | --- |\n";

const HEAD: &str = "\
# Server settings

<!-- Generated: `ticketing-server docs settings > docs/reference/settings.md`. A test checks that it is current. -->

Each setting is a flag, an environment variable, or a key in the TOML file that `--config` names. The key is the
flag name without the leading dashes (`max-held = 5000`). Flags override variables, which override the file. An
unknown key is a startup error. So is an unknown variable, such as `TICKETING_DATADIR`, that resembles a setting for
storage, the restart grace, secrets, tenants or TLS which no source sets. Any other unknown variable is ignored; if it
resembles a known one, the server logs a suggestion.

A relative path in the file is relative to the file's directory; in a flag or variable, to the working directory.
The server expands neither `~` nor `$NAME`. In a flag or variable, a new `data-dir` or `state-dir` needs an absolute path.

The server removes the quotes, whitespace or trailing comment that an env file can leave in a variable, except from a
secret, and from a path that exists as written. With `--log-level debug`, the server logs the settings that it has read.

With little memory or few file descriptors, the `--max-*` defaults are [lower than listed](../operations/sizing.md#default-limits).

";
