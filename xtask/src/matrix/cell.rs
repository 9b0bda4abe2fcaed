//! One cell of the matrix: a runtime, and a scratch directory.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

use anyhow::{Context as _, Result};

use crate::{cargo, conda, paths};

/// One end of a supported range.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Age {
    Oldest,
    Newest,
}

/// A language's runtime.
pub(super) struct Runtime {
    /// Its name on conda-forge.
    pub(super) package: &'static str,
    /// A program, and the argument with which it prints the version.
    pub(super) version: (&'static str, &'static str),
    /// The arguments of [`declared`] for the oldest supported version.
    pub(super) oldest: (&'static str, &'static str),
    /// Fails with the name of a tool that the cells need and do not install.
    pub(super) require: fn() -> Result<()>,
}

pub(super) struct Cell {
    pub(super) age: Age,
    /// The runtime's major and minor version.
    pub(super) release: (u32, u32),
    /// Whether earlier steps have run the suites on this release, with the pinned frameworks.
    pub(super) is_default: bool,
    /// Emptied on every run.
    pub(super) directory: PathBuf,
    /// The runtime's programs, unless the cell uses those in `PATH`.
    bin: Option<PathBuf>,
}

impl Cell {
    /// Installs the runtime. The one in `PATH` is preferred if it is the same release, or newer than the newest.
    pub(super) fn create(name: &str, runtime: &Runtime, age: Age, follows_default_run: bool) -> Result<Self> {
        let directory = paths::target("matrix")?.join(name);
        paths::remove(&directory)?;
        fs::create_dir_all(&directory)?;
        let package = match age {
            Age::Oldest => format!("{}={}", runtime.package, declared(runtime.oldest.0, runtime.oldest.1)?),
            Age::Newest => runtime.package.to_owned(),
        };
        let bin = conda::install(&package, &directory.join("runtime"))?;

        let (program, argument) = runtime.version;
        let installed = release_of(&bin.join(program), argument)?;
        let in_path = release_of(Path::new(program), argument).ok();
        let in_path = in_path.filter(|it| *it == installed || (age == Age::Newest && *it > installed));
        let release = in_path.unwrap_or(installed);
        let is_default = follows_default_run && in_path.is_some();
        let note = if is_default { ", which the earlier steps have tested" } else { "" };
        println!("{program} {}.{}{note}", release.0, release.1);
        Ok(Self { age, release, is_default, directory, bin: in_path.is_none().then_some(bin) })
    }

    /// The same cell with the runtime of another conda-forge package.
    pub(super) fn with_runtime(&self, package: &str) -> Result<Self> {
        let bin = conda::install(package, &self.directory.join("other-runtime"))?;
        let release = parse_release(package)?;
        Ok(Self { release, is_default: false, directory: self.directory.clone(), bin: Some(bin), ..*self })
    }

    /// The path of one of the runtime's programs, or only its name if it is in `PATH`.
    pub(super) fn program(&self, name: &str) -> PathBuf {
        self.bin.as_ref().map_or_else(|| name.into(), |bin| bin.join(name))
    }

    /// Makes `command` and its children find the runtime first.
    pub(super) fn activate<'a>(&self, command: &'a mut Command) -> Result<&'a mut Command> {
        let path = env::var_os("PATH").unwrap_or_default();
        let path = env::join_paths(self.bin.iter().cloned().chain(env::split_paths(&path)))?;
        Ok(command.env("PATH", path).stdin(Stdio::null()))
    }

    /// Runs `command` on the runtime.
    pub(super) fn run(&self, command: &mut Command) -> Result<()> {
        cargo::run(self.activate(command)?)
    }

    /// Copies the sources in a directory of the workspace to the same relative path in the cell, and returns that
    /// path. Other dependencies can then be installed without affecting the clone.
    pub(super) fn copy(&self, sources: &str) -> Result<PathBuf> {
        let mut list = Command::new("git");
        list.args(["ls-files", "-z", "--cached", "--others", "--exclude-standard", sources]);
        let files = String::from_utf8(cargo::output(list.current_dir(paths::root()))?)?;
        for file in files.split_terminator('\0').filter(|file| paths::root().join(file).exists()) {
            let copy = self.directory.join(file);
            fs::create_dir_all(copy.parent().context("a file has no parent directory")?)?;
            fs::copy(paths::root().join(file), copy)?;
        }
        Ok(self.directory.join(sources))
    }
}

/// Returns the version that follows `prefix` in a manifest of the workspace.
pub(super) fn declared(manifest: &str, prefix: &str) -> Result<String> {
    let text = fs::read_to_string(paths::root().join(manifest))?;
    let (_, rest) = text.split_once(prefix).with_context(|| format!("{manifest} lacks {prefix:?}"))?;
    Ok(rest.chars().take_while(|it| it.is_ascii_digit() || *it == '.').collect())
}

fn release_of(program: &Path, argument: &str) -> Result<(u32, u32)> {
    let output = cargo::output(Command::new(program).arg(argument).stdin(Stdio::null()))?;
    parse_release(&String::from_utf8(output)?)
}

/// Parses the first version in text such as `go version go1.25.3 linux/amd64` or `javac 25`.
pub(super) fn parse_release(text: &str) -> Result<(u32, u32)> {
    let mut words = text.split(|it: char| !it.is_ascii_digit() && it != '.');
    let mut numbers = words.find(|word| !word.is_empty()).unwrap_or_default().split('.').map(str::parse);
    let major = numbers.next().and_then(Result::ok).with_context(|| format!("no version in {text:?}"))?;
    Ok((major, numbers.next().and_then(Result::ok).unwrap_or(0)))
}
