//! The programs under test, as the `subjects.json` files declare them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

use serde::Deserialize;

use crate::case::Case;

#[derive(Clone, Copy, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Form {
    Block,
    Term,
    Adapter,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Subject {
    pub(crate) name: String,
    pub(crate) form: Form,
    build: Option<String>,
    command: String,
    #[serde(default)]
    pub(crate) slow: bool,
    #[serde(default)]
    pub(crate) not_applicable: BTreeMap<Case, String>,
    #[serde(skip)]
    directory: PathBuf,
}

impl Subject {
    /// Whether the subject's tables have a row for the case.
    pub(crate) fn runs(&self, case: Case) -> bool {
        match case {
            Case::Dlopen | Case::PthreadCancel => self.form == Form::Block && self.directory.ends_with("c"),
            _ => case.is_ending() || self.form == Form::Block,
        }
    }

    /// Whether a loss kills the work, which then cannot report it.
    pub(crate) fn is_supervised(&self) -> bool {
        self.directory.ends_with("cli")
    }

    pub(crate) fn build(&self) -> Option<(&Path, &str)> {
        Some((&self.directory, self.build.as_deref()?))
    }

    pub(crate) fn command(&self) -> Command {
        shell(&self.directory, &format!("exec env {}", self.command))
    }
}

pub(crate) fn load(parent: &Path) -> Vec<Subject> {
    let mut subjects = Vec::new();
    for directory in fs::read_dir(parent).unwrap().map(|entry| entry.unwrap().path()) {
        let file = directory.join("subjects.json");
        let Ok(text) = fs::read_to_string(&file) else { continue };
        let declared: Vec<Subject> =
            serde_json::from_str(&text).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
        subjects.extend(declared.into_iter().map(|it| Subject { directory: directory.clone(), ..it }));
    }
    subjects.sort_by(|a, b| a.name.cmp(&b.name));
    subjects
}

pub(crate) fn build(directory: &Path, command: &str) {
    fs::create_dir_all(target().join("lifecycle")).unwrap();
    assert!(shell(directory, command).status().unwrap().success(), "build failed: {command}");
}

/// Cargo's target directory.
pub(crate) fn target() -> PathBuf {
    env::current_exe().unwrap().ancestors().nth(2).unwrap().to_owned()
}

fn shell(directory: &Path, script: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-uc", script]).current_dir(directory).env("TARGET", target()).stdin(Stdio::null());
    command
}
