//! Reads and parses the config file, and explains its errors.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use std::time::Duration;

use clap::Args as _;
use ticketing_inputs::{is_path, names_secret_file};
use toml_parser::Source;
use toml_parser::lexer::TokenKind;

use super::error::ConfigError;
use super::paths::{Resolved, resolve};
use super::settings::{NO_IP_ADDRESS, Settings};

/// The timeout for reading the config file.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// The size limit of the config file.
const MAX_FILE_BYTES: u64 = 1024 * 1024;

/// The limit of nested lists and inline tables. A valid tenants file needs at most three levels.
const MAX_NESTING: usize = 4;

pub(crate) const TOO_DEEP: &str = "lists and inline tables are nested too deeply";

/// The limit of one line of an error message, which can quote its input.
const MAX_LINE_CHARS: usize = 2000;

impl Settings {
    /// Reads a config file, which may be a pipe. Times out after five seconds.
    /// Relative paths in it are returned unchanged.
    ///
    /// # Errors
    /// [`ConfigError::File`] with the path and, for a parse error, the line.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let text = read_text(path)?;
        if let Some(at) = excessive_nesting(&text) {
            return Err(invalid(path, format!("line {}: {TOO_DEEP}", line_number(&text, at))));
        }
        toml::from_str(&text).map_err(|error| invalid(path, abbreviate(&describe_error(&error, &text))))
    }

    /// Fills the unset settings from the config file, if there is one, and resolves all paths.
    pub(crate) fn or_file(mut self, path: Option<&Path>) -> Result<(Self, Vec<Resolved>), ConfigError> {
        let mut file = path.map(Self::read).transpose()?.unwrap_or_default();
        // Both settings express one choice, so either overrides the other.
        file.data_dir.take_if(|_| self.in_memory == Some(true));
        file.in_memory.take_if(|_| self.data_dir.is_some());
        let mut paths = resolve(&mut self, None, &Self::default())?;
        paths.extend(resolve(&mut file, path, &self)?);
        Ok((self.or(file), paths))
    }
}

/// Reads a file, which may be a pipe, in any supported encoding.
fn read_text(path: &Path) -> Result<String, ConfigError> {
    let (sender, receiver) = std::sync::mpsc::channel();
    let file = path.to_owned();
    // A pipe without a writer blocks only this thread.
    let reader = std::thread::Builder::new().spawn(move || {
        let mut bytes = Vec::new();
        let read = File::open(file).and_then(|file| file.take(MAX_FILE_BYTES).read_to_end(&mut bytes));
        // The caller may have timed out.
        let _ = sender.send(read.map(|_| bytes));
    });
    reader.map_err(|error| invalid(path, error.to_string()))?;
    let text = match receiver.recv_timeout(READ_TIMEOUT) {
        Err(_) => {
            Err(format!("cannot be read: timed out after {READ_TIMEOUT:?} (is it a pipe without a writer?)"))
        }
        Ok(Err(error)) => Err(error.to_string()),
        Ok(Ok(bytes)) if bytes.len() as u64 == MAX_FILE_BYTES => Err("file is too large".to_owned()),
        Ok(Ok(bytes)) => {
            ticketing_inputs::text(&bytes).map(String::from).map_err(|problem| problem.to_string())
        }
    };
    text.map_err(|problem| invalid(path, problem))
}

fn invalid(path: &Path, problem: String) -> ConfigError {
    ConfigError::File { path: path.to_owned(), problem }
}

/// The offset of the first bracket beyond [`MAX_NESTING`]. Call it before parsing any TOML: the parser limits brackets
/// and dotted keys separately, and their product overflows the stack.
pub(crate) fn excessive_nesting(text: &str) -> Option<usize> {
    let mut closers = Vec::new();
    let excessive = Source::new(text).lex().find(|token| {
        if token.kind() == TokenKind::LeftCurlyBracket {
            closers.push(TokenKind::RightCurlyBracket);
        } else if token.kind() == TokenKind::LeftSquareBracket {
            closers.push(TokenKind::RightSquareBracket);
        } else if closers.last() == Some(&token.kind()) {
            closers.pop();
        }
        closers.len() > MAX_NESTING
    });
    excessive.map(|token| token.span().start())
}

/// Omits the middle of each overlong line of an error message.
pub(crate) fn abbreviate(message: &str) -> String {
    let abbreviate = |line: &str| match line.chars().count().saturating_sub(MAX_LINE_CHARS) {
        0 => line.to_owned(),
        omitted => {
            let head: String = line.chars().take(MAX_LINE_CHARS / 2).collect();
            let tail: String = line.chars().skip(MAX_LINE_CHARS / 2 + omitted).collect();
            format!("{head}[{omitted} characters omitted]{tail}")
        }
    };
    message.split('\n').map(abbreviate).collect::<Vec<_>>().join("\n")
}

/// The 1-based number of the line that contains the byte offset `at`.
pub(crate) fn line_number(file: &str, at: usize) -> usize {
    1 + file.bytes().take(at).filter(|&byte| byte == b'\n').count()
}

/// The line that contains the byte offset `at`.
fn line_at(file: &str, at: usize) -> Option<&str> {
    let start = file.get(..at)?.rfind('\n').map_or(0, |end| end + 1);
    file.get(start..)?.lines().next()
}

fn is_setting(key: &str) -> bool {
    Settings::augment_args(clap::Command::new("")).get_arguments().any(|arg| arg.get_long() == Some(key))
}

/// Describes a config file error. The parser's own description is not used, because it quotes the line, which may
/// be a secret that was put in the wrong place.
fn describe_error(error: &toml::de::Error, file: &str) -> String {
    let at = error.span().map_or(0, |span| span.start);
    let assignment = line_at(file, at).and_then(|line| line.split_once('='));
    let setting =
        assignment.map(|(key, value)| (key.trim(), value.trim())).filter(|(key, _)| is_setting(key));
    // A hint can repeat the assignment. After whitespace, the line may continue with another one.
    let may_quote = setting.is_some_and(|(_, value)| !value.contains(char::is_whitespace));
    let hint = describe_syntax_error(file, at).filter(|hint| may_quote || !hint.contains('='));
    let problem = hint.unwrap_or_else(|| reword(message_of(error)));
    match setting {
        Some((key, _)) => format!("line {}: {key}: {problem}", line_number(file, at)),
        None => format!("line {}: {problem}", line_number(file, at)),
    }
}

/// The parser's message. It would quote a secret of only digits that is in the place of its path.
pub(crate) fn message_of(error: &toml::de::Error) -> &str {
    if error.message().ends_with("expected path string") {
        "expected a path in quotes"
    } else {
        error.message()
    }
}

/// Rewords a message of the parser, so that it mentions no Rust types and suggests a key.
fn reword(message: &str) -> String {
    let unknown = message.strip_prefix("unknown field `").and_then(|rest| rest.rsplit_once("`, expected"));
    if let Some((key, expected)) = unknown {
        let meant = key.trim_start_matches('-').to_lowercase().replace('_', "-");
        return if meant == "init" {
            ConfigError::RemovedInit("`init`").to_string()
        } else if meant != key && is_setting(&meant) {
            format!("unknown field `{key}` (did you mean `{meant}`?), expected{expected}")
        } else if meant.chars().all(|c| c.is_alphabetic() || c == '-') {
            message.to_owned()
        } else {
            // A generated secret with `=` in it can be a valid assignment.
            format!("unknown field, expected{expected}")
        };
    }
    let rewordings = [
        ("expected u32", "expected a whole number from 0 to 4294967295"),
        ("expected u16", "expected a whole number from 0 to 65535"),
        ("expected u64", "expected a whole number"),
        ("invalid socket address syntax", NO_IP_ADDRESS),
    ];
    rewordings.into_iter().fold(message.to_owned(), |text, (typical, words)| text.replace(typical, words))
}

/// Explains common TOML syntax errors in the line that contains the byte offset `at`. The result may quote that line.
pub(crate) fn describe_syntax_error(file: &str, at: usize) -> Option<String> {
    let line = line_at(file, at)?;
    // A line of a multi-line string has not been checked for its nesting yet.
    if excessive_nesting(line).is_some() || toml::from_str::<toml::Table>(line).is_ok() {
        return None;
    }
    // Spaces and tabs are valid anywhere.
    if let Some(invisible) = ticketing_inputs::invisible(line.replace([' ', '\t'], "_").as_bytes()) {
        let (column, name) = (invisible.place, invisible.name());
        return Some(format!("invisible character in column {column}: {name}"));
    }
    let (name, value) = line.split_once('=')?;
    let (name, value) = (name.trim(), value.trim());
    let is_typographic = |c: char| "“”„‟‘’‚‛«»″′".contains(c);
    let bare = value.trim_matches(is_typographic);
    let shown = if names_secret_file(name) && !is_path(Path::new(bare)) { "PATH" } else { bare };
    if bare != value {
        return Some(format!("typographic quotes are not valid; use plain quotes: {name} = \"{shown}\""));
    }
    if value.contains('\\') && !value.starts_with('\'') {
        return Some("a value with backslashes, such as a Windows path, needs single quotes".to_owned());
    }
    let quoted = format!("{name} = \"{value}\"");
    let is_bare = !value.is_empty() && !value.contains(['"', '\'', '#']) && !value.starts_with(['[', '{']);
    if !is_bare || toml::from_str::<toml::Table>(&quoted).is_err() {
        return None;
    }
    // Do not suggest quotes for a numeric setting.
    let error = toml::from_str::<Settings>(&quoted).err();
    let is_text = error.is_none_or(|error| !error.message().contains("invalid type"));
    is_text.then(|| format!("a string needs quotes: {name} = \"{shown}\""))
}
