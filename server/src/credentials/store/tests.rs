//! Which changes of a file a poll accepts.

use std::os::unix::fs::symlink;

use tempfile::TempDir;

use super::*;

/// A store of the files `a` and `b`, which contain `old`.
struct Fixture {
    directory: TempDir,
    store: FileStore,
}

impl Fixture {
    /// With inotify, and without it as on other systems and network file systems.
    fn both() -> [Self; 2] {
        let mut both = [Self::new(), Self::new()];
        both[1].store.monitor = None;
        both
    }

    fn new() -> Self {
        let mut fixture = Self { directory: tempfile::tempdir().unwrap(), store: FileStore::new(true) };
        for name in ["a", "b"] {
            fixture.write(name, "old");
            fixture.read(name);
        }
        fixture
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    fn replace(&self, name: &str, text: &str) {
        self.write("temporary", text);
        fs::rename(self.path("temporary"), self.path(name)).unwrap();
    }

    fn link(&self, name: &str, target: &str) {
        symlink(target, self.path("temporary")).unwrap();
        fs::rename(self.path("temporary"), self.path(name)).unwrap();
    }

    fn read(&mut self, name: &str) -> String {
        self.store
            .read(&self.path(name), 100)
            .map_or("error".to_owned(), |bytes| String::from_utf8(bytes).unwrap())
    }

    /// Polls until every deadline has passed, and checks both files and the names of the edited ones.
    #[track_caller]
    fn expect(&mut self, contents: [&str; 2], edited: &[&str]) {
        for _ in 0..=SETTLE_POLLS + MAX_DEFERRED_POLLS {
            self.store.poll();
        }
        assert!(!self.store.poll());
        assert_eq!([self.read("a"), self.read("b")], contents);
        assert_eq!(
            self.store.ignored(),
            edited.iter().map(|name| (self.path(name), EDITED)).collect::<Vec<_>>()
        );
    }
}

#[test]
fn a_replaced_file_is_accepted_only_after_it_has_settled() {
    for mut files in Fixture::both() {
        files.replace("a", "new");
        assert!((0..SETTLE_POLLS).all(|_| !files.store.poll()));
        assert_eq!(files.read("a"), "old");
        assert!(files.store.poll());
        files.expect(["new", "old"], &[]);
    }
}

#[test]
fn an_edit_needs_a_signal_even_if_another_file_is_replaced() {
    for mut files in Fixture::both() {
        files.write("a", "half");
        files.replace("b", "new");
        files.expect(["old", "new"], &["a"]);
        files.store.accept_all();
        files.expect(["half", "new"], &[]);
        files.write("a", "again");
        files.expect(["half", "new"], &["a"]);
        files.replace("a", "whole");
        files.expect(["whole", "new"], &[]);
    }
}

#[test]
fn a_replaced_file_that_changes_again_is_an_edit() {
    for mut files in Fixture::both() {
        files.replace("a", "half");
        files.store.poll();
        files.write("a", "half and more");
        files.expect(["old", "old"], &["a"]);
    }
}

#[test]
fn files_that_are_replaced_in_turn_are_accepted_together_but_none_waits_forever() {
    for mut files in Fixture::both() {
        files.replace("a", "new");
        files.store.poll();
        files.replace("b", "new");
        while !files.store.poll() {}
        assert_eq!([files.read("a"), files.read("b")], ["new", "new"]);

        files.replace("a", "newer");
        for number in 0..=SETTLE_POLLS + MAX_DEFERRED_POLLS {
            files.replace("b", &number.to_string());
            files.store.poll();
        }
        assert_eq!([files.read("a"), files.read("b")], ["newer", "new"]);
    }
}

#[test]
fn a_swapped_symbolic_link_is_a_replacement() {
    for mut files in Fixture::both() {
        // As Kubernetes does it.
        for version in ["1", "2"] {
            fs::create_dir(files.path(version)).unwrap();
            files.write(&format!("{version}/a"), version);
            files.link("..data", version);
            if version == "1" {
                files.link("a", "..data/a");
            }
            // As certbot does it.
            files.write(&format!("b{version}"), version);
            files.link("b", &format!("b{version}"));
            files.expect([version, version], &[]);
        }
        files.write("2/a", "half");
        files.expect(["2", "2"], &["a"]);
    }
}

#[test]
fn a_missing_file_is_an_error_and_its_return_hides_no_edit() {
    for mut files in Fixture::both() {
        files.write("a", "half");
        let away = files.directory.path().with_extension("away");
        fs::rename(files.directory.path(), &away).unwrap();
        files.expect(["error", "error"], &[]);
        fs::rename(&away, files.directory.path()).unwrap();
        files.expect(["old", "old"], &["a"]);
    }
}

#[test]
#[cfg(target_os = "linux")]
fn an_inode_number_does_not_decide_between_an_edit_and_a_replacement() {
    let mut files = Fixture::new();
    // The open file keeps its number in use, so the next one gets another.
    let _open = fs::File::open(files.path("a")).unwrap();
    fs::remove_file(files.path("a")).unwrap();
    files.write("a", "half");
    // On many file systems, the second replacement gets the number of the original.
    files.replace("b", "new");
    files.replace("b", "newer");
    files.expect(["old", "newer"], &["a"]);

    files.replace("b", "newest");
    files.write("b", "half");
    files.expect(["old", "newer"], &["a", "b"]);
}

/// The path of a descriptor behaves like a mount of a single file.
#[test]
#[cfg(target_os = "linux")]
fn a_replacement_that_a_mount_hides_is_reported() {
    let mut files = Fixture::new();
    let open = [(); 2].map(|()| fs::File::open(files.path("a")).unwrap());
    let [mounted, unlinked] =
        open.each_ref().map(|file| format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(file)));
    files.read(&mounted);
    files.replace("a", "new");
    // A program can pass a secret in a file that has no name.
    files.read(&unlinked);
    files.store.accept_all();
    assert_eq!(files.store.ignored(), [(mounted.into(), DETACHED)]);
}
