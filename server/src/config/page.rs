//! The page of the documentation that lists the settings, made from the code.

use std::fmt::Write as _;

use super::command_line::command;
use super::environment::{CLIENT_SECRET_VARIABLE, PEER_SECRET_VARIABLE};
use super::options::Options;

/// The text of `docs/settings.md`.
#[must_use]
pub fn settings_page() -> String {
    let defaults = Options::defaults().texts();
    let mut page = String::from(HEAD);
    for arg in command().get_arguments() {
        let (Some(long), Some(env), Some(help)) = (arg.get_long(), arg.get_env(), arg.get_help()) else {
            continue;
        };
        let default = defaults.get(arg.get_id().as_str());
        let help = help.to_string();
        let help = help.split(" [default: ").next().unwrap_or_default().replace('|', "\\|");
        let default = default.map_or_else(String::new, |default| format!("`{default}`"));
        // Writing to a string cannot fail.
        let _ = writeln!(page, "| `--{long}` | `{}` | {default} | {help} |", env.to_string_lossy());
    }
    let _ = writeln!(
        page,
        "| | `{CLIENT_SECRET_VARIABLE}` | | The client secret itself, at least 16 bytes, in place of a file |"
    );
    let _ = writeln!(
        page,
        "| | `{PEER_SECRET_VARIABLE}` | | The peer secret itself, at least 16 bytes, in place of a file |"
    );
    page
}

const HEAD: &str = "\
# Settings of ticketing-server

<!-- Made from the code: `ticketing-server docs settings > docs/settings.md`. A test compares. -->

A setting is a flag, an environment variable, or a line of the TOML file that `--config` names. The key in the
file is the flag without the two dashes (`max-held = 5000`). Where a setting is given more than once, the flag wins
over the environment, and both over the file. A key that is not in this table stops the start. An environment
variable that is not in it sets nothing; if it looks like one that is, as `TICKETING_DATA` does, the log says which.

A relative path in the file is relative to the file's directory; in a flag or variable, to the working directory.
The server expands neither `~` nor `$NAME`, and rejects a path that starts with one of them. It logs every path in
absolute form. Two cases log a warning and use the working directory instead: a `data-dir` or `state-dir` that already
holds a server's files there, and a secret or certificate that exists only there.

With little memory or few file descriptors, the `--max-*` defaults are [lower than listed](sizing.md#default-limits).

The client secret has an older name, which goes on working in all three: `--client-token-file`,
`TICKETING_CLIENT_TOKEN_FILE`, `TICKETING_CLIENT_TOKEN`.

| flag | environment | default | meaning |
| --- | --- | --- | --- |
";
