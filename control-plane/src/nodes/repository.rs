//! Backup repositories, as a server uses them. A worker process performs each operation, so that its memory is returned
//! afterwards. Neither the password nor a key is ever sent to a node.

mod backend;
mod worker;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use serde::de::DeserializeOwned;
use skiff_api::image::record::Record;
use skiff_api::{Key, Kind};
use skiff_engine::controllers::storage::tasks::DataLocation;
use skiff_engine::policy::images::ready_nodes;
use skiff_repository::worker::{Job, Operation};
use skiff_repository::{BLOB_MAX, MasterKey};
pub(crate) use skiff_repository::{NewSnapshot, Pruned, Snapshot, Verified};
use tokio::sync::Mutex;

use super::images::copies;
use super::requests::Pipe;
use super::volumes::transfer::Transfer;
use super::{Caller, Nodes};
use crate::http::progress::Progress;
use worker::Workers;

/// The directory for the workers' cache and temporary files, in a server's data directory.
const CACHE: &str = "backup-cache";
/// Timeout for the backup of one volume, because a node could keep it open forever. The next attempt does not upload the
/// same data again.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// Held while a repository may be created. S3 would let two attempts overwrite each other.
static CREATING: Mutex<()> = Mutex::const_new(());

/// An unlocked repository. Its operations run one at a time, and dropping one's future cancels it. They fail with
/// `ResourceBusy` if a lock in the repository conflicts.
pub(crate) struct Repository {
    transfer: Transfer,
    workers: Arc<Workers>,
    key: MasterKey,
}

impl Repository {
    /// Fails with `NotFound` if there is no repository and none may be created, and with `PermissionDenied` if the
    /// password is wrong.
    pub(crate) async fn open(
        transfer: &Transfer,
        location: &str,
        password: &str,
        may_create: bool,
    ) -> io::Result<Self> {
        let invalid = |why| io::Error::other(format!("{location:?} is not a repository; it {why}"));
        let workers = Workers::new(transfer, &location.parse().map_err(invalid)?)?;
        let progress = Progress::new();
        let unlock = |may_create| {
            let job = Job::Unlock { password: password.into(), may_create };
            workers.run(job, Bytes::new(), None, &progress)
        };
        let key = match unlock(false).await {
            Err(error) if may_create && error.kind() == io::ErrorKind::NotFound => {
                let _creating = CREATING.lock().await;
                unlock(true).await
            }
            key => key,
        };
        let key = key.map_err(|error| {
            io::Error::new(error.kind(), format!("cannot open {location}: {error}"))
        })?;
        Ok(Self { transfer: transfer.clone(), workers, key: serde_json::from_slice(&key)? })
    }

    /// Whether an operation has found the repository to be append-only.
    pub(crate) fn refuses_deletions(&self) -> bool {
        self.workers.refuses_deletions()
    }

    async fn perform(
        &self,
        operation: Operation,
        body: Bytes,
        agent: Option<Pipe>,
        progress: &Progress,
    ) -> io::Result<Vec<u8>> {
        let cache = self.transfer.nodes.0.backup_cache.get();
        let cache = cache.ok_or_else(|| io::Error::other("the server has no data directory"))?;
        let job = Job::Perform(self.key.clone(), cache.clone(), operation);
        self.workers.run(job, body, agent, progress).await
    }

    /// Performs an operation that has no input.
    async fn ask(&self, operation: Operation, progress: &Progress) -> io::Result<Vec<u8>> {
        self.perform(operation, Bytes::new(), None, progress).await
    }

    /// Stores what an agent sends as a snapshot.
    async fn receive(
        &self,
        new: NewSnapshot,
        agent: Pipe,
        progress: &Progress,
    ) -> io::Result<Snapshot> {
        let running = self.perform(Operation::BackUp(new), Bytes::new(), Some(agent), progress);
        let late = |_| io::Error::other("the backup did not finish within a day");
        let result = tokio::time::timeout(BACKUP_TIMEOUT, Box::pin(running)).await;
        decode(&result.map_err(late)??)
    }

    /// Sends a snapshot to an agent.
    async fn send(
        &self,
        snapshot_id: &str,
        has_seed: bool,
        agent: Pipe,
        progress: &Progress,
    ) -> io::Result<()> {
        let operation = Operation::Restore { id: snapshot_id.parse()?, has_seed };
        let running = self.perform(operation, Bytes::new(), Some(agent), progress);
        Box::pin(running).await.map(drop)
    }

    /// Backs up a PersistentVolume. The containers that write to a directory are paused for at most `pause_max`, or not
    /// at all without it.
    pub(crate) async fn back_up_volume(
        &self,
        volume: &str,
        new: NewSnapshot,
        pause_max: Option<Duration>,
        progress: &Progress,
    ) -> io::Result<Snapshot> {
        let data = self.transfer.source(volume).await?;
        let verb = pause_max.map_or("read".into(), |pause| format!("read/{}", pause.as_millis()));
        let path = format!("/backup{}/{verb}", data.path);
        let agent = connect(&self.transfer.nodes, &data.node, &path).await?;
        self.receive(new, agent, progress).await
    }

    /// Fills a PersistentVolume, which must be a newly reserved copy. After a failure it has no data. The node takes what
    /// it can from the volume `replaced`.
    pub(crate) async fn restore_volume(
        &self,
        snapshot_id: &str,
        volume: &str,
        replaced: Option<&str>,
        progress: &Progress,
    ) -> io::Result<()> {
        let data = self.transfer.new_copy(volume).await?;
        let seed = replaced.and_then(|name| {
            let state = self.transfer.store.state();
            let found = DataLocation::of(
                &state.get(&Key::cluster(Kind::PersistentVolume, name))?.to_value(),
            )?;
            Some(format!("/{}", found.path.rsplit_once('/')?.1))
        });
        let path = format!("/backup{}/write{}", data.path, seed.as_deref().unwrap_or_default());
        let agent = connect(&self.transfer.nodes, &data.node, &path).await?;
        self.send(snapshot_id, seed.is_some(), agent, progress).await
    }

    /// Backs up loaded images through the node that has most of them. It fetches the others first.
    pub(crate) async fn back_up_images(
        &self,
        records: &[Record],
        new: NewSnapshot,
        progress: &Progress,
    ) -> io::Result<Snapshot> {
        let node = self.image_node(records)?;
        for record in records {
            let body = serde_json::json!(record);
            let fetched = copies::ask::<()>(
                &self.transfer.nodes,
                &node,
                "fetch",
                &body,
                copies::WORK_TIMEOUT,
            )
            .await;
            fetched.map_err(|status| {
                io::Error::other(format!("{}: {}", record.name, status.message))
            })?;
        }
        let agent = self.image_stream(&node, "read", records).await?;
        self.receive(new, agent, progress).await
    }

    /// Gives one node a copy of these images.
    pub(crate) async fn restore_images(
        &self,
        snapshot_id: &str,
        records: &[Record],
        progress: &Progress,
    ) -> io::Result<()> {
        let node = self.image_node(records)?;
        let agent = self.image_stream(&node, "write", records).await?;
        self.send(snapshot_id, false, agent, progress).await
    }

    fn image_node(&self, records: &[Record]) -> io::Result<String> {
        let state = self.transfer.store.state();
        let cost = |node: &&skiff_api::Object| {
            let lacking = records.iter().filter(|record| {
                !skiff_engine::policy::images::has_mark(node, &record.copy_mark())
            });
            (node.node().is_some_and(|view| view.disk_pressure), lacking.count())
        };
        let node = ready_nodes(&state)
            .min_by_key(cost)
            .ok_or_else(|| io::Error::other("no node is ready"))?;
        Ok(node.key().name.to_string())
    }

    async fn image_stream(&self, node: &str, verb: &str, records: &[Record]) -> io::Result<Pipe> {
        let mut agent =
            connect(&self.transfer.nodes, node, &format!("/backup/images/all/{verb}")).await?;
        tokio::io::AsyncWriteExt::write_all(&mut agent, &serde_json::to_vec(records)?).await?;
        Ok(agent)
    }

    /// Makes a snapshot that has one file.
    pub(crate) async fn store_blob(
        &self,
        new: NewSnapshot,
        file_name: &str,
        bytes: Bytes,
        progress: &Progress,
    ) -> io::Result<Snapshot> {
        if bytes.len() > BLOB_MAX {
            return Err(io::Error::other(format!("{file_name} exceeds {} MiB", BLOB_MAX >> 20)));
        }
        let operation = Operation::StoreFile(new, file_name.into());
        decode(&self.perform(operation, bytes, None, progress).await?)
    }

    pub(crate) async fn read_blob(&self, snapshot_id: &str, file_name: &str) -> io::Result<Bytes> {
        let operation = Operation::ReadFile(snapshot_id.parse()?, file_name.into());
        Ok(self.ask(operation, &Progress::new()).await?.into())
    }

    /// The readable snapshots that Skiff made, oldest first.
    pub(crate) async fn snapshots(&self) -> io::Result<Vec<Snapshot>> {
        decode(&self.ask(Operation::List, &Progress::new()).await?)
    }

    /// Removes snapshots in the given order. Their data stays until it is pruned.
    pub(crate) async fn forget(&self, snapshot_ids: &[String]) -> io::Result<()> {
        let ids = snapshot_ids.iter().map(|id| id.parse()).collect::<io::Result<_>>()?;
        self.ask(Operation::Forget(ids), &Progress::new()).await.map(drop)
    }

    /// Removes every lock. An operation that still holds one fails without harm.
    pub(crate) async fn remove_locks(&self) -> io::Result<()> {
        let progress = Progress::new();
        self.ask(Operation::RemoveLocks, &progress).await.map(drop)
    }

    pub(crate) async fn prune(&self, progress: &Progress) -> io::Result<Pruned> {
        decode(&self.ask(Operation::Prune, progress).await?)
    }

    pub(crate) async fn verify(
        &self,
        reads_data: bool,
        progress: &Progress,
    ) -> io::Result<Verified> {
        decode(&self.ask(Operation::Verify { reads_data }, progress).await?)
    }
}

impl Nodes {
    /// Sets the directory in which workers keep their files.
    pub(crate) fn use_data_dir(&self, data_dir: &std::path::Path) {
        self.0.backup_cache.get_or_init(|| data_dir.join(CACHE));
    }
}

fn decode<T: DeserializeOwned>(result: &[u8]) -> io::Result<T> {
    Ok(serde_json::from_slice(result)?)
}

/// Opens a stream to one of an agent's backup routes.
async fn connect(nodes: &Nodes, node: &str, path: &str) -> io::Result<Pipe> {
    let pipe = nodes.pipe(node, Caller::Server, Method::POST, path, &[]).await;
    pipe.map_err(|status| io::Error::other(format!("node {node}: {}", status.message)))
}
