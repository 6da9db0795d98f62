//! The volume process: serves one copy from its directory, and obeys the agent. It never needs the agent to keep
//! serving, and never acts on a placement before that is on disk.

mod fuse;
mod image;
mod link;
mod probe;
mod read;
mod record;
mod snapshot;
mod tls;
mod volume;

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use skiff_api::volume::history::History;
use skiff_api::volume::replication::{Assignment, ImageId, RunId};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::{Instant, sleep};

use self::image::{Files, Image};
use self::record::{Record, RecordFile, SharedRecord};
use self::volume::Volume;
use crate::control::{
    CONTROL_SOCKET, Desired, PEER_SOCKET, Status, blocking, socket_path, write_line,
};
use crate::protocol::{Disk as _, Replica, Sizes, Stored, TICK};

/// The longest time between two statuses. The agent takes a longer silence for a frozen process.
const HEARTBEAT: Duration = Duration::from_secs(1);

/// Serves the copy in `dir`, until that directory is deleted.
///
/// # Errors
/// Another process serves it, or the sockets cannot be created.
pub fn run(dir: &Path) -> io::Result<()> {
    let mut pid = open_private(&dir.join("pid"))?;
    pid.try_lock().map_err(|_| io::Error::other("another process serves this volume"))?;
    // Overwrite in place, and go on without it: a volume must also start on a full disk.
    let text = std::process::id().to_string();
    pid.write_all(text.as_bytes()).and_then(|()| pid.set_len(text.len() as u64)).ok();
    // The kernel frees memory by writing through this process, so it must not kill it or make it wait for those writes.
    fs::write("/proc/self/oom_score_adj", "-1000").ok();
    if let Err(error) = rustix::process::configure_io_flusher_behavior(true) {
        tracing::warn!(%error, "cannot set PR_SET_IO_FLUSHER; the volume may be restarted when memory runs out");
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let deleted = async {
        while pid.metadata()?.nlink() > 0 {
            sleep(HEARTBEAT).await;
        }
        Ok(())
    };
    let outcome = runtime.block_on(async {
        tokio::select! {
            outcome = serve(dir) => outcome,
            outcome = deleted => outcome,
        }
    });
    runtime.shutdown_background();
    outcome
}

/// Opens or creates a file that only its owner may read.
fn open_private(path: &Path) -> io::Result<File> {
    use std::os::unix::fs::OpenOptionsExt as _;
    let mut options = File::options();
    options.read(true).write(true).create(true).mode(0o600).open(path)
}

fn listen(dir: &Path, name: &str) -> io::Result<UnixListener> {
    fs::remove_file(dir.join(name)).ok();
    UnixListener::bind(socket_path(&File::open(dir)?, name))
}

async fn serve(dir: &Path) -> io::Result<()> {
    let listener = listen(dir, CONTROL_SOCKET)?;
    let mut process = Process { dir: dir.into(), build: None, copy: None };
    loop {
        if let Ok((agent, _)) = listener.accept().await {
            process.obey(agent).await.ok();
        } else {
            sleep(TICK).await;
        }
        if let Some(copy) = &process.copy {
            copy.volume.with(|core| core.replica.disk().snapshot = None);
        }
    }
}

struct Process {
    dir: PathBuf,
    build: Option<String>,
    copy: Option<LocalCopy>,
}

struct LocalCopy {
    volume: Volume,
    files: Arc<Files>,
    /// The newest assignment in the record.
    assignment: Assignment,
    record: Arc<SharedRecord>,
    /// Created on first use, since a secondary rarely needs it.
    mount: Option<fuse::Mount>,
}

impl Process {
    /// Serves one agent until it disconnects. Each pass retries whatever has failed.
    async fn obey(&mut self, agent: UnixStream) -> io::Result<()> {
        let (reader, mut writer) = agent.into_split();
        let mut lines = BufReader::new(reader).lines();
        let parse =
            |line: Option<String>| serde_json::from_str::<Desired>(&line.unwrap_or_default());
        let mut desired = parse(lines.next_line().await?)?;
        let mut sent = (Status::default(), Instant::now());
        loop {
            let status = self.reconcile(&desired).await;
            if status != sent.0 || sent.1.elapsed() >= HEARTBEAT {
                write_line(&mut writer, &status).await?;
                sent = (status, Instant::now());
            }
            tokio::select! {
                line = lines.next_line() => desired = parse(line?)?,
                () = sleep(TICK) => {}
            }
        }
    }

    async fn reconcile(&mut self, desired: &Desired) -> Status {
        let build = self.build.get_or_insert_with(|| desired.build.clone()).clone();
        let copy = self.copy.take().map_or_else(|| LocalCopy::start(&self.dir, desired), Ok);
        let mut status = Status { serial: desired.serial, build, ..Status::default() };
        match copy {
            Ok(copy) => self.copy.insert(copy).reconcile(&self.dir, desired, &mut status).await,
            Err(error) => {
                status.report.is_failed = true;
                status.report.problem =
                    Some(format!("cannot open {}: {error}", self.dir.display()));
            }
        }
        status
    }
}

impl LocalCopy {
    fn start(dir: &Path, desired: &Desired) -> io::Result<Self> {
        let data = image::open_synced(&dir.join("image"))?;
        let size_bytes = data.metadata()?.len();
        let (record_file, stored) = RecordFile::open(&dir.join("record"))?;
        let mut record = match stored {
            Some(record) if record.describes(&desired.node, size_bytes) => record,
            // The image is new, was deleted or truncated, or has lost its record. With a new id it is not in sync.
            stored => {
                let assignment =
                    stored.map(|record| record.assignment).or_else(|| desired.assignment.clone());
                let assignment = assignment
                    .ok_or_else(|| io::Error::other("the leader has not assigned this volume"))?;
                Record {
                    image: ImageId(rand::random()),
                    assignment,
                    has_map: false,
                    history: History::default(),
                }
            }
        };
        let image = Image::new(data, dir, record.has_map)?;
        record.has_map = image.has_map();
        // Also a record that was read may be only in the page cache.
        record_file.save(&record)?;
        let mut directories = dir.ancestors().take(3).filter(|dir| dir.exists());
        directories.try_for_each(|dir| File::open(dir)?.sync_all())?;
        let files = Arc::clone(&image.files);
        let assignment = record.assignment.clone();
        let stored = Stored {
            image: record.image,
            placement: assignment.placement.clone(),
            history: record.history.clone(),
        };
        let run = RunId(rand::random());
        let replica = Replica::new(&desired.node, run, stored, image, Sizes::REAL);
        let record = Arc::new(SharedRecord::new(record_file, record));
        let peers = listen(dir, PEER_SOCKET)?;
        let volume = Volume::start(replica, Arc::clone(&record))?;
        tokio::spawn(link::accept_all(peers, volume.clone()));
        tokio::spawn(probe::watch(dir.join("record"), volume.clone()));
        Ok(Self { volume, files, assignment, record, mount: None })
    }

    async fn reconcile(&mut self, dir: &Path, desired: &Desired, status: &mut Status) {
        if let Some(assignment) = &desired.assignment
            && let Err(error) = self.store(assignment).await
        {
            self.volume.with(|core| core.replica.fail(&error));
        }
        let mut problem = self.reserve().await.err().map(|error| error.to_string());
        if self.mount.is_none() && (desired.open == Some(true) || desired.snapshot.is_some()) {
            match fuse::Mount::new(self.volume.clone()) {
                Ok(mount) => self.mount = Some(mount),
                Err(error) => {
                    problem = Some(format!("cannot mount FUSE: {error}; run `skiff doctor`"))
                }
            }
        }
        let assignment = &self.assignment;
        self.volume.with(|core| {
            if desired.damaged.is_some() && desired.damaged == core.opened {
                core.replica
                    .fail(&io::Error::other("its file system is damaged, and became read-only"));
            }
            core.credentials.update(&desired.key, assignment);
            core.replica.assign(assignment.placement.clone());
            if desired.assignment.is_some() {
                core.replica.scrub(desired.scrub.as_ref());
            }
            if let Some(wants_open) = desired.open {
                core.replica.want_open(wants_open && self.mount.is_some());
            }
        });
        self.volume.with(|core| {
            status.report = core.replica.report();
            status.report.problem = status.report.problem.take().or(problem);
            if let Some(mount) = &self.mount {
                status.opened =
                    core.opened.map(|id| mount.opened(id, core.replica.placement().size_bytes));
                let snapshot =
                    core.hold_snapshot(desired.snapshot, dir).map_err(|error| error.to_string());
                status.snapshot = desired.snapshot.map(|id| snapshot.map(|()| mount.path(id)));
            }
        });
    }

    async fn store(&mut self, assignment: &Assignment) -> io::Result<()> {
        let (new, old) = (&assignment.placement, &self.assignment.placement);
        if new.version > old.version || (new == old && *assignment != self.assignment) {
            tracing::info!(volume = assignment.name, placement = ?new, "the placement has changed");
            let record = Arc::clone(&self.record);
            let saved = assignment.clone();
            blocking(move || record.change(|record| record.assignment = saved)).await?;
            self.assignment = assignment.clone();
        }
        Ok(())
    }

    /// Reserves the volume's current size first, so that an expansion that does not fit leaves the copy usable.
    async fn reserve(&self) -> io::Result<()> {
        let assignment = &self.assignment;
        for wanted in [assignment.placement.size_bytes, assignment.reserve_bytes] {
            let reserved = self.volume.with(|core| core.replica.disk().size_bytes);
            if wanted > reserved {
                let files = Arc::clone(&self.files);
                let synced = blocking(move || {
                    files.reserve(reserved, wanted).map(|()| files.data.sync_all())
                })
                .await?;
                self.volume.with(|core| match synced {
                    Ok(()) => core.replica.disk().size_bytes = wanted,
                    Err(error) => core.replica.fail(&error),
                });
            }
        }
        Ok(())
    }
}
