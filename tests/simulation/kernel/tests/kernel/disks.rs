//! Durability, space, syncs and file locks.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;

use ticketing_kernel::Host;

use crate::support::{SECOND, host, on, simulate, sleep};

fn sync(path: &Path) {
    File::open(path).unwrap().sync_all().unwrap();
}

/// Every state in which a power failure after `change` leaves a file that starts as `aa`, one letter per sector.
fn outcomes(change: fn(Host, &Path, File)) -> Vec<String> {
    let host = host(1);
    let path = move || host.disk().join("data/file");
    let outcome = |_| {
        fs::create_dir_all(host.disk().join("data")).unwrap();
        fs::write(path(), [b'a'; 1024]).unwrap();
        on(host, move || change(host, &path(), File::options().write(true).open(path()).unwrap()));
        host.power_off();
        fs::read_to_string(path()).map_or("missing".into(), |text| text.chars().step_by(512).collect())
    };
    (0..60).map(outcome).collect::<BTreeSet<_>>().into_iter().collect()
}

#[test]
fn only_unsynced_sectors_are_lost() {
    simulate(|| {
        assert_eq!(
            outcomes(|_, _, file| file.write_all_at(&[b'x'; 1024], 0).unwrap()),
            ["aa", "ax", "xa", "xx"]
        );
        assert_eq!(outcomes(|_, _, file| file.set_len(512).unwrap()), ["a", "aa"]);
        let synced = outcomes(|_, path, _| {
            fs::write(path, [b'b'; 1536]).unwrap();
            sync(path);
        });
        assert_eq!(synced, ["bbb"]);
    });
}

#[test]
fn directory_operations_are_atomic_and_need_a_directory_sync() {
    fn replace(path: &Path) {
        let new = path.with_extension("new");
        fs::write(&new, "b").unwrap();
        sync(&new);
        fs::rename(new, path).unwrap();
    }
    simulate(|| {
        assert_eq!(outcomes(|_, path, _| replace(path)), ["aa", "b"]);
        assert_eq!(
            outcomes(|_, path, _| fs::remove_dir_all(path.parent().unwrap()).unwrap()),
            ["aa", "missing"]
        );
        let synced = outcomes(|_, path, _| {
            replace(path);
            sync(path.parent().unwrap());
        });
        assert_eq!(synced, ["b"]);
    });
}

#[test]
fn after_a_failed_sync_only_rewritten_sectors_become_durable() {
    simulate(|| {
        let outcomes = outcomes(|host, path, file| {
            file.write_all_at(&[b'b'; 1024], 0).unwrap();
            host.fail_next_sync();
            assert_eq!(file.sync_data().unwrap_err().raw_os_error(), Some(libc::EIO));
            assert_eq!(fs::read(path).unwrap(), [b'b'; 1024]);
            file.write_all_at(b"b", 512).unwrap();
            file.sync_data().unwrap();
        });
        assert_eq!(outcomes, ["ab"]);
    });
}

#[test]
fn a_file_is_unsynced_until_its_content_and_name_are_durable() {
    simulate(|| {
        let host = host(1);
        on(host, move || {
            let (path, is_unsynced) =
                (host.disk().join("file"), || host.unsynced_paths() == [Path::new("file")]);
            fs::write(&path, "a").unwrap();
            sync(&path);
            assert!(is_unsynced());
            sync(&host.disk());
            assert!(!is_unsynced());
            fs::write(&path, "b").unwrap();
            assert!(is_unsynced());
            host.fail_next_sync();
            File::open(&path).unwrap().sync_all().unwrap_err();
            sync(&path);
            assert!(is_unsynced());
            fs::write(&path, "b").unwrap();
            sync(&path);
            assert!(!is_unsynced());
            let file = File::options().write(true).open(&path).unwrap();
            file.set_len(0).unwrap();
            assert!(is_unsynced() && host.unwritten_paths().is_empty());
            file.set_len(1).unwrap();
            assert_eq!(host.unwritten_paths(), [Path::new("file")]);
        });
    });
}

#[test]
fn a_path_stays_durable_only_while_a_synced_file_replaces_it() {
    simulate(|| {
        let host = host(1);
        on(host, move || {
            let [path, new] = ["file", "new"].map(|name| host.disk().join(name));
            let is_durable = || host.durable_paths() == [Path::new("file")];
            let replace = |is_synced| {
                fs::write(&new, "a").unwrap();
                if is_synced {
                    sync(&new);
                }
                fs::rename(&new, &path).unwrap();
            };
            replace(true);
            assert!(!is_durable());
            sync(&host.disk());
            replace(true);
            assert!(is_durable());
            replace(false);
            assert!(!is_durable());
            sync(&host.disk());
            assert!(!is_durable());
            sync(&path);
            assert!(is_durable());
            fs::remove_file(&path).unwrap();
            assert!(!is_durable());
        });
    });
}

#[test]
fn a_full_disk_rejects_only_new_blocks() {
    simulate(|| {
        let host = host(1);
        host.set_disk_capacity(Some(3 * 4096));
        on(host, move || {
            let (sparse, other) =
                (File::create(host.disk().join("sparse")).unwrap(), host.disk().join("other"));
            sparse.set_len(1 << 20).unwrap();
            sparse.write_all_at(b"a", 0).unwrap();
            assert_eq!(fs::write(&other, [0; 9000]).unwrap_err().raw_os_error(), Some(libc::ENOSPC));
            assert_eq!((fs::read(&other).unwrap().len(), host.disk_usage()), (2 * 4096, 3 * 4096));
            sparse.write_all_at(b"b", 4095).unwrap();
            sparse.write_all_at(b"c", 4096).unwrap_err();
            fs::remove_file(other).unwrap();
            sparse.write_all_at(b"c", 4096).unwrap();
        });
    });
}

#[test]
fn a_stalled_sync_can_be_ended_and_an_exit_releases_file_locks() {
    simulate(|| {
        let host = host(1);
        let open = move || File::create(host.disk().join("lock")).unwrap();
        host.set_sync_time(1000 * SECOND, 1000 * SECOND);
        host.spawn(move || {
            let file = Box::leak(Box::new(open().try_clone().unwrap()));
            file.try_lock().unwrap();
            file.sync_all().unwrap();
        });
        sleep(10);
        open().try_lock().unwrap_err();
        host.set_sync_time(0, 0);
        sleep(1);
        open().try_lock().unwrap();
    });
}

#[test]
fn directories_are_listed_by_name() {
    simulate(|| {
        let disk = host(1).disk();
        for name in ["b", "c", "a"] {
            fs::write(disk.join(name), "").unwrap();
        }
        let names: Vec<_> = fs::read_dir(disk).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(names, ["a", "b", "c"]);
    });
}
