//! The content of a file, in the page cache and on the disk.

use std::collections::BTreeSet;
use std::mem;

const SECTOR_BYTES: usize = 512;

#[derive(Default)]
pub(crate) struct Content {
    cached: Vec<u8>,
    durable: Vec<u8>,
    dirty_sectors: BTreeSet<usize>,
    /// The shortest length since the last sync.
    min_length: usize,
}

impl Content {
    pub(crate) fn write(&mut self, offset: usize, bytes: &[u8]) {
        let end = offset + bytes.len();
        self.set_length(end.max(self.cached.len()));
        self.cached[offset..end].copy_from_slice(bytes);
        self.dirty_sectors.extend(offset / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES));
    }

    pub(crate) fn set_length(&mut self, length: usize) {
        self.cached.resize(length, 0);
        self.min_length = self.min_length.min(length);
    }

    /// Marks the file clean, and persists each change for which `survives` returns true.
    pub(super) fn write_back(&mut self, mut survives: impl FnMut() -> bool) {
        if survives() {
            self.durable.truncate(self.min_length);
            self.durable.resize(self.cached.len(), 0);
            self.min_length = self.cached.len();
        }
        let length = self.cached.len().min(self.durable.len());
        for sector in mem::take(&mut self.dirty_sectors) {
            let range = sector * SECTOR_BYTES..length.min((sector + 1) * SECTOR_BYTES);
            if !range.is_empty() && survives() {
                self.durable[range.clone()].copy_from_slice(&self.cached[range]);
            }
        }
    }

    /// Drops the page cache, and returns the remaining content.
    pub(super) fn reload(&mut self) -> &[u8] {
        self.cached.clone_from(&self.durable);
        self.min_length = self.cached.len();
        &self.cached
    }
}
