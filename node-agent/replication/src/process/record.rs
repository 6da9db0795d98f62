//! The file `record`: the image's id, its newest assignment and its history. It has two slots, each a CRC-32 and JSON padded with
//! spaces, which are overwritten in turn. So saving survives a power cut, and never needs free space.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use serde::{Deserialize, Serialize};
use skiff_api::volume::history::History;
use skiff_api::volume::replication::{Assignment, ImageId};

/// Enough for four nodes with the longest names.
const SLOT_BYTES: usize = 4096;
const SLOTS: [u64; 2] = [0, SLOT_BYTES as u64];

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) image: ImageId,
    pub(super) assignment: Assignment,
    /// Whether the extent map has seen every write. A release without maps drops this field before its first write.
    #[serde(default)]
    pub(super) has_map: bool,
    /// A release without histories drops this field likewise.
    #[serde(default)]
    pub(super) history: History,
}

impl Record {
    /// Whether an image of this size can be the recorded one. A stale copy may have had no room for an expansion.
    pub(super) fn describes(&self, node: &str, size_bytes: u64) -> bool {
        let placement = &self.assignment.placement;
        size_bytes >= placement.size_bytes
            || (size_bytes > 0 && placement.in_sync_image(node).is_none())
    }
}

pub(super) struct RecordFile(File);

impl RecordFile {
    /// Opens or creates the file, and returns its first intact slot.
    pub(super) fn open(path: &Path) -> io::Result<(Self, Option<Record>)> {
        let file = Self(super::open_private(path)?);
        let record = SLOTS.into_iter().find_map(|offset| file.read(offset));
        if record.is_none() {
            // A disk that cannot be read now must not cost the image its id.
            io::copy(&mut &file.0, &mut io::sink())?;
        }
        Ok((file, record))
    }

    fn read(&self, offset: u64) -> Option<Record> {
        let mut slot = vec![0; SLOT_BYTES];
        self.0.read_exact_at(&mut slot, offset).ok()?;
        let (checksum, json) = slot.split_first_chunk()?;
        let is_intact = crc32fast::hash(json) == u32::from_be_bytes(*checksum);
        is_intact.then(|| serde_json::from_slice(json).ok())?
    }

    /// Writes both slots, so that later damage to one cannot bring back an older record.
    pub(super) fn save(&self, record: &Record) -> io::Result<()> {
        let room = SLOT_BYTES - size_of::<u32>();
        let mut json = serde_json::to_vec(record)?;
        if json.len() > room {
            return Err(io::Error::other("the volume's assignment is too large"));
        }
        json.resize(room, b' ');
        let slot = [&crc32fast::hash(&json).to_be_bytes(), json.as_slice()].concat();
        let mut offsets = SLOTS;
        // A torn slot comes first, while the other is still intact.
        offsets.sort_by_key(|offset| self.read(*offset).is_some());
        offsets.into_iter().try_for_each(|offset| {
            self.0.write_all_at(&slot, offset)?;
            self.0.sync_data()
        })
    }
}

/// The record of a running copy, which two threads change.
pub(super) struct SharedRecord {
    file: RecordFile,
    latest: Mutex<Record>,
}

impl SharedRecord {
    pub(super) const fn new(file: RecordFile, latest: Record) -> Self {
        Self { file, latest: Mutex::new(latest) }
    }

    /// Changes and saves the record. It waits for the disk.
    pub(super) fn change(&self, change: impl FnOnce(&mut Record)) -> io::Result<()> {
        let mut latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        let mut next = latest.clone();
        change(&mut next);
        self.file.save(&next)?;
        *latest = next;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use skiff_api::volume::replication::{MAX_COPIES, Peer, Placement, RunId};

    use super::*;

    #[test]
    fn the_largest_record_fits() {
        let nodes: Vec<_> = (0..MAX_COPIES).map(|number| format!("{number:0253}")).collect();
        let mut placement = Placement::new(&nodes[0], u64::MAX);
        placement.version = u64::MAX;
        placement.epoch = u64::MAX;
        placement.writer = Some(RunId(u64::MAX));
        let copy = |node: &String| (node.clone(), Some(ImageId(u64::MAX)));
        placement.copies = nodes.iter().map(copy).collect();
        let peer =
            Peer { address: ([0xffff; 8], u16::MAX).into(), key_hash: "0".repeat(2 * 64 + 1) };
        let peers = nodes[1..].iter().map(|node| (node.clone(), peer.clone()));
        let record = Record {
            image: ImageId(u64::MAX),
            has_map: false,
            history: vec![(RunId(u64::MAX), u64::MAX); 100].into(),
            assignment: Assignment {
                name: "v".repeat(253),
                placement,
                reserve_bytes: u64::MAX,
                peers: peers.collect(),
            },
        };
        let dir = tempfile::tempdir().unwrap();
        let (file, _) = RecordFile::open(&dir.path().join("record")).unwrap();
        file.save(&record).unwrap();
    }

    #[test]
    fn either_slot_alone_gives_the_newest_record() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("record");
        let record = |id| Record {
            image: ImageId(id),
            has_map: true,
            history: History::default(),
            assignment: Assignment {
                name: "v".into(),
                placement: Placement::new("a", 1),
                reserve_bytes: 1,
                peers: [].into(),
            },
        };
        for (damaged, expected) in
            [(&SLOTS[..1], Some(2)), (&SLOTS[1..], Some(2)), (&SLOTS[..], None)]
        {
            let (file, _) = RecordFile::open(&path).unwrap();
            file.save(&record(1)).unwrap();
            file.save(&record(2)).unwrap();
            for slot in damaged {
                // The image's id: the JSON stays valid.
                file.0.write_all_at(b"7", slot + 13).unwrap();
            }
            assert_eq!(RecordFile::open(&path).unwrap().1, expected.map(record));
        }
    }
}
