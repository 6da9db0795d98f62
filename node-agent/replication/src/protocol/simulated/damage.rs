//! Damage that a disk does without an error, and what a restart can know of it.

use super::Volume;
use super::disk::{DAMAGE_SHIFT, EXTENT_SECTORS, Files, Image, undamaged};
use crate::protocol::{Area, Checksum, UNMARKED};

impl Volume {
    /// Damages a sector that holds data. Its checksum must be known, because nothing else could show the damage.
    pub(super) fn damage(&mut self, node: usize) {
        if !self.has_all_maps {
            return;
        }
        let Some((image, _)) = self.nodes[node].stored.as_ref() else {
            return;
        };
        let mut files = image.files();
        let sector = self.rng.below(files.data.cached.len());
        let value = files.data.cached[sector];
        if value != 0 && !files.unproven.contains(&sector) {
            let bits = (1 + self.rng.below(255) as u64) << DAMAGE_SHIFT;
            files.data.replace(sector, undamaged(value) | bits);
            self.checks.coverage.damages += 1;
        }
    }

    /// Replaces the map of a stopped process by one in which everything is marked, as after an upgrade.
    pub(super) fn discard_map(&mut self, node: usize) {
        if let Some((image, _)) = &self.nodes[node].stored {
            for area in [Area::Checksums, Area::Intents] {
                let mut files = image.files();
                let file = files.of(area);
                file.unsynced.clear();
                file.cached.fill(0);
                file.durable.fill(0);
            }
        }
    }

    /// Syncs the map, as a starting process does, and finds the sectors whose checksums it will recompute.
    pub(super) fn open_image(&self, image: &Image) {
        let files = &mut *image.files();
        for file in [&mut files.checksums, &mut files.intents] {
            file.sync(file.unsynced.len());
        }
        let is_marked =
            |sector: &usize| files.intents.cached[sector / EXTENT_SECTORS] != u64::from(UNMARKED);
        files.unproven = (0..files.data.cached.len()).filter(is_marked).collect();
        for sector in files.unproven.clone() {
            self.reinterpret(sector, files);
        }
    }

    /// In a marked extent, the checksum decides what counts as damage. Damage that had not been noticed cannot be told
    /// from a write, which is the design's limit, so the simulation takes it back. An unsynced write over a flagged page
    /// counts as damage to the value that is expected there.
    fn reinterpret(&self, sector: usize, files: &mut Files) {
        let stored = Checksum(files.checksums.cached[sector]);
        let value = files.data.cached[sector];
        let is_expected = |value: &u64| Checksum::of(&value.to_be_bytes()) == stored.unflagged();
        if !stored.is_flagged() {
            files.data.replace(sector, undamaged(value));
        } else if !is_expected(&undamaged(value))
            && let Some(expected) = self.checks.values_of(sector).find(is_expected)
        {
            files.data.replace(sector, expected | 1 << DAMAGE_SHIFT);
        }
    }

    /// A damaged sector of an in-sync copy that another in-sync copy has intact.
    #[must_use]
    pub fn repairable_damage(&self) -> Option<String> {
        let cached =
            |node: usize| Some(self.nodes[node].stored.as_ref()?.0.sectors().cached.clone());
        let copies: Vec<_> = self.intact().filter_map(cached).collect();
        let count = copies.iter().map(Vec::len).min()?;
        let sector = (0..count).find(|sector| {
            let is_intact = |copy: &Vec<u64>| undamaged(copy[*sector]) == copy[*sector];
            copies.iter().any(is_intact) && !copies.iter().all(is_intact)
        })?;
        Some(format!("sector {sector} is not repaired"))
    }
}

#[cfg(test)]
impl Volume {
    pub(in crate::protocol) fn value(&self, node: usize, sector: usize) -> u64 {
        self.nodes[node].stored.as_ref().unwrap().0.sectors().cached[sector]
    }

    /// Damages a sector, its checksum, or both so that they match.
    pub(in crate::protocol) fn forge(&self, node: usize, sector: usize, areas: &[Area]) {
        let wrong = self.value(node, sector) | (node as u64 + 1) << DAMAGE_SHIFT;
        let mut files = self.nodes[node].stored.as_ref().unwrap().0.files();
        for &area in areas {
            let checksum = Checksum::of(&wrong.to_be_bytes()).0;
            files.of(area).replace(sector, if area == Area::Data { wrong } else { checksum });
        }
    }
}
