//! An image with a write cache. Each sector holds one number, and is never written in part.

use std::cell::{RefCell, RefMut};
use std::io;
use std::rc::Rc;

use skiff_api::volume::replication::ImageId;

use super::Rng;
use crate::protocol::Disk;

/// The size of a simulated sector. Sizes of volumes are multiples of it.
pub const SECTOR_BYTES: usize = size_of::<u64>();

pub(super) fn to_sectors(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX) / SECTOR_BYTES
}

/// A handle to an image, which outlives the processes that use it.
#[derive(Clone, Debug)]
pub(super) struct Image {
    pub(super) id: ImageId,
    sectors: Rc<RefCell<Sectors>>,
}

#[derive(Debug, Default)]
pub(super) struct Sectors {
    pub(super) cached: Vec<u64>,
    pub(super) durable: Vec<u64>,
    /// Sectors and their values, in the order of writing.
    pub(super) unsynced: Vec<(usize, u64)>,
    pub(super) is_failing: bool,
    pub(super) has_changed: bool,
}

impl Image {
    pub(super) fn new(id: ImageId) -> Self {
        Self {
            id,
            sectors: Rc::default(),
        }
    }

    pub(super) fn sectors(&self) -> RefMut<'_, Sectors> {
        self.sectors.borrow_mut()
    }

    pub(super) fn reserve(&self, bytes: u64) {
        let mut sectors = self.sectors();
        let count = to_sectors(bytes).max(sectors.cached.len());
        sectors.cached.resize(count, 0);
        sectors.durable.resize(count, 0);
    }

    /// Makes the oldest `count` sector writes durable.
    pub(super) fn sync(&self, count: usize) {
        let sectors = &mut *self.sectors();
        for (sector, value) in sectors.unsynced.drain(..count) {
            sectors.durable[sector] = value;
            sectors.has_changed = true;
        }
    }

    /// Keeps an arbitrary subset of the unsynced sector writes.
    pub(super) fn lose_cache(&self, rng: &mut Rng) {
        let sectors = &mut *self.sectors();
        let kept_quarters = rng.below(5);
        for (sector, value) in sectors.unsynced.drain(..) {
            if rng.below(4) < kept_quarters {
                sectors.durable[sector] = value;
            }
        }
        sectors.cached.clone_from(&sectors.durable);
    }
}

impl Disk for Image {
    fn size_bytes(&self) -> u64 {
        (self.sectors().cached.len() * SECTOR_BYTES) as u64
    }

    fn read(&mut self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let sectors = self.sectors();
        if sectors.is_failing {
            return Err(io::Error::other("read failed"));
        }
        for (bytes, sector) in buffer
            .as_chunks_mut()
            .0
            .iter_mut()
            .zip(to_sectors(offset)..)
        {
            *bytes = sectors.cached[sector].to_be_bytes();
        }
        Ok(())
    }

    /// A failing disk writes the first sector only.
    fn write(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        let mut sectors = self.sectors();
        sectors.has_changed = true;
        for (bytes, sector) in data.as_chunks().0.iter().zip(to_sectors(offset)..) {
            let value = u64::from_be_bytes(*bytes);
            sectors.cached[sector] = value;
            sectors.unsynced.push((sector, value));
            if sectors.is_failing {
                return Err(io::Error::other("write failed"));
            }
        }
        Ok(())
    }

    fn is_hole(&self, offset: u64, length: u64) -> bool {
        let range = to_sectors(offset)..to_sectors(offset + length);
        // Some file systems report no holes.
        self.id.0.is_multiple_of(2) && self.sectors().cached[range].iter().all(|value| *value == 0)
    }
}
