//! A user's project: outside the checkout, without Rust, and with a server from the release.

use std::env;
use std::ffi::OsString;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use tempfile::TempDir;

use super::files;
use super::target::{System, Target, VERSION};
use crate::cargo;

/// What every quick start prints.
const ACQUIRED: &str = "acquired, token";

/// The server address in the guides.
const DEFAULT_ADDRESS: &str = "127.0.0.1:5225";

pub(super) struct Consumer {
    /// The project, which is empty at first.
    pub(super) directory: PathBuf,
    /// The contents of the server's archive.
    pub(super) prefix: TempDir,
    path: OsString,
    /// The server's client address.
    pub(super) address: String,
    server: Child,
}

impl Consumer {
    pub(super) fn start(dist: &Path) -> Result<Self> {
        let path = env::var_os("PATH").unwrap_or_default();
        let has_rust = |directory: &PathBuf| ["cargo", "rustc"].iter().any(|it| directory.join(it).exists());
        let path = env::join_paths(env::split_paths(&path).filter(|directory| !has_rust(directory)))?;

        let prefix = tempfile::tempdir()?;
        let directory = files::empty(prefix.path().join("project"))?;
        let archive = dist.join(format!("ticketing-{VERSION}-{}.tar.gz", Target::host()?.triple));
        ensure!(archive.is_file(), "{} is missing: run `cargo xtask dist`", archive.display());
        cargo::run(files::command("tar", prefix.path()).args(["--strip-components=1", "-xzf"]).arg(archive))?;

        let log = prefix.path().join("log");
        let mut server = Command::new(prefix.path().join("bin/ticketing-server"));
        server.args(["--in-memory", "--listen", "127.0.0.1:0"]).env_clear().stderr(File::create(&log)?);
        let mut consumer = Self { directory, prefix, path, address: String::new(), server: server.spawn()? };
        for _ in 0..600 {
            let text = fs::read_to_string(&log)?;
            let rest = text.split_once("listening client=").map_or("", |(_, rest)| rest);
            if let Some((address, _)) = rest.split_once(char::is_whitespace) {
                consumer.address = address.to_owned();
                return Ok(consumer);
            }
            sleep(Duration::from_millis(100));
        }
        bail!("the server did not start: {}", fs::read_to_string(log)?)
    }

    /// A program that starts in the project, with the server's address in `TICKETING_SERVERS`.
    pub(super) fn command(&self, program: &str) -> Command {
        let mut command = files::command(program, &self.directory);
        for (name, _) in env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("TICKETING_")) {
            command.env_remove(name);
        }
        // `cargo run` adds the workspace's libraries to the search paths.
        command.env_remove("LD_LIBRARY_PATH").env_remove("DYLD_FALLBACK_LIBRARY_PATH").env_remove("CARGO");
        command.env_remove("PYTHONPATH").env_remove("NODE_PATH").env_remove("RUBYLIB").env("GOWORK", "off");
        command.env("PATH", &self.path).env("TICKETING_SERVERS", &self.address);
        command
    }

    /// Writes a file of the project.
    pub(super) fn write(&self, name: &str, text: &str) -> Result<()> {
        files::write(&self.directory.join(name), text)
    }

    /// Extracts a `.tar.gz` file into the project.
    pub(super) fn extract(&self, archive: &Path) -> Result<()> {
        cargo::run(self.command("tar").arg("-xzf").arg(archive))
    }

    /// The first program in `docs/sdks/GUIDE.md` that acquires a lock, with this server's address.
    pub(super) fn quick_start(&self, guide: &str) -> Result<String> {
        let page = files::read(&format!("docs/sdks/{guide}.md"))?;
        let block = page.split("\n```").skip(1).step_by(2).find(|block| block.contains(ACQUIRED));
        let (_language, code) = block.and_then(|it| it.split_once('\n')).context("no quick start")?;
        Ok(code.replace(DEFAULT_ADDRESS, &self.address) + "\n")
    }

    /// Runs a program, which must report a grant.
    pub(super) fn acquires(&self, program: &mut Command) -> Result<()> {
        let output = String::from_utf8(cargo::output(program)?)?;
        print!("{output}");
        ensure!(output.contains(ACQUIRED), "{} acquired no lock", program.get_program().display());
        Ok(())
    }

    /// Runs the server and the CLI that a package has installed in `bin`.
    pub(super) fn has_programs(&self, bin: &str) -> Result<()> {
        cargo::run(self.command(&format!("{bin}/ticketing-server")).arg("--version"))?;
        let script = format!("echo {ACQUIRED} $TICKETING_TOKEN");
        self.acquires(
            self.command(&format!("{bin}/ticketing")).args(["hold", "k", "--", "sh", "-c", &script]),
        )
    }

    /// Fails if an installed binary, given as a shell pattern, has a symbol table or debug information.
    pub(super) fn is_stripped(&self, pattern: &str) -> Result<()> {
        // macOS has no `readelf`.
        if Target::host()?.system == System::MacOs {
            return Ok(());
        }
        let script = format!("readelf --section-headers --wide {pattern}");
        let sections = String::from_utf8(cargo::output(self.command("sh").args(["-c", &script]))?)?;
        // It has only the name of a script, and `strip` cannot remove it, because the program loads it.
        let sections = sections.replace(".debug_gdb_scripts", "");
        ensure!(!sections.contains(" .symtab ") && !sections.contains(" .debug_"), "not stripped: {pattern}");
        Ok(())
    }

    /// Runs a program twice: with another version in the SDK's file `loader`, then with an invalid `library`.
    /// Each error must name the cause and the remedy.
    pub(super) fn rejects_library(&self, program: &mut Command, loader: &Path, library: &Path) -> Result<()> {
        let (loader, library) = (self.directory.join(loader), self.directory.join(library));
        let outdated = fs::read_to_string(&loader)?.replace(VERSION, "0.0.0-other");
        for (file, text, cause) in
            [(loader, &*outdated, "version mismatch"), (library, "", "cannot load the")]
        {
            fs::write(file, text)?;
            let output = program.stderr(Stdio::piped()).output()?;
            let error = String::from_utf8_lossy(&output.stderr);
            let is_clear = error.lines().any(|line| line.contains(cause) && line.contains("install"));
            ensure!(!output.status.success() && is_clear, "expected \"{cause}\" and a remedy: {error}");
        }
        Ok(())
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        // These fail only if the server has already exited.
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}
