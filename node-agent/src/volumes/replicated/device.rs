//! Loop devices and their mounts. Mounting, syncing and unmounting run in child processes: they cannot be interrupted
//! while a volume waits for its peer, and a thread in that state would keep the agent from exiting.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Seek as _, SeekFrom};
use std::os::unix::fs::DirBuilderExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use crate::host::ignore_not_found;
use crate::network::program::find;

/// The programs that a node needs, each with its Debian package.
const PROGRAMS: [(&str, &str); 7] = [
    ("losetup", "mount"),
    ("mount", "mount"),
    ("umount", "mount"),
    ("sync", "coreutils"),
    ("mke2fs", "e2fsprogs"),
    ("e2fsck", "e2fsprogs"),
    ("resize2fs", "e2fsprogs"),
];
/// How long an unmounted device may stay in use, as by a container that is exiting.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between checks whether the kernel has released a device.
const RELEASE_POLL: Duration = Duration::from_millis(20);
/// FUSE may ignore a new size that arrives during a write, so growing a device can take several attempts.
const GROW_ATTEMPTS: usize = 100;
/// The most words of a program's output that an error quotes.
const WORDS_MAX: usize = 60;

/// What this machine lacks for replicated volumes, with the remedy.
#[must_use]
pub fn missing_prerequisite() -> Option<String> {
    let mut devices = [("/dev/fuse", "fuse"), ("/dev/loop-control", "loop")].into_iter();
    if let Some((path, module)) = devices.find(|(path, _)| !Path::new(path).exists()) {
        return Some(format!("{path} is missing; run `modprobe {module}`"));
    }
    let (program, package) = PROGRAMS.iter().find(|(name, _)| find(name).is_none())?;
    Some(format!("{program} is missing; run `apt-get install {package}`"))
}

/// A program with the options in `line`. It has its own process group, so that Ctrl-C does not interrupt it.
pub(super) fn command(line: &str) -> Command {
    let mut words = line.split(' ');
    let name = words.next().unwrap_or_default();
    let mut command =
        skiff_util::systemd::command(find(name).unwrap_or_else(|| name.into())).into_std();
    command.args(words).env("LC_ALL", "C").stdin(Stdio::null()).process_group(0);
    command
}

/// Runs a program, and returns its output. It has no timeout, because a volume may wait for any length of time.
pub(super) fn run(command: &mut Command) -> io::Result<String> {
    let why = match command.output() {
        Ok(output) if output.status.success() => {
            return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
        }
        Ok(output) => quote(&output),
        Err(error) => error.to_string(),
    };
    Err(io::Error::other(format!("{} failed: {why}", command.get_program().display())))
}

/// The start of what a program printed, in one line.
pub(super) fn quote(output: &Output) -> String {
    let text = String::from_utf8_lossy(&output.stderr) + String::from_utf8_lossy(&output.stdout);
    text.split_whitespace().take(WORDS_MAX).collect::<Vec<_>>().join(" ")
}

/// A loop device. The kernel removes it once it is neither open nor mounted, so a crash of the agent leaves none.
#[derive(Debug)]
pub(super) struct Device {
    pub(super) path: PathBuf,
    _open: File,
}

impl Device {
    /// Creates the only device for a file. Two devices would have separate caches.
    pub(super) fn attach(file: &Path) -> io::Result<Self> {
        release(file)?;
        // Refreshes the cached size; see `grow`.
        fs::metadata(file)?;
        let path = PathBuf::from(run(command("losetup --find --show --direct-io=on").arg(file))?);
        let open = File::open(&path);
        // For a device that is open, this only requests the removal.
        run(command("losetup --detach").arg(&path))?;
        Ok(Self { path, _open: open? })
    }

    /// Mounts the device at a new directory, which only root can reach.
    pub(super) fn mount(&self, at: &Path, options: &str) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(at)?;
        // `errors` overrides the superblock, which could ask for a kernel panic.
        let line =
            format!("mount -n -t ext4 -o nosuid,nodev,nodiscard,errors=remount-ro,{options}");
        run(command(&line).arg(&self.path).arg(at)).map(drop)
    }
}

/// The name of the file behind a loop device.
pub(super) fn backing_file(device: &Path) -> Option<PathBuf> {
    let attributes = Path::new("/sys/block").join(device.file_name()?);
    let text = fs::read_to_string(attributes.join("loop/backing_file")).ok()?;
    let path = text.trim_end().trim_end_matches(" (deleted)").trim_end_matches("//deleted");
    Path::new(path).file_name().map(PathBuf::from)
}

/// Whether `device` presents `file`. Names are enough, because they contain a random id.
pub(super) fn presents(device: &Path, file: &Path) -> bool {
    backing_file(device).is_some_and(|name| file.ends_with(name))
}

/// Waits until no loop device presents `file`.
pub(super) fn release(file: &Path) -> io::Result<()> {
    for entry in fs::read_dir("/sys/block")? {
        let device = Path::new("/dev").join(entry?.file_name());
        // While the device is open, its number cannot go to another file.
        if presents(&device, file)
            && let Ok(_open) = File::open(&device)
            && presents(&device, file)
        {
            run(command("losetup --detach").arg(&device)).ok();
        }
        let began = Instant::now();
        while presents(&device, file) {
            if began.elapsed() > RELEASE_TIMEOUT {
                return Err(io::Error::other(format!("{} is still in use", device.display())));
            }
            #[expect(clippy::disallowed_methods, reason = "sysfs does not notify of this change")]
            std::thread::sleep(RELEASE_POLL);
        }
    }
    Ok(())
}

/// Makes a device as large as its file has become.
pub(super) fn grow(device: &Path, file: &Path, size_bytes: u64) -> io::Result<()> {
    for _ in 0..GROW_ATTEMPTS {
        // Older kernels give the device the file's cached size, which this refreshes.
        fs::metadata(file)?;
        run(command("losetup --set-capacity").arg(device))?;
        if File::open(device)?.seek(SeekFrom::End(0))? >= size_bytes {
            return Ok(());
        }
    }
    Err(io::Error::other(format!("{} keeps its old size", device.display())))
}

/// The device that is mounted at a path without white space. Never touches the file system.
pub(super) fn mounted_at(at: &Path) -> io::Result<Option<PathBuf>> {
    let table = fs::read("/proc/thread-self/mounts")?;
    Ok(String::from_utf8_lossy(&table).lines().find_map(|line| {
        let mut fields = line.split(' ');
        let device = fields.next()?;
        (OsStr::new(fields.next()?) == at).then(|| device.into())
    }))
}

/// Writes a file system's cached data to its device.
pub(super) fn sync(at: &Path) -> io::Result<()> {
    run(command("sync -f").arg(at)).map(drop)
}

/// Unmounts a path, and removes it. The removal also ends the copies of the mount in other mount namespaces.
pub(super) fn unmount(at: &Path) -> io::Result<()> {
    if mounted_at(at)?.is_some() {
        // This fails if the volume has failed, which must not prevent the unmount.
        sync(at).ok();
        run(command("umount -n --lazy --no-canonicalize").arg(at))?;
    }
    ignore_not_found(fs::remove_dir(at))
}
