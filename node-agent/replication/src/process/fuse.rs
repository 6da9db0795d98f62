//! Presents the open volume and its snapshot as FUSE files, whose inode numbers are their ids. The mount is attached
//! nowhere and is reached through `/proc`, so it never outlives the process or blocks a walk of the data directory.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use fuser::{Errno, FileAttr, FileHandle, FileType, INodeNo, LockOwner, OpenFlags, Request};
use rustix::mount::{self, FsMountFlags, FsOpenFlags, MountAttrFlags};

use super::read::{Read, Reader};
use super::snapshot;
use super::volume::{Core, Reply, Volume};
use crate::control::Opened;
use crate::protocol::{Integrity, MAX_WRITE_BYTES, fits};

/// A file's name is this prefix and its id in hex. `losetup --list` shows it.
const PREFIX: &str = "skiff-volume-";
/// The size of the buffer into which fuser reads requests.
const FUSER_BUFFER_BYTES: usize = (16 << 20) + 4096;

pub(super) struct Mount {
    root: PathBuf,
    _mount: OwnedFd,
}

impl Mount {
    pub(super) fn new(volume: Volume) -> io::Result<Self> {
        let device = File::options().read(true).write(true).open("/dev/fuse")?;
        let context = mount::fsopen("fuse", FsOpenFlags::FSOPEN_CLOEXEC)?;
        let descriptor = device.as_raw_fd().to_string();
        for (key, value) in [
            ("source", "skiff"),
            ("fd", &descriptor),
            ("rootmode", "40700"),
            ("user_id", "0"),
            ("group_id", "0"),
        ] {
            mount::fsconfig_set_string(&context, key, value)?;
        }
        // The loop device may act for any user's process. The files' mode keeps those users from opening them.
        mount::fsconfig_set_flag(&context, "allow_other")?;
        mount::fsconfig_set_flag(&context, "default_permissions")?;
        mount::fsconfig_create(&context)?;
        let mount = mount::fsmount(
            &context,
            FsMountFlags::FSMOUNT_CLOEXEC,
            MountAttrFlags::MOUNT_ATTR_NOATIME,
        )?;
        let files = Files { reader: Reader::new(volume.clone()), volume: volume.clone() };
        let session = fuser::Session::from_fd(
            files,
            device.into(),
            fuser::SessionACL::All,
            fuser::Config::default(),
        )?;
        // fuser has freed the buffer of its handshake, and is about to allocate another. Reused memory would be cleared,
        // and so become resident, whereas fresh memory is touched only as far as requests reach.
        let placeholder = std::hint::black_box(Vec::<u8>::with_capacity(FUSER_BUFFER_BYTES));
        std::thread::Builder::new().name("fuse".into()).spawn(move || {
            let _placeholder = placeholder;
            let error = session
                .run()
                .err()
                .unwrap_or_else(|| io::Error::other("the FUSE connection was aborted"));
            volume.with(|core| core.replica.fail(&error));
        })?;
        let process = Path::new("/proc").join(fs::read_link("/proc/self")?);
        Ok(Self { root: process.join(format!("fd/{}", mount.as_raw_fd())), _mount: mount })
    }

    pub(super) fn path(&self, id: u64) -> PathBuf {
        self.root.join(format!("{PREFIX}{id:016x}"))
    }

    pub(super) fn opened(&self, id: u64, size_bytes: u64) -> Opened {
        Opened { file: self.path(id), id, size_bytes }
    }
}

struct Files {
    volume: Volume,
    reader: Reader,
}

fn attributes(ino: INodeNo, size: u64) -> FileAttr {
    let (kind, perm) = if ino == INodeNo::ROOT {
        (FileType::Directory, 0o700)
    } else {
        (FileType::RegularFile, 0o600)
    };
    FileAttr {
        ino,
        size,
        blocks: size / 512,
        atime: UNIX_EPOCH,
        mtime: UNIX_EPOCH,
        ctime: UNIX_EPOCH,
        crtime: UNIX_EPOCH,
        kind,
        perm,
        nlink: 1,
        uid: 0,
        gid: 0,
        rdev: 0,
        flags: 0,
        blksize: 4096,
    }
}

fn write_snapshot(core: &mut Core, id: u64, offset: u64, data: &[u8]) -> Option<()> {
    let size_bytes = core.snapshot(id)?.size_bytes;
    if !fits(offset, data.len(), size_bytes) {
        return None;
    }
    for chunk in snapshot::chunks_of(offset, data.len()) {
        // After a crash, this recomputes the checksums against which the snapshot verifies what it preserves.
        core.replica.read(chunk, 1, Integrity::Damaged).ok()?;
    }
    core.snapshot(id)?.write(offset, data).ok()
}

impl fuser::Filesystem for Files {
    fn init(&mut self, _: &Request, config: &mut fuser::KernelConfig) -> io::Result<()> {
        // With this, the loop device has up to 16 requests in flight. Without it, they only take longer.
        config.add_capabilities(fuser::InitFlags::FUSE_ASYNC_DIO).ok();
        let limited = config.set_max_write(MAX_WRITE_BYTES);
        limited.map(drop).map_err(|_| io::ErrorKind::InvalidInput.into())
    }

    fn lookup(&self, _: &Request, _: INodeNo, name: &OsStr, reply: fuser::ReplyEntry) {
        let find = || {
            let id = u64::from_str_radix(name.to_str()?.strip_prefix(PREFIX)?, 16).ok()?;
            Some(attributes(INodeNo(id), self.volume.with(|core| core.size_of(id))?))
        };
        match find() {
            Some(attributes) => reply.entry(&Duration::ZERO, &attributes, fuser::Generation(0)),
            None => reply.error(Errno::ENOENT),
        }
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: fuser::ReplyAttr) {
        // A file that is no longer valid keeps a size. An empty one would read as zeros through the page cache.
        let size = self.volume.with(|core| {
            core.size_of(ino.0).unwrap_or_else(|| core.replica.placement().size_bytes)
        });
        reply.attr(&Duration::ZERO, &attributes(ino, size));
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: fuser::ReplyOpen) {
        reply.opened(
            FileHandle(0),
            fuser::FopenFlags::FOPEN_DIRECT_IO | fuser::FopenFlags::FOPEN_NOFLUSH,
        );
    }

    fn read(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        length: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: fuser::ReplyData,
    ) {
        let id = ino.0;
        self.reader.answer(Read { id, offset, length }, reply);
    }

    fn write(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        data: &[u8],
        _: fuser::WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: fuser::ReplyWrite,
    ) {
        let length = u32::try_from(data.len()).unwrap_or(u32::MAX);
        self.volume.with(|core| {
            if core.opened == Some(ino.0) {
                let request = core.request(Reply::Write(reply, length));
                core.replica.write(request, offset, Bytes::copy_from_slice(data));
            } else if write_snapshot(core, ino.0, offset, data).is_some() {
                reply.written(length);
            } else {
                reply.error(Errno::EIO);
            }
        });
    }

    fn fsync(&self, _: &Request, ino: INodeNo, _: FileHandle, _: bool, reply: fuser::ReplyEmpty) {
        self.volume.with(|core| {
            if core.opened == Some(ino.0) {
                let request = core.request(Reply::Flush(reply));
                core.replica.flush(request);
            } else if core.snapshot(ino.0).is_some() {
                reply.ok();
            } else {
                reply.error(Errno::EIO);
            }
        });
    }
}
