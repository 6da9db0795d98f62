//! Image volumes: each pod gets its own copy of the image's files, which is removed with the pod.
//!
//! The image is untrusted and is unpacked as root. Each path is resolved before it is written, so no symlink in the
//! image can cause a write outside the volume. Devices are skipped, and setuid and setgid bits are cleared.

use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use skiff_api::k8s_openapi::api::core::v1::Volume;
use tar::Entry;

use super::{VolumeError, Volumes, disk_error};
use crate::pod::DesiredPod;

/// The directories and files that Docker adds to every container if the image lacks them.
const ADDED_DIRECTORIES: [&str; 6] = ["dev", "dev/pts", "dev/shm", "etc", "proc", "sys"];
const ADDED_FILES: [&str; 6] =
    [".dockerenv", "dev/console", "etc/hostname", "etc/hosts", "etc/mtab", "etc/resolv.conf"];

impl Volumes {
    /// Unpacks the export of a container that was created from the volume's image. The volume's directory appears only
    /// when it is complete.
    ///
    /// # Errors
    /// The archive is truncated or escapes the volume, or a write failed.
    pub fn unpack(
        &self,
        pod: &DesiredPod,
        volume: &Volume,
        archive: impl Read,
    ) -> Result<(), VolumeError> {
        let dir = self.dir(pod, volume);
        unpack(archive, &dir).map_err(disk_error(&volume.name, "unpack the image below", &dir))
    }
}

fn unpack(archive: impl Read, dir: &Path) -> io::Result<()> {
    // This name cannot collide with a volume, since volume names have no dots.
    let draft = dir.with_extension("draft");
    crate::host::ignore_not_found(fs::remove_dir_all(&draft))?;
    fs::create_dir_all(&draft)?;
    fs::set_permissions(&draft, Permissions::from_mode(0o755))?;
    let mut archive = tar::Archive::new(archive);
    archive.set_preserve_ownerships(true);
    for entry in archive.entries()? {
        let mut entry = entry?;
        if is_of_image(&entry)? {
            entry.unpack_in(&draft)?;
        }
    }
    // Sync before the rename: once the directory exists, its content is never checked again, even after a power loss.
    rustix::fs::syncfs(File::open(&draft)?)?;
    fs::rename(&draft, dir)
}

/// Whether an entry belongs in the volume: it is not a device and was not added by Docker.
fn is_of_image(entry: &Entry<'_, impl Read>) -> io::Result<bool> {
    let path: PathBuf = entry.path()?.components().collect();
    let path = path.strip_prefix("/").unwrap_or(&path);
    let path = path.strip_prefix(".").unwrap_or(path);
    let is_one_of = |names: &[&str]| names.iter().any(|name| path == Path::new(name));
    let kind = entry.header().entry_type();
    let is_device = kind.is_character_special() || kind.is_block_special() || kind.is_fifo();
    let is_added = if kind.is_dir() {
        // Skipping these directories is safe: if the image has files in one, unpacking them creates it anyway.
        is_one_of(&ADDED_DIRECTORIES)
    } else {
        entry.size() == 0 && is_one_of(&ADDED_FILES)
    };
    Ok(!is_device && !is_added)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use tar::{Builder, EntryType, Header};

    use super::*;

    /// Builds a tar archive. Each entry is (path, entry type, link target or file content).
    fn archive(entries: &[(&str, EntryType, &str)]) -> Vec<u8> {
        let mut builder = Builder::new(Vec::new());
        for (path, kind, content) in entries {
            let mut header = Header::new_gnu();
            // Write the name into the header directly, because the builder rejects paths that escape the archive.
            let name = &mut header.as_gnu_mut().expect("as made").name;
            name[..path.len()].copy_from_slice(path.as_bytes());
            header.set_entry_type(*kind);
            header.set_mode(0o4755);
            header.set_uid(rustix::process::geteuid().as_raw().into());
            header.set_gid(rustix::process::getegid().as_raw().into());
            let is_link = matches!(kind, EntryType::Link | EntryType::Symlink);
            if is_link {
                header.set_link_name(content).expect("short");
            }
            let text = if is_link { "" } else { content };
            header.set_size(text.len() as u64);
            header.set_cksum();
            builder.append(&header, text.as_bytes()).expect("written");
        }
        builder.into_inner().expect("written")
    }

    #[test]
    fn a_volume_has_the_files_of_the_image_and_none_added_by_docker() {
        use EntryType::{Char, Directory, Link, Regular, Symlink};
        let home = tempfile::tempdir().expect("a directory");
        let dir = home.path().join("v");
        let archive = archive(&[
            (".dockerenv", Regular, ""),
            ("bin/", Directory, ""),
            ("bin/tool", Regular, "tool"),
            ("bin/same", Link, "bin/tool"),
            ("dev/", Directory, ""),
            ("dev/null", Char, ""),
            ("etc/", Directory, ""),
            ("etc/hostname", Regular, ""),
            ("etc/hosts", Regular, "its own"),
            ("etc/mtab", Symlink, "/proc/mounts"),
            ("lib", Symlink, "/usr/lib"),
            ("proc/", Directory, ""),
        ]);
        unpack(archive.as_slice(), &dir).expect("unpacked");
        let names = |path: &str| {
            let entries = fs::read_dir(dir.join(path)).expect("a folder");
            let mut names: Vec<_> = entries
                .map(|entry| entry.expect("read").file_name())
                .map(|name| name.into_string().expect("text"))
                .collect();
            names.sort();
            names.join(" ")
        };
        assert_eq!(names(""), "bin etc lib");
        assert_eq!(names("bin"), "same tool");
        assert_eq!(names("etc"), "hosts");
        let tool = fs::metadata(dir.join("bin/tool")).expect("there");
        assert_eq!((tool.mode() & 0o7777, tool.nlink()), (0o755, 2));
        assert_eq!(fs::read_dir(home.path()).expect("read").count(), 1, "no draft");
    }

    /// Tar entries as (path, entry type, link target or file content).
    type Entries<'a> = &'a [(&'a str, EntryType, &'a str)];

    #[test]
    fn nothing_is_written_outside_of_the_volume() {
        use EntryType::{Directory, Link, Regular, Symlink};
        let home = tempfile::tempdir().expect("a directory");
        let outside = home.path().join("outside");
        fs::create_dir(&outside).expect("made");
        fs::write(outside.join("secret"), "old").expect("written");
        let place = outside.to_str().expect("text");
        let secret = format!("{place}/secret");
        let cases: [(&str, Entries<'_>); 6] = [
            ("through a link", &[("a", Symlink, place), ("a/new", Regular, "x")]),
            ("a folder behind a link", &[("a", Symlink, place), ("a/b/", Directory, "")]),
            ("over a link to a file", &[("a", Symlink, &secret), ("a", Regular, "x")]),
            ("by steps up", &[("../outside/new", Regular, "x")]),
            ("from the root", &[(&secret, Regular, "x")]),
            ("a file of the machine", &[("a", Link, &secret), ("a", Regular, "x")]),
        ];
        for (name, entries) in cases {
            let dir = home.path().join("v");
            // The result is ignored: some archives are rejected, and the others are unpacked inside the volume.
            unpack(archive(entries).as_slice(), &dir).ok();
            let text = fs::read_to_string(&secret).expect("there");
            let count = fs::read_dir(&outside).expect("read").count();
            assert_eq!((text.as_str(), count), ("old", 1), "{name}");
            fs::remove_dir_all(&dir).ok();
        }
        let linked = archive(&[("a", Link, &secret)]);
        assert!(unpack(linked.as_slice(), &home.path().join("w")).is_err());
    }
}
