//! The files of a copy, each with a write cache. A sector holds one number, and is never written in part. Damage sets
//! bits of that number which no writer uses, so the checks can still tell what a damaged sector should hold.

use std::cell::{RefCell, RefMut};
use std::collections::BTreeSet;
use std::io;
use std::rc::Rc;

use skiff_api::volume::history::History;
use skiff_api::volume::replication::ImageId;

use super::{Rng, SIZES};
use crate::protocol::{Area, Disk, UNMARKED, to_usize};

/// The size of a simulated sector, which is also a page. Sizes of volumes are multiples of it.
pub const SECTOR_BYTES: usize = size_of::<u64>();
pub(super) const EXTENT_SECTORS: usize = SIZES.extent_bytes() / SECTOR_BYTES;
/// The lowest bit that damage sets.
pub(super) const DAMAGE_SHIFT: u32 = 56;

pub(super) fn to_sectors(bytes: u64) -> usize {
    to_usize(bytes) / SECTOR_BYTES
}

/// The value of a sector without its damage.
pub(super) const fn undamaged(value: u64) -> u64 {
    value % (1 << DAMAGE_SHIFT)
}

/// A handle to an image, which outlives the processes that use it.
#[derive(Clone, Debug)]
pub(super) struct Image {
    pub(super) id: ImageId,
    pub(super) has_map: bool,
    files: Rc<RefCell<Files>>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Files {
    pub(super) data: Sectors,
    pub(super) checksums: Sectors,
    /// One number for each byte.
    pub(super) intents: Sectors,
    pub(super) history: History,
    /// The history that is being stored.
    pub(super) storing: Option<History>,
    /// The sectors whose checksums the running process has yet to recompute.
    pub(super) unproven: BTreeSet<usize>,
    /// A sector in which a write has replaced the right value by a damaged one.
    pub(super) spoiled: Option<usize>,
    /// The writes that have replaced a damaged value by the right one.
    pub(super) repairs: u64,
    pub(super) is_failing: bool,
    pub(super) has_changed: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Sectors {
    pub(super) cached: Vec<u64>,
    pub(super) durable: Vec<u64>,
    /// Sectors and their values, in the order of writing.
    pub(super) unsynced: Vec<(usize, u64)>,
}

impl Sectors {
    fn grow(&mut self, count: usize, value: u64) {
        let count = count.max(self.cached.len());
        self.cached.resize(count, value);
        self.durable.resize(count, value);
    }

    /// Makes the oldest `count` sector writes durable, unless the failure of another sync has dropped them.
    pub(super) fn sync(&mut self, count: usize) {
        let count = count.min(self.unsynced.len());
        for (sector, value) in self.unsynced.drain(..count) {
            self.durable[sector] = value;
        }
    }

    /// Keeps an arbitrary subset of the unsynced sector writes.
    fn lose_cache(&mut self, rng: &mut Rng) {
        let kept_quarters = rng.below(5);
        for (sector, value) in self.unsynced.drain(..) {
            if rng.below(4) < kept_quarters {
                self.durable[sector] = value;
            }
        }
        self.cached.clone_from(&self.durable);
    }

    /// Changes a sector wherever it has its current value, without a write.
    pub(super) fn replace(&mut self, sector: usize, new: u64) {
        let old = std::mem::replace(&mut self.cached[sector], new);
        let unsynced = self.unsynced.iter_mut().filter(|(at, _)| *at == sector);
        let values = unsynced.map(|(_, value)| value);
        for value in values.chain([&mut self.durable[sector]]) {
            if *value == old {
                *value = new;
            }
        }
    }
}

impl Files {
    pub(super) const fn of(&mut self, area: Area) -> &mut Sectors {
        match area {
            Area::Data => &mut self.data,
            Area::Checksums => &mut self.checksums,
            Area::Intents => &mut self.intents,
        }
    }

    pub(super) fn store_history(&mut self) {
        if let Some(history) = self.storing.take() {
            self.history = history;
            self.has_changed = true;
        }
    }

    fn observe_write(&mut self, area: Area, sector: usize, new: u64) {
        match area {
            Area::Data => {
                let old = self.data.cached[sector];
                if new != old && undamaged(new) == old {
                    self.spoiled = Some(sector);
                }
                self.repairs += u64::from(new != old && undamaged(old) == new);
                self.has_changed = true;
            }
            Area::Checksums => drop(self.unproven.remove(&sector)),
            Area::Intents => {}
        }
    }
}

impl Image {
    pub(super) fn new(id: ImageId, has_map: bool) -> Self {
        Self { id, has_map, files: Rc::default() }
    }

    pub(super) fn files(&self) -> RefMut<'_, Files> {
        self.files.borrow_mut()
    }

    pub(super) fn sectors(&self) -> RefMut<'_, Sectors> {
        RefMut::map(self.files(), |files| &mut files.data)
    }

    /// A store that the end of the last process has interrupted may or may not have succeeded.
    pub(super) fn history_at_start(&self, rng: &mut Rng) -> History {
        let mut files = self.files();
        files.storing.take_if(|_| rng.below(2) == 0);
        files.store_history();
        files.history.clone()
    }

    pub(super) fn reserve(&self, bytes: u64) {
        let mut files = self.files();
        let count = to_sectors(bytes);
        files.data.grow(count, 0);
        files.checksums.grow(count, 0);
        files.intents.grow(count.div_ceil(EXTENT_SECTORS), UNMARKED.into());
    }

    /// Each file loses its own subset of the unsynced writes.
    pub(super) fn lose_cache(&self, rng: &mut Rng) {
        for area in [Area::Data, Area::Checksums, Area::Intents] {
            self.files().of(area).lose_cache(rng);
        }
    }
}

/// The bytes that one number of a file stands for.
const fn width(area: Area) -> usize {
    match area {
        Area::Data | Area::Checksums => SECTOR_BYTES,
        Area::Intents => 1,
    }
}

impl Disk for Image {
    fn size_bytes(&self) -> u64 {
        (self.sectors().cached.len() * SECTOR_BYTES) as u64
    }

    fn has_map(&self) -> bool {
        self.has_map
    }

    fn read(&mut self, area: Area, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let mut files = self.files();
        if files.is_failing {
            return Err(io::Error::other("read failed"));
        }
        let width = width(area);
        for (bytes, sector) in buffer.chunks_mut(width).zip(to_usize(offset) / width..) {
            let value = files.of(area).cached[sector].to_be_bytes();
            bytes.copy_from_slice(&value[SECTOR_BYTES - width..]);
        }
        Ok(())
    }

    /// A failing disk writes the first sector only.
    fn write(&mut self, area: Area, offset: u64, data: &[u8]) -> io::Result<()> {
        let mut files = self.files();
        let width = width(area);
        for (bytes, sector) in data.chunks(width).zip(to_usize(offset) / width..) {
            let value = bytes.iter().fold(0, |value, byte| value << 8 | u64::from(*byte));
            files.observe_write(area, sector, value);
            files.of(area).cached[sector] = value;
            files.of(area).unsynced.push((sector, value));
            if files.is_failing {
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

    fn evict(&self, _: u64, _: u64) {}

    fn reload(&self, _: u64, _: u64) {}
}
