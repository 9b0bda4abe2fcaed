use tempfile::TempDir;

use super::*;
use crate::history::coverage::gaps;

const LIMIT: u64 = 64 << 10;

/// A directory in which the server was the leader from 100 to 100,000 ms.
fn create() -> (TempDir, Archive) {
    let directory = tempfile::tempdir().unwrap();
    let mut archive = Archive::open(directory.path(), 0);
    archive.set_layout(&Layout::new([("busy/", "busy"), ("quiet/", "quiet")]), 0);
    archive.set_periods([Period { from: 100, to: 100_000, follows: None, reached: None }].into_iter());
    (directory, archive)
}

/// Appends a hold whose token is the time of its end.
fn append(archive: &mut Archive, tenant: &str, at: u64) -> io::Result<()> {
    let mut line = Vec::new();
    push_hold(&mut line, format!("{tenant}/k").as_bytes(), &Hold { token: at, ..Hold::default() });
    archive.append(tenant, &line, (at, at), LIMIT)
}

/// The tokens of a tenant's holds, and the gaps in which notable holds may be missing.
fn read(directory: &TempDir, tenant: &str) -> (Vec<u64>, Vec<Gap>) {
    let mut tokens = Vec::new();
    let mut gaps = gaps(&[search(directory.path(), &format!("{tenant}/k"), |hold| tokens.push(hold.token))]);
    gaps.retain(|gap| gap.coverage < Coverage::Notable);
    (tokens, gaps)
}

/// Checks that each hold is either found or within a gap.
fn assert_truthful(directory: &TempDir, tenant: &str, written: impl IntoIterator<Item = u64>) {
    let (tokens, gaps) = read(directory, tenant);
    for at in written {
        assert!(
            tokens.contains(&at) || gaps.iter().any(|gap| (gap.from..=gap.to).contains(&at)),
            "{at}: {gaps:?}"
        );
    }
}

#[test]
fn the_limit_evicts_only_the_oldest_holds_of_the_largest_tenant() {
    let (directory, mut archive) = create();
    append(&mut archive, "quiet", 200).unwrap();
    for at in 1000..2000 {
        append(&mut archive, "busy", at).unwrap();
        archive.shrink(LIMIT);
    }
    // The manifest can be older than a deletion.
    archive.write_manifest().unwrap();
    archive.shrink(LIMIT / 2);
    assert!(segments(&archive.directory).values().sum::<u64>() <= LIMIT / 2);
    let (quiet, busy) = (read(&directory, "quiet"), read(&directory, "busy"));
    assert_eq!((quiet.0, quiet.1.len()), (vec![200], 2), "only the time outside the period is a gap");
    assert!(busy.0[0] > 1000 && busy.0.ends_with(&[1999]) && busy.1[1].to <= busy.0[0] + 2, "{busy:?}");
    assert_truthful(&directory, "busy", 1000..2000);
}

#[test]
fn any_damage_to_any_file_becomes_a_gap_and_recording_continues() {
    type Damage = fn(&Path, Vec<u8>) -> io::Result<()>;
    let damages: [Damage; 7] = [
        |path, _| fs::remove_file(path),
        |path, _| fs::write(path, ""),
        |path, bytes| fs::write(path, &bytes[..bytes.len() / 2]),
        |path, bytes| fs::write(path, vec![0; bytes.len()]),
        |path, bytes| fs::write(path, String::from_utf8_lossy(&bytes).replacen("1000", "1001", 1)),
        |path, bytes| fs::write(path, [bytes, vec![0xff; 100_000]].concat()),
        |path, _| fs::remove_file(path).and_then(|()| fs::create_dir(path)),
    ];
    for (damage, name) in damages.iter().flat_map(|it| [(it, MANIFEST), (it, "000000000000-quiet.holds")]) {
        let (directory, mut archive) = create();
        [1000, 2000, 3000].into_iter().for_each(|at| append(&mut archive, "quiet", at).unwrap());
        archive.write_manifest().unwrap();
        let path = archive.directory.join(name);
        damage(&path, fs::read(&path).unwrap()).unwrap();
        assert_truthful(&directory, "quiet", [1000, 2000, 3000]);

        let mut archive = Archive::open(directory.path(), 3500);
        [4000, 5000].into_iter().for_each(|at| drop(append(&mut archive, "quiet", at)));
        let _ = archive.write_manifest();
        assert_truthful(&directory, "quiet", [1000, 2000, 3000, 4000]);
        let tokens = read(&directory, "quiet").0;
        assert!(tokens.contains(&5000) && !tokens.contains(&1001), "{tokens:?}");
    }
}

#[test]
fn a_torn_line_after_the_manifest_is_no_gap() {
    let (directory, mut archive) = create();
    append(&mut archive, "quiet", 1000).unwrap();
    archive.write_manifest().unwrap();
    append(&mut archive, "quiet", 2000).unwrap();
    archive.append("quiet", b"0123", (2500, 2500), LIMIT).unwrap();
    let mut archive = Archive::open(directory.path(), 3000);
    append(&mut archive, "quiet", 4000).unwrap();
    archive.write_manifest().unwrap();
    let (tokens, gaps) = read(&directory, "quiet");
    assert_eq!((tokens, gaps.len()), (vec![1000, 2000, 4000], 2));
}

#[test]
fn losses_stay_bounded_and_covered() {
    let (directory, mut archive) = create();
    (1..50).for_each(|at| archive.lose("quiet", 1000 * at, 1000 * at));
    archive.write_manifest().unwrap();
    assert_eq!(archive.manifest.losses["quiet"].len(), MAX_LOSSES);
    assert_truthful(&directory, "quiet", (1..50).map(|at| 1000 * at));
}
