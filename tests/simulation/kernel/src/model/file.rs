//! The content of a file, in the page cache and on the disk.

use std::collections::BTreeSet;
use std::mem;

const SECTOR_BYTES: usize = 512;

/// The unit in which a file takes space. A hole takes none.
pub(super) const BLOCK_BYTES: usize = 4096;

#[derive(Default)]
pub(crate) struct Content {
    cached: Vec<u8>,
    durable: Vec<u8>,
    dirty_sectors: BTreeSet<usize>,
    /// Clean sectors whose sync has failed, so that the disk may differ from the page cache.
    lost_sectors: BTreeSet<usize>,
    allocated_blocks: BTreeSet<usize>,
    /// The shortest length since the last sync.
    min_length: usize,
}

impl Content {
    pub(crate) fn write(&mut self, offset: usize, bytes: &[u8]) {
        let end = offset + bytes.len();
        self.set_length(end.max(self.cached.len()));
        self.cached[offset..end].copy_from_slice(bytes);
        self.dirty_sectors.extend(offset / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES));
        self.allocated_blocks.extend(offset / BLOCK_BYTES..end.div_ceil(BLOCK_BYTES));
    }

    pub(crate) fn set_length(&mut self, length: usize) {
        if length < self.cached.len() {
            self.allocated_blocks.split_off(&length.div_ceil(BLOCK_BYTES));
        }
        self.cached.resize(length, 0);
        self.min_length = self.min_length.min(length);
    }

    pub(super) fn blocks(&self) -> usize {
        self.allocated_blocks.len()
    }

    /// How many bytes of a write need at most `free_blocks` new blocks.
    pub(super) fn fitting(&self, offset: usize, length: usize, free_blocks: usize) -> usize {
        let blocks = offset / BLOCK_BYTES..(offset + length).div_ceil(BLOCK_BYTES);
        let excess = blocks.filter(|block| !self.allocated_blocks.contains(block)).nth(free_blocks);
        excess.map_or(length, |block| (block * BLOCK_BYTES).saturating_sub(offset))
    }

    /// Whether a power loss would leave the content as it is.
    pub(super) fn is_durable(&self) -> bool {
        self.is_written() && self.durable.len() == self.cached.len()
    }

    /// Whether a power loss could at most undo a truncation.
    pub(super) fn is_written(&self) -> bool {
        let is_intact = |sector: &usize| {
            (sector * SECTOR_BYTES..(sector + 1) * SECTOR_BYTES)
                .all(|at| self.cached.get(at) == self.durable.get(at))
        };
        self.dirty_sectors.is_empty()
            && self.min_length == self.cached.len()
            && self.durable.len() >= self.cached.len()
            && self.lost_sectors.iter().all(is_intact)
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
                self.lost_sectors.remove(&sector);
            } else {
                self.lost_sectors.insert(sector);
            }
        }
    }

    /// Drops the page cache, and returns the remaining content.
    pub(super) fn reload(&mut self) -> &[u8] {
        self.cached.clone_from(&self.durable);
        self.min_length = self.cached.len();
        self.lost_sectors.clear();
        self.allocated_blocks.split_off(&self.cached.len().div_ceil(BLOCK_BYTES));
        &self.cached
    }
}
