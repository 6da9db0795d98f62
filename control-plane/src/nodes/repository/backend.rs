//! Reads and writes a repository's files, in a bucket or on a node. They are encrypted, and the worker checks them.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use serde::Serialize;
use serde::de::DeserializeOwned;
use skiff_engine::policy::backup::Location;
use skiff_repository::storage::{Access, BATCH_MAX, FILE_MAX, Fetch, Id, Name};
use skiff_repository::wire::{self, WireError};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use crate::http::progress::Progress;
use crate::nodes::Nodes;
use crate::nodes::s3::Folder;
use crate::nodes::volumes::transfer::{Transfer, bucket_settings};

/// Timeout for one file on a node.
const NODE_TIMEOUT: Duration = Duration::from_secs(600);

pub(super) enum Backend {
    /// One for each read of a batch. Each connects when it is first used.
    S3(Box<[Folder; BATCH_MAX]>),
    Node {
        nodes: Nodes,
        node: String,
        path: String,
    },
}

impl Backend {
    pub(super) fn new(transfer: &Transfer, location: &Location) -> io::Result<Self> {
        let Transfer { store, nodes } = transfer.clone();
        Ok(match location {
            Location::S3(url) => Self::bucket(&Folder::at(url, move || bucket_settings(&store))?),
            Location::Node { node, name } => Self::Node {
                nodes,
                node: node.clone(),
                path: format!("/backup/repositories/{name}"),
            },
        })
    }

    fn bucket(folder: &Folder) -> Self {
        Self::S3(Box::new(std::array::from_fn(|_| folder.clone())))
    }

    /// The progress of the current requests.
    pub(super) fn progress(&self) -> Progress {
        match self {
            Self::S3(folders) => {
                let [folder, ..] = &**folders;
                folder.progress()
            }
            Self::Node { .. } => Progress::new(),
        }
    }

    /// Returns a result for each read, in order. A bucket gets them all at once.
    pub(super) async fn fetch(&mut self, batch: &[Fetch]) -> Vec<io::Result<Vec<u8>>> {
        if let Self::S3(folders) = self {
            // The reads share the limit, because a bucket may send more than it has listed.
            let bytes_max = FILE_MAX / batch.len().max(1);
            let mut reads = Vec::new();
            for (folder, fetch) in folders.iter_mut().zip(batch) {
                let name = fetch.name().to_string();
                let part = fetch.part();
                reads.push(async move { folder.get(&name, part, bytes_max).await });
            }
            return join_all(reads).await;
        }
        let mut results = Vec::new();
        let mut received = 0;
        for fetch in batch {
            let get = Access::Get(fetch.name(), fetch.part());
            let result = self.access(get, Bytes::new()).await;
            let is_silent =
                matches!(&result, Err(error) if error.kind() == io::ErrorKind::TimedOut);
            received += result.as_ref().map_or(0, Vec::len);
            results.push(result);
            if is_silent || received > FILE_MAX {
                break;
            }
        }
        let skipped = || Err(io::Error::other("the node is silent, or sends too much"));
        results.resize_with(batch.len(), skipped);
        results
    }

    pub(super) async fn access(&mut self, access: Access, body: Bytes) -> io::Result<Vec<u8>> {
        let (nodes, node, path) = match self {
            Self::S3(folders) => {
                let [folder, ..] = &mut **folders;
                return in_bucket(folder, access, body).await;
            }
            Self::Node { nodes, node, path } => (nodes, node, path),
        };
        let mut pipe = super::connect(nodes, node, path).await?;
        let exchange = async {
            write_frame(&mut pipe, &access, &body).await?;
            // A stream that is dropped before both of its ends is reset, and an agent tolerates only so many resets.
            drop(pipe.shutdown().await);
            let response = read_frame::<Option<WireError>>(&mut pipe, FILE_MAX).await;
            drop(pipe.read_u8().await);
            response
        };
        let error = match tokio::time::timeout(NODE_TIMEOUT, exchange).await {
            Ok(Ok((None, body))) => return Ok(body),
            Ok(Ok((Some(failure), _))) => failure.into(),
            Ok(Err(error)) => io::Error::other(error),
            Err(_) => io::ErrorKind::TimedOut.into(),
        };
        // For callers, `PermissionDenied` means a wrong password.
        let kind = Some(error.kind()).filter(|kind| *kind != io::ErrorKind::PermissionDenied);
        Err(io::Error::new(kind.unwrap_or(io::ErrorKind::Other), format!("node {node}: {error}")))
    }
}

async fn in_bucket(folder: &mut Folder, access: Access, body: Bytes) -> io::Result<Vec<u8>> {
    match access {
        Access::Get(name, part) => folder.get(&name.to_string(), part, FILE_MAX).await,
        Access::Put(name) => folder.put(&name.to_string(), body).await.map(|()| Vec::new()),
        Access::Remove(name) => folder.remove(&name.to_string()).await.map(|()| Vec::new()),
        Access::List(kind) => {
            let mut files = Vec::new();
            let found = |key: &str, size| {
                let id = key.rsplit('/').next().and_then(|id| id.parse::<Id>().ok());
                // Another repository may have a prefix such as `data/` inside this one.
                files.extend(
                    id.filter(|id| Name::File(kind, *id).to_string() == key).map(|id| (id, size)),
                );
            };
            folder.list(kind.directory(), found).await?;
            Ok(serde_json::to_vec(&files)?)
        }
    }
}

pub(super) async fn write_frame(
    to: &mut (impl AsyncWrite + Unpin),
    message: &impl Serialize,
    body: &[u8],
) -> io::Result<()> {
    to.write_all(&wire::head(message, body)?).await?;
    to.write_all(body).await
}

pub(super) async fn read_frame<T: DeserializeOwned>(
    from: &mut (impl AsyncRead + Unpin),
    bytes_max: usize,
) -> io::Result<(T, Vec<u8>)> {
    let (mut json, mut body) = wire::buffers(from.read_u64().await?, bytes_max)?;
    from.read_exact(&mut json).await?;
    from.read_exact(&mut body).await?;
    Ok((serde_json::from_slice(&json)?, body))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use skiff_repository::storage::Kind;
    use tokio::net::{TcpListener, TcpStream};
    use tokio::sync::Barrier;

    use super::*;
    use crate::nodes::s3::Settings;

    /// Refuses deletions. Responds to reads with their path, but only when a whole batch is waiting.
    async fn respond(mut stream: TcpStream, batch: Arc<Barrier>) -> io::Result<()> {
        loop {
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                head.push(stream.read_u8().await?.into());
            }
            let status = if head.starts_with("GET") { 200 } else { 403 };
            if status == 200 {
                batch.wait().await;
            }
            let path = head.split(' ').nth(1).unwrap();
            let length = path.len();
            let response = format!("HTTP/1.1 {status} \r\ncontent-length: {length}\r\n\r\n{path}");
            stream.write_all(response.as_bytes()).await?;
        }
    }

    /// Returns a bucket on a loopback port, and the number of its connections.
    async fn mock_bucket() -> (Backend, Arc<AtomicUsize>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let connections = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&connections);
        tokio::spawn(async move {
            let batch = Arc::new(Barrier::new(BATCH_MAX));
            while let Ok((stream, _)) = listener.accept().await {
                counter.fetch_add(1, Ordering::SeqCst);
                tokio::spawn(respond(stream, Arc::clone(&batch)));
            }
        });
        let entries = [
            ("AWS_ENDPOINT_URL", endpoint.as_str()),
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
        ];
        let entries = entries.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let folder = Folder::at("s3://b", move || Settings(entries.clone().into()));
        (Backend::bucket(&folder.unwrap()), connections)
    }

    #[tokio::test]
    async fn a_batch_is_read_at_once_over_kept_connections() {
        let (mut backend, connections) = mock_bucket().await;
        let file =
            |number: usize| Fetch::whole(Kind::Index, format!("{number:064}").parse().unwrap(), 80);
        let batch: Vec<_> = (0..BATCH_MAX).map(file).collect();
        for _ in 0..3 {
            let results = Box::pin(backend.fetch(&batch)).await;
            assert_eq!(results.len(), BATCH_MAX);
            for (fetch, result) in batch.iter().zip(results) {
                assert_eq!(result.unwrap(), format!("/b/{}", fetch.name()).as_bytes());
            }
        }
        assert_eq!(connections.load(Ordering::SeqCst), BATCH_MAX);
    }

    #[tokio::test]
    async fn a_refused_deletion_keeps_its_kind_in_a_frame() {
        let (mut backend, _) = mock_bucket().await;
        let removed = Box::pin(backend.access(Access::Remove(Name::Config), Bytes::new())).await;
        let error = io::Error::from(WireError::from(removed.unwrap_err()));
        assert_eq!(error.kind(), io::ErrorKind::ReadOnlyFilesystem);
    }
}
