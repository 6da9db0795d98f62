//! The write-intent marks of a copy, one byte for each extent. A mark is durable before its extent is written, and is
//! cleared only after the extent's data and checksums are durable. So a crash leaves only marked checksums in doubt.

use std::io;
use std::ops::Range;

use super::{Area, Disk};

/// The stored byte of an extent without a mark. Any other value is a mark, so a lost or new file marks everything.
pub(crate) const UNMARKED: u8 = 1;
const MARKED: u8 = 0;
/// The extents that are marked ahead of a sequential writer, which would otherwise wait for a sync at each one.
const AHEAD: usize = 15;

/// The stages of an extent, in the order in which it passes through them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// It was marked when this run started, so its checksums must be recomputed.
    Unknown,
    Unmarked,
    /// Its mark is written, and waits for a sync to begin.
    Requested,
    /// The running sync of the marks covers it.
    Marking,
    Written,
    /// It was not written since the last sweep.
    Quiet,
    /// It waits for a sync of data and checksums to begin.
    Due,
    /// The running sync of data and checksums covers it.
    Settling,
}

#[derive(Debug, Default)]
pub(super) struct Intents {
    stages: Vec<Stage>,
    requested: Vec<usize>,
    marking: Vec<usize>,
    due: Vec<usize>,
    settling: Vec<usize>,
    /// No extent before this one is unknown.
    recovered: usize,
}

impl Intents {
    /// Reads the marks of the extents that this run has not seen yet.
    pub(super) fn load(&mut self, count: usize, disk: &mut impl Disk) -> io::Result<()> {
        let known = self.stages.len();
        if count > known {
            let mut bytes = vec![0; count - known];
            disk.read(Area::Intents, known as u64, &mut bytes)?;
            self.stages.extend(bytes.into_iter().map(|byte| match byte {
                UNMARKED => Stage::Unmarked,
                _ => Stage::Unknown,
            }));
        }
        Ok(())
    }

    fn is(&self, extent: usize, stage: Stage) -> bool {
        self.stages.get(extent) == Some(&stage)
    }

    /// Moves an extent on, if it is at the stage `from`.
    fn change(&mut self, extent: usize, from: Stage, to: Stage) -> bool {
        let stage = self.stages.get_mut(extent).filter(|stage| **stage == from);
        stage.map(|stage| *stage = to).is_some()
    }

    pub(super) fn is_unknown(&self, extent: usize) -> bool {
        self.is(extent, Stage::Unknown)
    }

    pub(super) fn next_unknown(&mut self) -> Option<usize> {
        while self.recovered < self.stages.len() && !self.is_unknown(self.recovered) {
            self.recovered += 1;
        }
        Some(self.recovered).filter(|extent| self.is_unknown(*extent))
    }

    /// Records that an extent's checksums were recomputed.
    pub(super) fn recomputed(&mut self, extent: usize) {
        self.change(extent, Stage::Unknown, Stage::Written);
    }

    /// Returns whether the extents may be written now. If not, their marks are requested.
    pub(super) fn mark(&mut self, extents: Range<usize>, disk: &mut impl Disk) -> io::Result<bool> {
        let mut is_ready = true;
        for extent in extents {
            let Some(stage) = self.stages.get_mut(extent) else {
                break;
            };
            match stage {
                Stage::Unknown | Stage::Written => {}
                Stage::Quiet | Stage::Due | Stage::Settling => *stage = Stage::Written,
                Stage::Requested | Stage::Marking => is_ready = false,
                Stage::Unmarked => {
                    is_ready = false;
                    self.request(extent, disk)?;
                }
            }
        }
        Ok(is_ready)
    }

    fn request(&mut self, first: usize, disk: &mut impl Disk) -> io::Result<()> {
        let follows_writes = |distance| {
            let earlier = first.checked_sub(distance);
            earlier.is_some_and(|earlier| self.is(earlier, Stage::Written))
        };
        let is_sequential = follows_writes(1) && follows_writes(2);
        let last = first + if is_sequential { AHEAD } else { 0 };
        for extent in first..=last {
            if self.change(extent, Stage::Unmarked, Stage::Requested) {
                self.requested.push(extent);
                disk.write(Area::Intents, extent as u64, &[MARKED])?;
            }
        }
        Ok(())
    }

    /// Returns whether the marks must be synced now.
    pub(super) fn begin_marking(&mut self) -> bool {
        if self.requested.is_empty() || !self.marking.is_empty() {
            return false;
        }
        for extent in std::mem::take(&mut self.requested) {
            self.change(extent, Stage::Requested, Stage::Marking);
            self.marking.push(extent);
        }
        true
    }

    pub(super) fn end_marking(&mut self) {
        for extent in std::mem::take(&mut self.marking) {
            self.change(extent, Stage::Marking, Stage::Written);
        }
    }

    /// Finds the extents that were not written since the sweep before the last one.
    pub(super) fn sweep(&mut self) {
        for (extent, stage) in self.stages.iter_mut().enumerate() {
            if *stage == Stage::Written {
                *stage = Stage::Quiet;
            } else if *stage == Stage::Quiet {
                *stage = Stage::Due;
                self.due.push(extent);
            }
        }
    }

    pub(super) const fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Records that a sync of data and checksums begins.
    pub(super) fn begin_settling(&mut self) {
        for extent in std::mem::take(&mut self.due) {
            if self.change(extent, Stage::Due, Stage::Settling) {
                self.settling.push(extent);
            }
        }
    }

    /// Clears the marks that the sync has made needless. Losing these writes does no harm.
    pub(super) fn end_settling(&mut self, disk: &mut impl Disk) -> io::Result<()> {
        for extent in std::mem::take(&mut self.settling) {
            if self.change(extent, Stage::Settling, Stage::Unmarked) {
                disk.write(Area::Intents, extent as u64, &[UNMARKED])?;
            }
        }
        Ok(())
    }
}
