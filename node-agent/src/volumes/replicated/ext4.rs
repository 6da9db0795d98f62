//! Creates, checks and grows the file system of a replicated volume. Never formats an image that may hold data, and
//! trusts nothing in an image, because another node may have written it.

use std::fs::{self, File, Permissions};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use rustix::io::Errno;
use rustix::thread::{CapabilitySet, capabilities};

use super::device::{command, quote, run};
use crate::host::ignore_not_found;
use crate::volumes::Unusable;

/// The directory that pods see. The file system's root has `lost+found`, which stops programs such as `initdb`.
pub(super) const DATA: &str = "data";
/// Starts an image while it is being formatted. ext4 does not use the first kilobyte.
const INCOMPLETE: [u8; 32] = *b"skiff: formatting is incomplete\n";
/// The features are fixed, so that a node with an older kernel or `e2fsck` can take over.
const MKFS: &str = "mke2fs -q -F -F -t ext4 -b 4096 -I 256 -i 16384 -m 0 -E lazy_journal_init=1 \
    -O none,has_journal,ext_attr,resize_inode,dir_index,filetype,extent,64bit,flex_bg,sparse_super,large_file,\
    huge_file,dir_nlink,extra_isize,metadata_csum";
const MIB: u64 = 1 << 20;
/// The size of a block group.
const GROUP_BYTES: u64 = 128 * MIB;
/// The first groups that start with a backup of the superblock.
const BACKUP_GROUPS: [u64; 8] = [1, 3, 5, 7, 9, 25, 27, 49];
/// `resize2fs` may leave out a last group below this size, since its metadata would fill it.
const GROUP_MIN_BYTES: u64 = 8 * MIB;

/// Creates the file system if the image has never had one. `scratch` is a path for a temporary directory.
///
/// `mke2fs` writes to a sparse file, which is then copied. On the device it would erase [`INCOMPLETE`], and after a power
/// cut a partial file system could not be told from a damaged one.
pub(super) fn format_if_new(device: &Path, scratch: &Path) -> io::Result<()> {
    let mut image = File::open(device)?;
    let size_bytes = image.seek(SeekFrom::End(0))?;
    if !is_new(&image, size_bytes)? {
        return Ok(());
    }
    ignore_not_found(fs::remove_dir_all(scratch))?;
    let (content, template) = (scratch.join("content"), scratch.join("template"));
    fs::create_dir_all(&content)?;
    create_shared_dir(&content.join(DATA))?;
    File::create(&template)?.set_len(size_bytes)?;
    // To see whether a file is mounted, `mke2fs` queries every mounted loop device, which blocks while another volume's
    // process hangs. This variable replaces that check with a fixed result, which the second `-F` overrides.
    run(command(MKFS).env("EXT2FS_PRETEND_RO_MOUNT", "1").arg("-d").arg(&content).arg(&template))?;
    let image = File::options().write(true).open(device)?;
    image.write_all_at(&INCOMPLETE, 0)?;
    image.sync_all()?;
    copy_extents(&File::open(&template)?, &image, INCOMPLETE.len() as u64)?;
    image.sync_all()?;
    fs::remove_dir_all(scratch)?;
    image.write_all_at(&[0; INCOMPLETE.len()], 0)?;
    image.sync_all()
}

/// Whether formatting was interrupted, or the first group and the backup superblocks hold only zeros.
fn is_new(image: &File, size_bytes: u64) -> io::Result<bool> {
    let zeros = vec![0; 1 << 20];
    let mut found = zeros.clone();
    let backups = BACKUP_GROUPS.map(|group| group * GROUP_BYTES);
    let offsets = (0..GROUP_BYTES).step_by(zeros.len()).chain(backups);
    for offset in offsets.filter(|offset| *offset < size_bytes) {
        image.read_exact_at(&mut found, offset)?;
        if found != zeros {
            return Ok(offset == 0 && found.starts_with(&INCOMPLETE));
        }
    }
    Ok(true)
}

fn copy_extents(mut from: &File, mut to: &File, mut offset: u64) -> io::Result<()> {
    loop {
        let start = match rustix::fs::seek(from, rustix::fs::SeekFrom::Data(offset)) {
            Err(Errno::NXIO) => return Ok(()),
            start => start?,
        };
        offset = rustix::fs::seek(from, rustix::fs::SeekFrom::Hole(start))?;
        from.seek(SeekFrom::Start(start))?;
        to.seek(SeekFrom::Start(start))?;
        io::copy(&mut from.take(offset - start), &mut to)?;
    }
}

/// Creates a directory in which containers can write as any user.
pub(super) fn create_shared_dir(dir: &Path) -> io::Result<()> {
    fs::create_dir(dir)?;
    fs::set_permissions(dir, Permissions::from_mode(0o777))
}

/// The pods' directory in a mounted file system. A symbolic link could lead Docker to the host's files.
pub(super) fn data_dir(mount_point: &Path) -> io::Result<PathBuf> {
    let dir = mount_point.join(DATA);
    match fs::symlink_metadata(&dir) {
        Ok(found) if found.is_dir() => Ok(dir),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(_) | Err(_) => Err(io::Error::other(Unusable::NoDataDirectory(dir))),
    }
}

/// Replays the journal, and checks the superblock and the group descriptors. Checks everything if that finds a fault, or
/// if the kernel has recorded one.
pub(super) fn check(device: &Path) -> io::Result<()> {
    fsck("e2fsck -p", device)?;
    // `s_error_count`. Only a full check resets it, and `has_errors` relies on that.
    match superblock_field(&File::open(device)?, 0x194)? {
        0 => Ok(()),
        _ => fsck("e2fsck -p -f", device),
    }
}

fn fsck(line: &str, device: &Path) -> io::Result<()> {
    let output = command(line).arg(device).output()?;
    match output.status.code() {
        Some(0) => {}
        Some(1..=3) => {
            tracing::warn!(output = quote(&output), "e2fsck repaired a replicated volume")
        }
        _ => {
            return Err(io::Error::other(format!(
                "the file system check failed: {}",
                quote(&output)
            )));
        }
    }
    Ok(())
}

/// Whether the kernel lets this process grow a mounted file system.
pub(super) fn can_grow_online() -> bool {
    capabilities(None).is_ok_and(|own| own.effective.contains(CapabilitySet::SYS_RESOURCE))
}

/// Grows a mounted file system to the size of its device. The journal makes this safe in a power cut.
pub(super) fn grow_online(device: &Path) -> io::Result<()> {
    run(command("resize2fs").arg(device)).map(drop)
}

/// Grows an unmounted file system, if its device has room.
pub(super) fn grow_offline(device: &Path) -> io::Result<()> {
    if has_room(device)? {
        fsck("e2fsck -p -f", device)?;
        run(command("resize2fs").arg(device))?;
    }
    Ok(())
}

pub(super) fn has_room(device: &Path) -> io::Result<bool> {
    let mut image = File::open(device)?;
    let field = |offset| superblock_field(&image, offset);
    // The superblock's `s_blocks_count_hi` and `s_blocks_count_lo`.
    let used_bytes = (field(0x150)? << 32 | field(0x4)?).saturating_mul(4096);
    let spare_bytes = image.seek(SeekFrom::End(0))?.saturating_sub(used_bytes);
    Ok(spare_bytes >= GROUP_MIN_BYTES
        || (spare_bytes > 0 && !used_bytes.is_multiple_of(GROUP_BYTES)))
}

fn superblock_field(image: &File, offset: u64) -> io::Result<u64> {
    let mut bytes = [0; 4];
    image.read_exact_at(&mut bytes, 1024 + offset)?;
    Ok(u32::from_le_bytes(bytes).into())
}

/// Whether the kernel has found damage in a mounted file system, and so refuses writes. The mount table does not show
/// that on every kernel. Never touches the file system.
pub(super) fn has_errors(device: &Path) -> bool {
    let attributes = Path::new("/sys/fs/ext4").join(device.file_name().unwrap_or_default());
    fs::read_to_string(attributes.join("errors_count")).is_ok_and(|count| count.trim() != "0")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn formatted(dir: &Path, size_mib: u64) -> (PathBuf, File) {
        let path = dir.join("image");
        let image = File::create_new(&path).unwrap();
        image.set_len(size_mib * MIB).unwrap();
        format_if_new(&path, &dir.join("scratch")).unwrap();
        (path, image)
    }

    #[test]
    fn only_an_image_that_never_held_data_is_formatted() {
        let interrupted = [&INCOMPLETE[..], &[7; 9000]].concat();
        let cases = [
            ("intact", 64, Vec::new(), false),
            ("the superblock is erased", 64, vec![0; 4096], false),
            ("the superblock is overwritten", 64, vec![7; 4096], false),
            ("the first groups are erased", 512, vec![0; 130 << 20], false),
            ("formatting was interrupted", 64, interrupted, true),
        ];
        for (name, size_mib, start, is_formatted) in cases {
            let dir = tempfile::tempdir().unwrap();
            let (path, image) = formatted(dir.path(), size_mib);
            image.write_all_at(&start, 0).unwrap();
            let (mut before, mut after) = ([0; 4096], [0; 4096]);
            image.read_exact_at(&mut before, 0).unwrap();
            format_if_new(&path, &dir.path().join("scratch")).unwrap();
            image.read_exact_at(&mut after, 0).unwrap();
            assert_eq!(before != after, is_formatted, "{name}");
            assert!(!is_new(&image, size_mib * MIB).unwrap(), "{name}");
            if is_formatted || start.is_empty() {
                run(command("e2fsck -f -n").arg(&path)).expect(name);
            }
        }
    }

    #[test]
    fn growth_is_not_repeated_for_space_that_cannot_be_used() {
        let dir = tempfile::tempdir().unwrap();
        let (path, image) = formatted(dir.path(), 64);
        for (size_mib, grows) in [(64, false), (65, true), (129, true), (130, false), (136, true)] {
            image.set_len(size_mib * MIB).unwrap();
            assert_eq!(has_room(&path).unwrap(), grows, "{size_mib}");
            grow_offline(&path).unwrap();
            assert!(!has_room(&path).unwrap(), "{size_mib}");
        }
    }

    #[test]
    fn the_directory_for_pods_must_not_be_a_link() {
        let dir = tempfile::tempdir().unwrap();
        assert!(data_dir(dir.path()).is_err());
        std::os::unix::fs::symlink(dir.path(), dir.path().join(DATA)).unwrap();
        assert!(data_dir(dir.path()).is_err());
    }
}
