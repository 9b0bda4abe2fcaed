//! `cargo xtask gate`, which runs suites on the current commit in a worktree of their own.

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::{Context as _, Result, ensure};

use super::passes;
use crate::{cargo, paths};

/// Runs the named suites, or those of the release gate. The commit's own xtask runs them, so that no uncommitted
/// change affects the result.
pub(crate) fn run(names: &[String]) -> Result<ExitCode> {
    let root = paths::root().canonicalize()?;
    let commit = cargo::git(&root, &["rev-parse", "HEAD"])?;
    let worktree = check_out(&root, &commit)?;
    println!("testing commit {commit} in {}, without uncommitted changes", worktree.display());

    let mut suites = Command::new(worktree.join(".ci/run"));
    suites
        .arg("--passes")
        .arg(root.join(passes::FILE))
        .args(names)
        .args(names.is_empty().then_some("--gate"));
    cargo::clear_package_variables(suites.env_remove("CARGO_TARGET_DIR"));
    // A child process would continue after a signal had ended this one.
    Err(suites.exec()).context("cannot start .ci/run")
}

/// Returns a worktree that contains only `commit` and the builds of earlier runs. It is next to the checkout, because
/// Cargo and Node.js would otherwise find the checkout's files in a parent directory.
fn check_out(root: &Path, commit: &str) -> Result<PathBuf> {
    let worktree = root.with_added_extension("gate");
    if !worktree.exists() {
        let path = worktree.to_str().context("the path of the checkout is not UTF-8")?;
        // `--force` replaces the registration of a worktree that was deleted.
        cargo::git(root, &["worktree", "add", "--quiet", "--force", "--detach", path, commit])?;
    }
    let repository = |tree| cargo::git(tree, &["rev-parse", "--path-format=absolute", "--git-common-dir"]);
    ensure!(
        worktree.join(".git").is_file() && repository(&worktree).ok() == Some(repository(root)?),
        "{} is not a worktree of this repository: move it away",
        worktree.display()
    );
    let _lock = passes::lock(&worktree)?;
    // Even a checkout of the same commit writes the index, and so makes Cargo link both binaries again.
    let changes =
        cargo::git(&worktree, &["--no-optional-locks", "status", "--porcelain", "--untracked-files=no"])?;
    if !changes.is_empty() || cargo::git(&worktree, &["rev-parse", "HEAD"])? != commit {
        cargo::git(&worktree, &["checkout", "--quiet", "--force", "--detach", commit])?;
    }
    cargo::git(&worktree, &["clean", "--quiet", "-ffdx", "--exclude=/target"])?;
    Ok(worktree)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::passes::tests::commit;
    use super::*;

    #[test]
    fn the_worktree_has_only_the_commit_and_earlier_builds() -> Result<()> {
        let parent = tempfile::tempdir()?;
        let root = &parent.path().join("clone");
        let (first, second) = (commit(root, "file", "first")?, commit(root, "file", "second")?);
        fs::write(root.join("file"), "uncommitted")?;
        let worktree = check_out(root, &first)?;
        for (commit, text) in [(&first, "first"), (&second, "second")] {
            ["file", "leftover", "target"].iter().try_for_each(|name| fs::write(worktree.join(name), ""))?;
            check_out(root, commit)?;
            assert_eq!(fs::read_to_string(worktree.join("file"))?, text);
            assert!(worktree.join("target").exists() && !worktree.join("leftover").exists());
        }
        let _running = passes::Passes::new(&root.join(passes::FILE), &worktree)?;
        assert!(check_out(root, &first).is_err());
        fs::remove_dir_all(&worktree)?;
        assert!(check_out(root, &second)?.join("file").exists());
        Ok(())
    }

    #[test]
    fn another_directory_with_its_name_is_left_alone() -> Result<()> {
        let parent = tempfile::tempdir()?;
        let (root, other) = (parent.path().join("clone"), parent.path().join("clone.gate"));
        let head = commit(&root, "file", "committed")?;
        cargo::git(parent.path(), &["clone", "--quiet", "clone", "clone.gate"])?;
        fs::write(other.join("file"), "edited")?;
        assert!(check_out(&root, &head).is_err());
        assert_eq!(fs::read_to_string(other.join("file"))?, "edited");
        Ok(())
    }
}
