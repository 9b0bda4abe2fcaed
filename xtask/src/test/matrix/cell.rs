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
pub(crate) struct Runtime {
    /// Its name on conda-forge.
    pub(super) package: &'static str,
    /// A program, and the argument with which it prints the version.
    pub(super) version: (&'static str, &'static str),
    /// The arguments of [`declared`] for the oldest supported version.
    pub(super) oldest: (&'static str, &'static str),
    /// The tests of the oldest and of the newest cell.
    pub(super) tests: [fn(&Cell) -> Result<()>; 2],
}

pub(super) struct Cell {
    pub(super) age: Age,
    /// The runtime's major and minor version.
    pub(super) release: (u32, u32),
    /// Emptied on every run.
    pub(super) directory: PathBuf,
    /// The runtime's programs, unless the cell uses those in `PATH`.
    bin: Option<PathBuf>,
}

impl Cell {
    /// Installs the runtime. The one in `PATH` is preferred if it is the same release, or newer than the newest.
    pub(super) fn create(name: &str, runtime: &Runtime, age: Age) -> Result<Self> {
        let directory = paths::target("matrix")?.join(runtime.package).join(name);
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
        println!("{program} {}.{}", release.0, release.1);
        Ok(Self { age, release, directory, bin: in_path.is_none().then_some(bin) })
    }

    /// The same cell with the runtime of another conda-forge package.
    pub(super) fn with_runtime(&self, package: &str) -> Result<Self> {
        let bin = conda::install(package, &self.directory.join("other-runtime"))?;
        let release = parse_release(package)?;
        Ok(Self { release, directory: self.directory.clone(), bin: Some(bin), ..*self })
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
        cargo::copy_files(&["--cached", "--others", "--exclude-standard", sources], &self.directory)?;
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
