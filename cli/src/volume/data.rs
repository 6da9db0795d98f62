//! The archive of a volume on its way. Only that of a file passes through this machine.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Duration;

use http::Method;
use skiff_api::json::text;
use skiff_client::{Client, ClientError, Request};

use crate::error::CliError;

/// How long a server lets a copy take.
const COPY_MAX: Duration = Duration::from_secs(24 * 3600);
/// How long a download may stand still.
const STALL: Duration = Duration::from_secs(90);
/// How a whole tar archive ends.
const END: [u8; 1024] = [0; 1024];

fn request() -> Request {
    Request {
        timeout: COPY_MAX,
        ..Request::new(Method::POST, "/skiff/v1/volumes/data")
    }
}

/// Copies from a file or a place to a place. Returns the time that the archive tells, or the empty text.
pub(super) async fn copy(client: &Client, from: &str, to: &str) -> Result<String, CliError> {
    let request = request().query("to", to);
    let answer = if from.starts_with("pv/") || from.starts_with("s3://") {
        client.bytes(request.query("from", from)).await?
    } else {
        let file = File::open(from).map_err(|source| CliError::File {
            doing: "read",
            path: from.into(),
            source,
        })?;
        client
            .upload(&request, crate::image::pieces(file.into()))
            .await?
    };
    let answer = serde_json::from_slice(&answer).map_err(ClientError::Decode)?;
    Ok(text(&answer, "/taken").into())
}

/// Saves an archive. The file gets its name when all of it is on the disk.
pub(super) async fn download(client: &Client, from: &str, path: &Path) -> Result<(), CliError> {
    let failed = |source| CliError::File {
        doing: "write",
        path: path.into(),
        source,
    };
    if path.exists() && !path.is_file() {
        return Err(failed(io::Error::other("it is not a regular file")));
    }
    let above = path
        .parent()
        .filter(|above| !above.as_os_str().is_empty())
        .unwrap_or(Path::new("."));
    let mut file = tempfile::Builder::new()
        .prefix(".skiff-volume-")
        .tempfile_in(above)
        .map_err(failed)?;
    let mut stream = client.stream(request().query("from", from)).await?;
    while let Some(piece) = tokio::time::timeout(STALL, stream.next())
        .await
        .map_err(|_| ClientError::BodyStalled(STALL))??
    {
        file.write_all(&piece).map_err(failed)?;
    }
    finish(file.as_file()).map_err(failed)?;
    file.persist(path).map_err(|error| failed(error.error))?;
    File::open(above)
        .and_then(|above| above.sync_all())
        .map_err(failed)
}

fn finish(file: &File) -> io::Result<()> {
    let mut end = END;
    file.read_exact_at(
        &mut end,
        file.metadata()?.len().saturating_sub(END.len() as u64),
    )?;
    if end != END {
        return Err(io::Error::other("the archive is cut off"));
    }
    file.sync_all()
}
