//! The agent's side of a backup or restore, and the stream that connects it to the worker. It carries the plaintext of
//! one volume, and nothing else of the repository.
//!
//! A volume is a `Begin` and an `End` for each entry, with a directory's entries (sorted by name) or a file's content
//! between them. Agents and servers of different versions exchange these messages.

pub mod archive;
pub(crate) mod chunker;
mod entry;
mod memory;
mod read;
mod seed;
mod write;

use std::io::{self, Read, Write};
use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use crate::format::Id;
use crate::format::node::Node;
use crate::wire;
pub use entry::Entry;
pub use memory::Memory;
pub use read::{Capture, Reader};
pub use seed::Seed;
pub use write::{Space, confirm, unpack};

/// Maximum directory depth. Each level holds file descriptors and buffers.
pub(crate) const DEPTH_MAX: usize = 200;
/// Maximum size of a frame: restic's largest chunk, and a message.
const FRAME_MAX: usize = 9 << 20;
/// The number of ids in a frame.
pub(crate) const IDS_MAX: usize = 1024;
/// The format has no holes, so a large one is stored as a series of chunks of this many zeros.
pub(crate) const HOLE_BYTES: usize = 4 << 20;
/// The id of such a chunk.
pub(crate) static HOLE: LazyLock<Id> = LazyLock::new(|| Id::of(&vec![0; HOLE_BYTES]));
/// From this size, a file is worth a clone, a thread or a question of its own.
pub(crate) const LARGE_BYTES: u64 = 1 << 20;
/// The most threads that read one file. More would wait for memory.
const THREADS_MAX: usize = 8;

#[derive(Serialize, Deserialize)]
pub(crate) enum Message {
    /// The body is a list of chunk ids. To the agent: chunks that it need not send. From it: content of the current file.
    Ids,
    /// Ends the chunks that the agent need not send, and gives their size.
    Start {
        chunk_bytes: usize,
    },
    /// The body is a chunk. From the agent: one that it may refer to later. To it: content of the current file.
    Chunk,
    /// To the agent: the current file continues with a hole.
    Hole(u32),
    /// To an agent with a [`Seed`]: the current file continues with chunks of these lengths, whose ids are the body.
    Offer(Vec<u32>),
    /// Its answer: the positions in that list of those that it lacks. They follow as `Chunk`s.
    Wanted(Vec<usize>),
    Begin(Box<Node>),
    End,
    Progress {
        bytes: u64,
        total: u64,
    },
    /// The agent has sent the whole volume.
    Sent {
        chunk_bytes: usize,
        paused_millis: Option<u64>,
        warning: Option<String>,
    },
    /// The agent has synced the restored volume to disk.
    Restored,
    Failed(String),
}

/// Reads a message. The other side's failure becomes an error.
pub(crate) fn receive(from: &mut dyn Read) -> io::Result<(Message, Vec<u8>)> {
    match wire::read(from, FRAME_MAX)? {
        (Message::Failed(why), _) => Err(io::Error::other(wire::printable(&why))),
        other => Ok(other),
    }
}

/// Tells the worker why the agent gives up.
pub fn fail(to: &mut dyn Write, why: String) -> io::Result<()> {
    wire::write(to, &Message::Failed(why), &[])?;
    to.flush()
}

pub(crate) fn ids(body: &[u8]) -> io::Result<impl Iterator<Item = Id>> {
    match body.as_chunks() {
        (ids, []) => Ok(ids.iter().copied().map(Id)),
        _ => Err(unexpected()),
    }
}

/// The result of `work` for each item, in order. Each thread has a buffer of its own.
fn on_all_cores<T: Sync, R: Send>(
    items: &[T],
    work: impl Fn(&T, &mut Vec<u8>) -> R + Sync,
) -> Vec<R> {
    static THREADS: LazyLock<usize> = LazyLock::new(|| {
        std::thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX)
    });
    let work_on = |part: &[T]| {
        let mut buffer = Vec::new();
        part.iter().map(|item| work(item, &mut buffer)).collect::<Vec<_>>()
    };
    let mut parts = items.chunks(items.len().div_ceil(*THREADS).max(1));
    let own = parts.next().unwrap_or_default();
    std::thread::scope(|scope| {
        let others: Vec<_> = parts.map(|part| scope.spawn(|| work_on(part))).collect();
        let mut results = work_on(own);
        for thread in others {
            results.extend(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
        results
    })
}

pub(crate) fn unexpected() -> io::Error {
    io::Error::other("the volume's stream has an unexpected message")
}

pub(crate) fn too_deep() -> io::Error {
    io::Error::other(format!("the volume's directories are nested deeper than {DEPTH_MAX} levels"))
}

/// Replaces the error of writing to an agent that has given up with the agent's reason.
pub(crate) fn explain(error: io::Error, from: &mut dyn Read) -> io::Error {
    if matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset) {
        receive(from).err().unwrap_or(error)
    } else {
        error
    }
}
