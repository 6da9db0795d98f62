//! Mounts replicated volumes: ext4 on a loop device on the volume process's file. The kernel's mount table is the state,
//! so mounts outlive the agent. Each volume has its own lock and threads, so one that hangs never delays another.

mod device;
mod ext4;
mod flusher;
mod transfer;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fs, io};

use ring::digest::{SHA256, digest};
use skiff_api::volume::flush::Answer;
use skiff_api::volume::is_directory_name;
use skiff_api::volume::replication::FOLDER;
use skiff_replication::{Opened, Supervisor};
use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, sleep, timeout};

use self::device::Device;
pub use self::device::missing_prerequisite;
use self::flusher::Flusher;
pub use self::flusher::run_flusher;
pub(super) use self::transfer::TemporaryMount;
use super::Unusable;
use crate::host::ignore_not_found;
use crate::runtime::MountNamespace;

/// How long a caller waits for a volume before it reports the wait. The operation continues.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// How long a pod waits for the node's copy to be created, or for a failed mount to be removed.
const SETTLE_MAX: Duration = Duration::from_secs(5);
/// Interval between checks during that time.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The replicated volumes of a node.
#[derive(Debug)]
pub(crate) struct Replicated {
    pub(crate) supervisor: Supervisor,
    data_dir: PathBuf,
    /// The `skiff` binary.
    program: PathBuf,
    attachments: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<Attachment>>>>,
    /// The last measured usage of each volume.
    used_bytes: Mutex<BTreeMap<String, u64>>,
    is_shutting_down: AtomicBool,
}

/// What the agent knows of one volume.
#[derive(Debug, Default)]
pub(crate) struct Attachment {
    pub(crate) name: String,
    mount_point: PathBuf,
    program: PathBuf,
    /// The pods that have asked for the volume, by uid, with the time.
    pub(crate) pods: BTreeMap<String, Instant>,
    /// Whether the mount and the pods of an earlier agent have been looked up.
    pub(crate) is_adopted: bool,
    /// Whether the volume is known to be unmounted and closed.
    pub(crate) is_closed: bool,
    /// The name of the mounted file.
    pub(crate) mounted: Option<PathBuf>,
    /// Runs while the volume is mounted.
    flusher: Option<Flusher>,
    /// The mounted loop device.
    device: Option<PathBuf>,
    /// The size to which the mounted file system was last asked to grow.
    pub(crate) size_bytes: u64,
    /// A device that could not be mounted. It is kept, so that an administrator can repair the file system.
    unmounted: Option<Device>,
}

/// Exclusive access to a volume. It moves to the thread that works on the volume, so that cancellation cannot release it.
pub(crate) type Locked = OwnedMutexGuard<Attachment>;

/// The directory of an agent's mounts. It is outside the data directory, so that deleting that cannot delete files on the
/// other copies.
pub(super) fn mount_root(data_dir: &Path) -> PathBuf {
    let normal: PathBuf = data_dir.components().collect();
    let hash = hex::encode(digest(&SHA256, normal.as_os_str().as_encoded_bytes()));
    format!("/run/skiff-volumes-{hash:.12}").into()
}

/// The directory that a volume's pods see.
pub(super) fn pod_dir(data_dir: &Path, name: &str) -> PathBuf {
    mount_root(data_dir).join(name).join(ext4::DATA)
}

fn entries(dir: &Path) -> impl Iterator<Item = String> + use<> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok())
}

/// The directories of the copies in a data directory.
pub(crate) fn copies(data_dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let root = data_dir.join(FOLDER);
    entries(&root).map(move |name| root.join(name))
}

/// Unmounts all volumes of an agent whose containers are gone.
pub(crate) async fn unmount_all(data_dir: &Path, limit: Duration) -> io::Result<()> {
    let root = mount_root(data_dir);
    let unmounted = on_thread(move || {
        entries(&root).try_for_each(|name| device::unmount(&root.join(name)))?;
        ignore_not_found(fs::remove_dir(root))
    });
    timeout(limit, unmounted).await?
}

/// Runs blocking work. Unlike with `spawn_blocking`, the runtime does not wait for it when the agent exits.
async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (sender, outcome) = tokio::sync::oneshot::channel();
    std::thread::Builder::new().spawn(move || drop(sender.send(work())))?;
    outcome.await.map_err(io::Error::other)?
}

async fn bounded<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let why = "the volume is being checked, filled or unmounted, or waits for its other copy; see `skiff volume ls`";
    timeout(WAIT_MAX, work).await.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, why))?
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Replicated {
    /// Takes over the volumes of an earlier agent, and removes the mounts of its unfinished transfers.
    pub(crate) fn new(data_dir: &Path, program: &Path, supervisor: Supervisor) -> Self {
        let this = Self {
            supervisor,
            data_dir: data_dir.into(),
            program: program.into(),
            attachments: Mutex::default(),
            used_bytes: Mutex::default(),
            is_shutting_down: AtomicBool::new(false),
        };
        let root = mount_root(data_dir);
        for name in entries(&root).chain(entries(&data_dir.join(FOLDER))) {
            if is_directory_name(&name) {
                this.attachment(&name);
            } else {
                let left = root.join(name);
                tokio::spawn(on_thread(move || device::unmount(&left)));
            }
        }
        this
    }

    fn attachment(&self, name: &str) -> Arc<tokio::sync::Mutex<Attachment>> {
        let new = || Attachment {
            name: name.into(),
            mount_point: mount_root(&self.data_dir).join(name),
            program: self.program.clone(),
            ..Attachment::default()
        };
        let mut all = locked(&self.attachments);
        Arc::clone(all.entry(name.into()).or_insert_with(|| Arc::new(new().into())))
    }

    /// The names of the volumes that may be open. Forgets the others.
    pub(crate) fn active(&self) -> Vec<String> {
        let mut all = locked(&self.attachments);
        all.retain(|_, volume| {
            Arc::get_mut(volume).is_none_or(|unused| !unused.get_mut().is_closed)
        });
        all.keys().cloned().collect()
    }

    pub(crate) async fn lock(&self, name: &str) -> Locked {
        self.attachment(name).lock_owned().await
    }

    /// `None` while an operation on the volume is running.
    pub(crate) fn try_lock(&self, name: &str) -> Option<Locked> {
        self.attachment(name).try_lock_owned().ok()
    }

    /// Flushes what a pod has written to a volume.
    pub(crate) async fn flush(&self, name: &str, uid: &str) -> Answer {
        let Some(volume) = locked(&self.attachments).get(name).cloned() else {
            return Answer::Failed;
        };
        let volume = volume.lock().await;
        let flushed = match &volume.flusher {
            // A pod that has lost its mount is not among those of a later one.
            Some(flusher) if volume.pods.contains_key(uid) => flusher.ask(),
            _ if volume.is_adopted => return Answer::Failed,
            _ => return Answer::Later,
        };
        drop(volume);
        flushed.await
    }

    /// Refuses further mounts.
    pub(crate) fn begin_shutdown(&self) {
        self.is_shutting_down.store(true, Ordering::Relaxed);
    }

    async fn open(&self, volume: &mut Locked) -> io::Result<Opened> {
        if self.is_shutting_down.load(Ordering::Relaxed) {
            return Err(io::Error::other("the host is shutting down"));
        }
        volume.is_closed = false;
        self.supervisor.open(&volume.name).await
    }

    fn scratch(&self, name: &str) -> PathBuf {
        self.data_dir.join(FOLDER).join(name).join("format")
    }

    /// Mounts a volume for a pod, unless it is mounted. Returns whether the pod had it before.
    pub(crate) async fn attach(
        &self,
        name: &str,
        uid: &str,
        space: &MountNamespace,
    ) -> io::Result<bool> {
        let until = Instant::now() + SETTLE_MAX;
        let mut had_it = true;
        loop {
            let attempt = async {
                let mut volume = self.lock(name).await;
                had_it &= volume.pods.insert(uid.into(), Instant::now()).is_some();
                let opened = self.open(&mut volume).await?;
                let (space, scratch) = (space.clone(), self.scratch(name));
                on_thread(move || volume.mount(&opened, &scratch, &space)).await
            };
            let is_transient =
                |kind| matches!(kind, io::ErrorKind::NotFound | io::ErrorKind::ResourceBusy);
            match bounded(attempt).await {
                Err(error) if is_transient(error.kind()) && Instant::now() < until => {
                    sleep(POLL_INTERVAL).await
                }
                outcome => return outcome.map(|()| had_it),
            }
        }
    }

    /// Unmounts and closes a volume, so that another node can take over without a resync.
    pub(crate) async fn detach(&self, volume: Locked, space: MountNamespace) -> io::Result<()> {
        let opened = self.supervisor.status(&volume.name).and_then(|status| status.opened);
        let mut volume = with_volume(volume, move |volume| {
            volume.unmount(&space)?;
            // The data is synced, and whatever still has the file system open gets errors from now on.
            if let Some(Err(error)) = opened.map(|opened| device::release(&opened.file)) {
                tracing::warn!(volume = volume.name, %error, "closing a replicated volume that is in use outside pods");
            }
            Ok(())
        })
        .await?;
        self.supervisor.close(&volume.name).await?;
        volume.is_closed = true;
        Ok(())
    }

    /// Deletes this node's copy.
    pub(crate) async fn remove(&self, name: &str) -> io::Result<()> {
        self.supervisor.remove(name).await?;
        locked(&self.used_bytes).remove(name);
        Ok(())
    }
}

/// Runs one of [`Attachment`]'s blocking methods.
pub(crate) async fn with_volume(
    mut volume: Locked,
    work: impl FnOnce(&mut Attachment) -> io::Result<()> + Send + 'static,
) -> io::Result<Locked> {
    on_thread(move || work(&mut volume).map(|()| volume)).await
}

/// Makes a device ready for mounting.
fn prepare(device: &Device, scratch: &Path) -> io::Result<()> {
    ext4::format_if_new(&device.path, scratch)?;
    ext4::check(&device.path)?;
    if ext4::can_grow_online() {
        return Ok(());
    }
    ext4::grow_offline(&device.path)
}

impl Attachment {
    /// Whether the kernel has made the file system in this file read-only.
    pub(crate) fn is_damaged(&self, opened: &Opened) -> bool {
        self.device.as_ref().is_some_and(|device| {
            ext4::has_errors(device) && device::presents(device, &opened.file)
        })
    }

    /// Reads from the kernel what is mounted.
    pub(crate) fn inspect(&mut self, space: &MountNamespace) -> io::Result<()> {
        let device = space.enter(|| device::mounted_at(&self.mount_point))?;
        self.set_device(device.clone(), space)?;
        self.mounted = device.map(|device| device::backing_file(&device).unwrap_or(device));
        Ok(())
    }

    /// Records which device is mounted, and keeps a flusher for it.
    fn set_device(&mut self, device: Option<PathBuf>, space: &MountNamespace) -> io::Result<()> {
        if device != self.device {
            let mount = device.clone().map(|device| flusher::Mount {
                program: self.program.clone(),
                space: space.clone(),
                at: self.mount_point.clone(),
                device,
            });
            self.flusher = mount.map(Flusher::start).transpose()?;
            self.device = device;
        }
        Ok(())
    }

    fn mount(&mut self, opened: &Opened, scratch: &Path, space: &MountNamespace) -> io::Result<()> {
        self.inspect(space)?;
        match &self.mounted {
            Some(name) if opened.file.ends_with(name) => {}
            Some(_) => {
                let why =
                    "the volume has failed, and the containers that used it have not stopped yet";
                return Err(io::Error::new(io::ErrorKind::ResourceBusy, why));
            }
            None => {
                let kept =
                    self.unmounted.take().filter(|kept| device::presents(&kept.path, &opened.file));
                let device =
                    self.unmounted.insert(kept.map_or_else(|| Device::attach(&opened.file), Ok)?);
                prepare(device, scratch).map_err(|failure| {
                    let device = device.path.clone();
                    io::Error::other(Unusable::NotRepaired { failure, device })
                })?;
                space.enter(|| device.mount(&self.mount_point, "rw"))?;
                tracing::info!(volume = self.name, device = %device.path.display(), "mounted a replicated volume");
                let path = device.path.clone();
                self.set_device(Some(path), space)?;
                self.unmounted = None;
                self.mounted = opened.file.file_name().map(PathBuf::from);
                self.size_bytes = if ext4::can_grow_online() { 0 } else { opened.size_bytes };
            }
        }
        space.enter(|| ext4::data_dir(&self.mount_point)).map(drop)
    }

    pub(crate) fn unmount(&mut self, space: &MountNamespace) -> io::Result<()> {
        self.set_device(None, space)?;
        space.enter(|| device::unmount(&self.mount_point))?;
        if self.mounted.take().is_some() {
            tracing::info!(volume = self.name, "unmounted a replicated volume");
        }
        self.unmounted = None;
        self.pods.clear();
        Ok(())
    }

    /// Grows the mounted file system. After a failure, the next mount tries again.
    pub(crate) fn grow(&mut self, opened: &Opened, space: &MountNamespace) -> io::Result<()> {
        self.size_bytes = opened.size_bytes;
        let Some(device) = space.enter(|| device::mounted_at(&self.mount_point))? else {
            return Ok(());
        };
        device::grow(&device, &opened.file, opened.size_bytes)?;
        space.enter(|| ext4::grow_online(&device))
    }
}
