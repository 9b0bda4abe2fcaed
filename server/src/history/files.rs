//! The files that keep notable holds across restarts.
//!
//! ```text
//! DATA_DIR/history/manifest        the leadership epochs, the lost spans, and the expected size of each segment
//! DATA_DIR/history/N-TENANT.holds  a segment: one line per hold, with its key and the hold
//! ```
//!
//! Every line is a CRC-32 and JSON. Nothing is fsynced, because that would compete with the WAL. Instead, a search
//! compares the segments with the manifest, and reports whatever is missing or damaged as a gap. Without a valid
//! manifest, it still finds the holds, but all time is a gap.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, BufRead as _, BufReader, ErrorKind, Read as _, Write as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::history::coverage::{Coverage, Gap, ONGOING, Period, Source};
use crate::history::hold::Hold;
use crate::history::layout::Layout;

const DIRECTORY: &str = "history";
const MANIFEST: &str = "manifest";

/// The size limit of all files together.
pub(crate) const MAX_BYTES: u64 = 32 << 20;

/// The limit is divided into about this many segments, which are deleted as a whole.
const SEGMENTS: u64 = 32;

/// The unit in which a file takes space.
const BLOCK_BYTES: u64 = 4096;

/// The number of leadership epochs to remember.
const MAX_PERIODS: usize = 128;

/// The number of lost spans to remember for each tenant. Older ones are merged.
const MAX_LOSSES: usize = 8;

/// No valid line of a segment is longer.
const MAX_LINE_BYTES: u64 = 16 << 10;

#[derive(Debug, Default, Serialize, Deserialize)]
struct Manifest {
    layout: Layout,
    periods: Vec<Period>,
    /// By file name.
    segments: BTreeMap<String, Segment>,
    /// By tenant, oldest first.
    losses: BTreeMap<String, Vec<Gap>>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Segment {
    bytes: u64,
    /// The times at which its first and last holds ended.
    first_ms: u64,
    last_ms: u64,
}

impl Manifest {
    fn read(directory: &Path) -> Option<Self> {
        let mut line = Vec::new();
        open(&directory.join(MANIFEST)).ok()?.take(MAX_BYTES).read_to_end(&mut line).ok()?;
        serde_json::from_slice(verified(&line)?).ok()
    }
}

/// The writing side of the files.
#[derive(Debug)]
pub(crate) struct Archive {
    directory: PathBuf,
    manifest: Manifest,
    /// The periods of earlier processes.
    earlier: Vec<Period>,
    /// The segment to which each tenant's holds are appended. A process never appends to an earlier one's
    /// segment unless that has the expected size: its last line may be torn.
    open: BTreeMap<String, String>,
    next_number: u64,
    /// Whether the manifest has changed since it was written.
    pub(crate) is_changed: bool,
}

impl Archive {
    /// Continues with whatever can be read.
    pub(crate) fn open(data_dir: &Path, now_ms: u64) -> Self {
        let directory = data_dir.join(DIRECTORY);
        let (manifest, found) = (Manifest::read(&directory), segments(&directory));
        let is_damaged = manifest.as_ref().map_or(!found.is_empty(), |manifest| {
            manifest.segments.iter().any(|(name, it)| found.get(name).is_none_or(|&bytes| bytes < it.bytes))
        });
        if is_damaged {
            warn!(?directory, "history files are incomplete; searches report the missing holds as gaps");
        }
        let mut manifest = manifest.unwrap_or_default();
        let (earlier, mut listed) = (manifest.periods.clone(), std::mem::take(&mut manifest.segments));
        let mut archive =
            Self { directory, manifest, earlier, open: BTreeMap::new(), next_number: 0, is_changed: false };
        for (name, bytes) in found {
            let Some((number, tenant)) = parse(&name) else { continue };
            archive.next_number = number.saturating_add(1);
            archive.open.remove(tenant);
            let mut segment =
                listed.remove(&name).unwrap_or(Segment { bytes: 0, first_ms: 0, last_ms: now_ms });
            if segment.bytes == bytes {
                archive.open.insert(tenant.into(), name.clone());
            } else if segment.bytes > bytes {
                archive.lose(tenant, segment.first_ms, segment.last_ms);
            }
            // A line that a crash has torn cannot be told from damage, unless it stays beyond the expected size.
            segment.bytes = segment.bytes.min(bytes);
            archive.manifest.segments.insert(name, segment);
        }
        for (name, missing) in listed {
            archive.lose(tenant_of(&name), missing.first_ms, missing.last_ms);
        }
        archive
    }

    /// Appends holds of one tenant. They end between `first_ms` and `last_ms`, which is a gap if this fails.
    pub(crate) fn append(
        &mut self,
        tenant: &str,
        lines: &[u8],
        (first_ms, last_ms): (u64, u64),
        limit: u64,
    ) -> io::Result<()> {
        let has_room =
            |name: &String| self.manifest.segments.get(name).is_some_and(|it| it.bytes < limit / SEGMENTS);
        let name = self.open.remove(tenant).filter(has_room).unwrap_or_else(|| {
            self.next_number = self.next_number.saturating_add(1);
            format!("{:012}-{tenant}.holds", self.next_number - 1)
        });
        let written = self.create_directory().and_then(|()| {
            File::options().append(true).create(true).open(self.directory.join(&name))?.write_all(lines)
        });
        if written.is_err() {
            self.lose(tenant, first_ms, last_ms);
            return written;
        }
        let segment =
            self.manifest.segments.entry(name.clone()).or_insert(Segment { bytes: 0, first_ms, last_ms });
        segment.bytes += lines.len() as u64;
        (segment.first_ms, segment.last_ms) = (segment.first_ms.min(first_ms), segment.last_ms.max(last_ms));
        self.open.insert(tenant.into(), name);
        self.is_changed = true;
        Ok(())
    }

    /// Deletes segments until the files fit in `limit`: always the oldest of the tenant that uses most.
    pub(crate) fn shrink(&mut self, limit: u64) {
        let space = |bytes: u64| bytes.max(1).next_multiple_of(BLOCK_BYTES);
        let (mut tenants, mut total) = (BTreeMap::<_, (u64, Vec<_>)>::new(), 0);
        // The directory, not the manifest, so that the remains of failed writes count too.
        let files = segments(&self.directory);
        for (name, &bytes) in files.iter().rev() {
            let (used, names) = tenants.entry(tenant_of(name)).or_default();
            (*used, total) = (*used + space(bytes), total + space(bytes));
            names.push((name, space(bytes)));
        }
        // The manifest exists twice while it is replaced.
        total +=
            2 * fs::metadata(self.directory.join(MANIFEST)).map_or(0, |it| space(it.len())).min(limit / 4);
        while total > limit
            && let Some((tenant, (used, names))) = tenants.iter_mut().max_by_key(|(_, (used, _))| *used)
            && let Some((name, bytes)) = names.pop()
        {
            (*used, total) = (*used - bytes, total - bytes);
            let _ = fs::remove_file(self.directory.join(name));
            if let Some(segment) = self.manifest.segments.remove(name) {
                self.lose(tenant, 0, segment.last_ms);
            }
        }
    }

    /// Notes that holds of `tenant` which ended between these times are not in the files.
    pub(crate) fn lose(&mut self, tenant: &str, first_ms: u64, last_ms: u64) {
        let losses = self.manifest.losses.entry(tenant.into()).or_default();
        losses.push(Gap::lost(first_ms, last_ms));
        losses.sort_unstable_by_key(|loss| loss.from);
        let mut excess = losses.len().saturating_sub(MAX_LOSSES);
        losses.dedup_by(|later, earlier| {
            let merges = std::mem::take(&mut excess) > 0 || later.from <= earlier.to;
            if merges {
                earlier.to = earlier.to.max(later.to);
            }
            merges
        });
        self.is_changed = true;
    }

    /// Must precede the holds that were assigned by `layout`.
    pub(crate) fn set_layout(&mut self, layout: &Layout, since_ms: u64) {
        self.is_changed |= self.manifest.layout.update(layout, since_ms);
    }

    /// Sets the periods of this process. Their holds must have been appended or noted as lost.
    pub(crate) fn set_periods(&mut self, periods: impl Iterator<Item = Period>) {
        let all = &mut self.manifest.periods;
        *all = self.earlier.iter().copied().chain(periods).collect();
        all.drain(..all.len().saturating_sub(MAX_PERIODS));
        let start = all.iter().map(|period| period.from).min().unwrap_or(0);
        self.manifest.losses.retain(|_, losses| losses.iter().any(|loss| loss.to >= start));
        self.is_changed = true;
    }

    /// Notes a period of this process that later calls of [`Self::set_periods`] will omit.
    pub(crate) fn retire(&mut self, period: Period) {
        self.earlier.push(period);
        self.earlier.drain(..self.earlier.len().saturating_sub(MAX_PERIODS));
    }

    pub(crate) fn write_manifest(&mut self) -> io::Result<()> {
        let (mut line, temporary) = (Vec::new(), self.directory.join("manifest.new"));
        push_line(&mut line, |out| serde_json::to_writer(out, &self.manifest));
        self.create_directory()?;
        fs::write(&temporary, line)?;
        fs::rename(temporary, self.directory.join(MANIFEST))?;
        self.is_changed = false;
        Ok(())
    }

    fn create_directory(&self) -> io::Result<()> {
        let builder = &mut DirBuilder::new();
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(builder, 0o700);
        builder
            .create(&self.directory)
            .or_else(|it| if it.kind() == ErrorKind::AlreadyExists { Ok(()) } else { Err(it) })
    }
}

/// Visits the holds of `key` in the order in which each tenant's were written, and returns their coverage.
pub(crate) fn search(data_dir: &Path, key: &str, mut visit: impl FnMut(Hold)) -> Source {
    let directory = data_dir.join(DIRECTORY);
    // First, so that it claims nothing that is written after the scan.
    let Manifest { layout, periods, segments: mut unverified, losses } =
        Manifest::read(&directory).unwrap_or_default();
    let wanted = serde_json::to_vec(key).unwrap_or_default();
    for name in segments(&directory).into_keys() {
        let intact = scan(&directory.join(&name), |line| {
            let hold = line.strip_prefix(&*wanted).and_then(|hold| serde_json::from_slice(hold).ok());
            hold.into_iter().for_each(&mut visit);
        });
        if unverified.get(&name).is_some_and(|segment| segment.bytes <= intact) {
            unverified.remove(&name);
        }
    }
    let damaged = unverified.iter().map(|(name, it)| (tenant_of(name), Gap::lost(it.first_ms, it.last_ms)));
    let lost = losses.iter().flat_map(|(tenant, losses)| losses.iter().map(move |loss| (&**tenant, *loss)));
    let clip = |(tenant, loss): (&str, Gap)| {
        let to = loss.to.min(layout.counted_until(key.as_bytes(), tenant));
        (loss.from < to).then_some(Gap { to, ..loss })
    };
    let short_holds = Gap { from: 0, to: ONGOING, coverage: Coverage::Notable };
    Source { periods, losses: damaged.chain(lost).filter_map(clip).chain([short_holds]).collect() }
}

/// Visits the valid lines of a segment. Returns the number of bytes before the first invalid one.
fn scan(path: &Path, mut visit: impl FnMut(&[u8])) -> u64 {
    let Ok(file) = open(path) else { return 0 };
    let mut reader = BufReader::with_capacity(64 << 10, file.take(MAX_BYTES));
    let (mut line, mut intact, mut is_damaged) = (Vec::new(), 0, false);
    while (&mut reader).take(MAX_LINE_BYTES).read_until(b'\n', &mut line).is_ok_and(|bytes| bytes > 0) {
        match verified(&line) {
            Some(text) => visit(text),
            None => is_damaged = true,
        }
        intact += if is_damaged { 0 } else { line.len() as u64 };
        line.clear();
    }
    intact
}

/// Appends the line of a hold to `out`.
pub(crate) fn push_hold(out: &mut Vec<u8>, key: &[u8], hold: &Hold) {
    push_line(out, |out| {
        serde_json::to_writer(&mut *out, &String::from_utf8_lossy(key))?;
        out.push(b' ');
        serde_json::to_writer(out, hold)
    });
}

fn push_line(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>) -> serde_json::Result<()>) {
    let mut text = Vec::with_capacity(256);
    // Writing these types to a vector cannot fail.
    let _ = write(&mut text);
    let _ = write!(out, "{:08x} ", crc32fast::hash(&text));
    out.append(&mut text);
    out.push(b'\n');
}

/// The text of a line, if its checksum matches.
fn verified(line: &[u8]) -> Option<&[u8]> {
    let (checksum, text) = line.strip_suffix(b"\n")?.split_at_checked(9)?;
    let checksum = u32::from_str_radix(str::from_utf8(checksum.strip_suffix(b" ")?).ok()?, 16).ok()?;
    (checksum == crc32fast::hash(text)).then_some(text)
}

/// Opens only a regular file: opening a pipe would block.
fn open(path: &Path) -> io::Result<File> {
    if fs::metadata(path)?.is_file() { File::open(path) } else { Err(ErrorKind::InvalidData.into()) }
}

/// The names and sizes of the segments, oldest first.
fn segments(directory: &Path) -> BTreeMap<String, u64> {
    let segment = |entry: fs::DirEntry| {
        let name = entry.file_name().into_string().ok().filter(|name| parse(name).is_some())?;
        Some((name, entry.metadata().ok().filter(fs::Metadata::is_file)?.len().min(u32::MAX.into())))
    };
    fs::read_dir(directory).into_iter().flatten().flatten().filter_map(segment).collect()
}

/// The number and the tenant in the name of a segment.
fn parse(name: &str) -> Option<(u64, &str)> {
    let (number, tenant) = name.strip_suffix(".holds")?.split_once('-')?;
    Some((number.parse().ok()?, tenant))
}

fn tenant_of(name: &str) -> &str {
    parse(name).unwrap_or_default().1
}

#[cfg(test)]
mod tests;
