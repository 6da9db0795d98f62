//! The worker process, which performs one operation for a server and exits. It opens no connection of its own.
//!
//! Its standard input is a socket to the server. The server sends a [`Job`], and the worker sends [`Request`]s. Its
//! standard output is a socket that the server connects to an agent, if the operation involves a volume.

use std::cell::Cell;
use std::io::{self, BufReader, BufWriter};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::to_vec;

use crate::lock::Mode;
use crate::operations::{backup, prune, restore, verify};
use crate::repository::{self, Repository};
use crate::storage::{Access, Fetch, Id, Kind, Name, Storage};
use crate::wire::{self, WireError};
use crate::{BLOB_MAX, MasterKey, NewSnapshot};

/// Maximum size of a frame between server and worker.
pub const FRAME_MAX: usize = BLOB_MAX + (64 << 20);
/// How long an agent may be silent. It must cover syncing a whole disk, and be shorter than the life of a lock.
const AGENT_TIMEOUT: Duration = Duration::from_secs(900);
/// The size of the buffers for an agent's stream.
const BUFFER_BYTES: usize = 64 << 10;

/// What a worker is started for.
#[derive(Serialize, Deserialize)]
pub enum Job {
    /// Returns the [`MasterKey`].
    Unlock {
        /// The repository's password.
        password: String,
        /// Whether to create the repository if there is none.
        may_create: bool,
    },
    /// Performs an operation, with the given directory for temporary files and the cache.
    Perform(MasterKey, PathBuf, Operation),
}

/// An operation on an existing repository. Results are JSON, except for `ReadFile`.
#[derive(Serialize, Deserialize)]
pub enum Operation {
    /// Stores the agent's volume, and returns the `Snapshot`.
    BackUp(NewSnapshot),
    /// Sends a snapshot to the agent.
    Restore {
        /// The snapshot.
        id: Id,
        /// Whether the agent has a [`Seed`](crate::volume::Seed).
        has_seed: bool,
    },
    /// Stores the job's body as a file of the given name, and returns the `Snapshot`.
    StoreFile(NewSnapshot, String),
    /// Returns the content of a snapshot's file.
    ReadFile(Id, String),
    /// Returns the `Snapshot`s.
    List,
    /// Removes snapshots, but not their data.
    Forget(Vec<Id>),
    /// Removes every lock. An operation that still holds one fails without harm.
    RemoveLocks,
    /// Returns `Pruned`.
    Prune,
    /// Returns `Verified`.
    Verify {
        /// Whether to download and check all packs.
        reads_data: bool,
    },
}

/// A frame from the worker.
#[derive(Serialize, Deserialize)]
pub enum Request {
    /// The server responds with an `Option<Failure>`, and the result as the body.
    Access(Access),
    /// Up to `BATCH_MAX` reads. The server responds to each, in order, as to an access.
    Fetch(Vec<Fetch>),
    /// The bytes processed, and their expected total.
    Progress(u64, Option<u64>),
    /// The last frame. Its body is the result.
    Finished(Option<WireError>),
}

struct Server {
    socket: UnixStream,
    /// Whether the server has yet to respond about a pack. The next pack is filled meanwhile.
    is_uploading: Cell<bool>,
}

impl Server {
    fn request(&self, request: &Request, body: &[u8]) -> io::Result<()> {
        if self.is_uploading.take() {
            // The failure must not be taken for damage to the file that this call is about.
            crate::damage(self.response())?.map_err(io::Error::other)?;
        }
        wire::write(&mut &self.socket, request, body)
    }

    fn response(&self) -> io::Result<Vec<u8>> {
        let (failure, body) = wire::read::<Option<WireError>>(&mut &self.socket, FRAME_MAX)?;
        failure.map_or(Ok(body), |failure| Err(failure.into()))
    }
}

impl Storage for Server {
    fn access(&self, access: Access, body: &[u8]) -> io::Result<Vec<u8>> {
        self.request(&Request::Access(access), body)?;
        self.is_uploading.set(matches!(access, Access::Put(Name::File(Kind::Pack, _))));
        if self.is_uploading.get() { Ok(Vec::new()) } else { self.response() }
    }

    fn fetch(&self, batch: &[Fetch]) -> io::Result<Vec<io::Result<Vec<u8>>>> {
        self.request(&Request::Fetch(batch.to_vec()), &[])?;
        Ok(batch.iter().map(|_| self.response()).collect())
    }

    fn report(&self, bytes: u64, total: Option<u64>) -> io::Result<()> {
        wire::write(&mut &self.socket, &Request::Progress(bytes, total), &[])
    }
}

/// Runs the process. It fails only if it cannot talk to the server.
pub fn run() -> io::Result<()> {
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let agent = UnixStream::from(io::stdout().as_fd().try_clone_to_owned()?);
    agent.set_read_timeout(Some(AGENT_TIMEOUT))?;
    agent.set_write_timeout(Some(AGENT_TIMEOUT))?;
    // If memory runs out, the kernel should end this process and not the server.
    drop(std::fs::write("/proc/self/oom_score_adj", "1000"));
    let (job, body) = wire::read(&mut &socket, FRAME_MAX)?;
    let server = Server { socket, is_uploading: Cell::new(false) };
    let (failure, result) = match perform(&server, job, &body, &agent) {
        Ok(result) => (None, result),
        Err(error) => (Some(error.into()), Vec::new()),
    };
    wire::write(&mut &server.socket, &Request::Finished(failure), &result)
}

pub(crate) fn perform(
    storage: &dyn Storage,
    job: Job,
    body: &[u8],
    agent: &UnixStream,
) -> io::Result<Vec<u8>> {
    let (key, scratch, operation) = match job {
        Job::Unlock { password, may_create } => {
            return Ok(to_vec(&repository::unlock(storage, &password, may_create)?)?);
        }
        Job::Perform(key, scratch, operation) => (key, scratch, operation),
    };
    let mut repository = Repository::open(storage, &key, &scratch)?;
    if matches!(operation, Operation::Prune | Operation::Verify { .. }) {
        // The cache would hide damage.
        repository.cache = None;
    }
    let repository = &repository;
    let from = &mut BufReader::with_capacity(BUFFER_BYTES, agent);
    let to = &mut BufWriter::with_capacity(BUFFER_BYTES, agent);
    Ok(match operation {
        Operation::BackUp(new) => to_vec(&backup::volume(repository, &new, from, to)?)?,
        Operation::Restore { id, has_seed } => {
            restore::volume(repository, id, has_seed, from, to).map(|()| Vec::new())?
        }
        Operation::StoreFile(new, name) => to_vec(&backup::file(repository, &new, &name, body)?)?,
        Operation::ReadFile(id, name) => restore::file(repository, id, &name)?,
        Operation::List => {
            let snapshots = repository.snapshots(None)?.into_iter();
            to_vec(&snapshots.map(|(id, file)| file.describe(id)).collect::<Vec<_>>())?
        }
        Operation::Forget(ids) => {
            repository.lock(Mode::Shared)?;
            for id in ids {
                repository.advance(0)?;
                repository.remove(Kind::Snapshot, id)?;
            }
            Vec::new()
        }
        Operation::RemoveLocks => repository.remove_locks().map(|()| Vec::new())?,
        Operation::Prune => to_vec(&prune::run(repository)?)?,
        Operation::Verify { reads_data } => to_vec(&verify::run(repository, reads_data)?)?,
    })
}
