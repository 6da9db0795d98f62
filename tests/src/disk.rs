//! A small loop-mounted file system, for simulating a full disk or a power cut.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::skiff::run;

/// The ext4 commit interval. It is long, so that a power cut loses as much unsynced data as possible.
const COMMIT_SECONDS: u32 = 60;
const SNAPSHOT: &str = "snapshot.img";

/// A mounted file system, backed by an image file.
pub struct Disk {
    options: String,
    image: PathBuf,
    mount: PathBuf,
    // Dropped last, because it contains the mount point.
    temp_dir: tempfile::TempDir,
}

impl Disk {
    /// Creates and mounts an empty ext4 file system.
    ///
    /// # Panics
    /// Without root, the ext4 tools or loop devices.
    #[must_use]
    pub fn new(size_mb: u64) -> Self {
        // Reserve no blocks, so that the disk is full for root when it is full for other users.
        let mut mkfs = Command::new("mkfs.ext4");
        mkfs.args(["-q", "-F", "-m", "0"]);
        Self::made(size_mb, mkfs, format!("loop,commit={COMMIT_SECONDS}"))
    }

    /// Like [`Self::new`], with XFS.
    #[must_use]
    pub fn with_reflinks(size_mb: u64) -> Self {
        let mut mkfs = Command::new("mkfs.xfs");
        mkfs.args(["-q", "-m", "reflink=1"]);
        Self::made(size_mb, mkfs, "loop,nouuid".to_owned())
    }

    fn made(size_mb: u64, mut mkfs: Command, options: String) -> Self {
        let temp_dir = tempfile::tempdir().expect("a temporary directory");
        let image = temp_dir.path().join("disk.img");
        let file = fs::File::create(&image).expect("create the disk image");
        file.set_len(size_mb * 1024 * 1024).expect("set the disk image's size");
        run(mkfs.arg(&image)).ok();
        Self::mounted(image, temp_dir, options)
    }

    /// Simulates a power cut: mounts a copy of the disk's blocks, without the data that is still only in memory. Freeze
    /// the writer first, so that the copy is consistent.
    ///
    /// # Panics
    /// If copying or mounting fails.
    #[must_use]
    pub fn after_power_cut(&self) -> Self {
        let temp_dir = tempfile::tempdir().expect("a temporary directory");
        let image = temp_dir.path().join("disk.img");
        let copied = run(Command::new("cp").arg("--sparse=always").arg(&self.image).arg(&image));
        assert_eq!(copied.code, 0, "cp: {}", copied.err);
        Self::mounted(image, temp_dir, self.options.clone())
    }

    fn mounted(image: PathBuf, temp_dir: tempfile::TempDir, options: String) -> Self {
        let mount = temp_dir.path().join("mount");
        let disk = Self { options, image, mount, temp_dir };
        disk.mount();
        disk
    }

    /// Simulates a power cut in place: from now on, nothing that is only in memory reaches the disk.
    pub fn power_off(&self) {
        // This fails if the file system has shut down before.
        run(Command::new("xfs_io").args(["-x", "-c", "shutdown"]).arg(&self.mount));
        assert!(fs::write(self.mount.join("probe"), "").is_err(), "the file system has shut down");
    }

    /// Copies the disk's blocks at one instant, as a provider does.
    pub fn take_snapshot(&self) {
        self.freeze();
        let mut copy = Command::new("cp");
        copy.arg("--sparse=always").arg(&self.image);
        let copied = run(copy.arg(self.outside().join(SNAPSHOT)));
        self.thaw();
        copied.ok();
    }

    /// Makes the next [`Self::power_on`] mount the snapshot.
    pub fn restore_snapshot(&self) {
        fs::rename(self.outside().join(SNAPSHOT), &self.image).expect("restore the snapshot");
    }

    /// Makes all writes wait until [`Self::thaw`].
    pub fn freeze(&self) {
        run(Command::new("fsfreeze").arg("--freeze").arg(&self.mount)).ok();
    }

    /// Undoes [`Self::freeze`], if the disk is frozen.
    pub fn thaw(&self) {
        run(Command::new("fsfreeze").arg("--unfreeze").arg(&self.mount));
    }

    /// Makes the file system read-only as the kernel does after an error, until it is mounted again.
    pub fn abort(&self) {
        let options = ["-o", "remount,errors=remount-ro,abort"];
        run(Command::new("mount").args(options).arg(&self.mount));
        assert!(fs::write(self.mount.join("probe"), "").is_err(), "the file system is read-only");
    }

    /// Mounts the disk again after [`Self::power_off`]. The processes that used it must have been killed.
    pub fn power_on(&self) {
        run(Command::new("umount").arg("--lazy").arg(&self.mount)).ok();
        // This also unmounts it in other mount namespaces.
        fs::remove_dir(&self.mount).expect("remove the mount point");
        crate::wait::until("the disk is released", crate::cluster::PODS_MAX, || {
            let devices = run(Command::new("losetup").arg("--associated").arg(&self.image)).ok();
            devices.is_empty().then_some(()).ok_or(devices)
        });
        self.mount();
    }

    fn mount(&self) {
        fs::create_dir(&self.mount).expect("create the mount point");
        let done = run(Command::new("mount")
            .args(["-o", &self.options])
            .arg(&self.image)
            .arg(&self.mount));
        assert_eq!(done.code, 0, "mount: {}", done.err);
    }

    /// The mount point.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.mount
    }

    /// A temporary directory outside the mounted file system.
    #[must_use]
    pub fn outside(&self) -> &Path {
        self.temp_dir.path()
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Unmount lazily, so that a process left behind by a failed test cannot keep the mount.
        let done = run(Command::new("umount").arg("--lazy").arg(&self.mount));
        if done.code != 0 {
            eprintln!("umount {}: {}", self.mount.display(), done.err);
        }
    }
}
