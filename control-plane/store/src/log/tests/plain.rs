//! Tests of opening unencrypted logs from older versions, and logs encrypted with a different key.

use super::*;
use crate::log::frame::Codec;
use crate::log::segment::sequence_of;

/// Rewrites a log as a version without encryption would have written it.
pub(crate) fn unseal(disk: &dyn Disk, dir: &Path, key: &StorageKey) {
    let format = disk.open(&dir.join("FORMAT")).unwrap();
    let mut text = [0; 20];
    format.read_at(0, &mut text).unwrap();
    let salt = std::str::from_utf8(&text[12..]).unwrap();
    format.write_at(0, format!("skiff-log 1 {salt}\n").as_bytes()).unwrap();
    format.sync_data().unwrap();
    let salt = u32::from_str_radix(salt, 16).unwrap();
    let key = key.clone();
    let codec = Codec { salt, key };
    let mut names = disk.list(dir).unwrap();
    names.retain(|name| sequence_of(name).is_some());
    for name in names {
        let file = disk.open(&dir.join(name)).unwrap();
        let mut sealed = vec![0; usize::try_from(file.len_bytes().unwrap()).unwrap()];
        file.read_at(0, &mut sealed).unwrap();
        let (mut at, mut plain) = (0, Vec::new());
        while let Some(found) = frame::parse(&sealed[at..], salt) {
            let payload = codec.open(&found).unwrap();
            plain.extend(frame::plain(found.number, salt, &payload));
            at += frame::frame_len(found.payload.len());
        }
        plain.resize(sealed.len(), 0);
        file.write_at(0, &plain).unwrap();
        file.sync_data().unwrap();
    }
}

/// Counts the segment files that begin with an unencrypted frame.
fn plain_files(disk: &MemoryDisk) -> usize {
    let names = disk.list(Path::new(DIR)).unwrap();
    let plain = names.iter().filter(|name| {
        let mut begin = [0; 4];
        let file = disk.open(&Path::new(DIR).join(name)).unwrap();
        file.read_at(0, &mut begin).unwrap();
        frame::begins_plain(begin)
    });
    plain.count()
}

#[test]
fn a_legacy_log_is_read_and_removed_by_the_first_checkpoint() {
    let disk = MemoryDisk::new(1);
    let mut log = open(&disk).unwrap();
    prepare_all(&log);
    append(&mut log, entries(1..=3, 1, 400_000)).unwrap();
    append(&mut log, entries(4..=6, 1, 1000)).unwrap();
    drop(log);
    unseal(&disk, Path::new(DIR), &StorageKey::simulated(1));
    assert_eq!(plain_files(&disk), 2);

    let mut log = open(&disk).unwrap();
    assert!(all(&log) == [entries(1..=3, 1, 400_000), entries(4..=6, 1, 1000)].concat());
    assert_eq!(log.plain_until(), Some(6));
    let before = log.active.path.clone();
    append(&mut log, entries(7..=7, 1, 9)).unwrap();
    assert_ne!(log.active.path, before, "nothing is added to what can be read");
    disk.crash();

    let mut log = open(&disk).unwrap();
    assert_eq!(log.view().last(), 7);
    assert_eq!(log.plain_until(), Some(7));
    log.rebase(base(7, 1)).unwrap();
    assert_eq!(log.plain_until(), None);
    prepare_all(&log);
    assert_eq!(plain_files(&disk), 0, "what was written in them is gone");
    drop(log);
    assert_eq!(open(&disk).unwrap().view().base(), base(7, 1));
}

#[test]
fn opening_a_legacy_log_survives_power_loss() {
    for operations in 0..30 {
        let disk = MemoryDisk::new(operations);
        let mut log = open(&disk).unwrap();
        append(&mut log, entries(1..=5, 1, 1000)).unwrap();
        drop(log);
        unseal(&disk, Path::new(DIR), &StorageKey::simulated(1));
        disk.fail_after(operations);
        if let Ok(mut log) = open(&disk) {
            // This append may fail, but the earlier entries must survive either way.
            append(&mut log, entries(6..=6, 1, 1000)).ok();
        }
        disk.crash();
        let found = all(&open(&disk).unwrap());
        assert!(found[..5] == entries(1..=5, 1, 1000), "{operations} operations");
    }
}

#[test]
fn a_wrong_key_is_refused_with_a_message_and_changes_nothing() {
    let disk = MemoryDisk::new(1);
    let mut log = open(&disk).unwrap();
    append(&mut log, entries(1..=2, 1, 9)).unwrap();
    drop(log);
    let err = open_with(&disk, 2).unwrap_err();
    assert!(matches!(err, LogError::Key(_)), "{err:?}");
    let text = err.to_string();
    assert!(text.starts_with("simulated.key is not the storage key"), "{text}");
    assert!(all(&open(&disk).unwrap()) == entries(1..=2, 1, 9));
}
