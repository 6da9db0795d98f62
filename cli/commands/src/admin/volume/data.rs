//! Transfers volume archives. Data passes through this machine only if the source or destination is a local file.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::Path;

use skiff_api::volume::trailer::{self, Discarded, Trailer};
use skiff_backup::claim::Written;
use skiff_client::{Client, ClientError, Upload};
use skiff_operations::data::transfer::request;

use crate::output::error::CliError;
use crate::output::file::{persist, temporary};
use crate::output::print;
use crate::output::progress;

/// Says whether a new backup is from one point in time.
pub(super) fn report(backup: &Written) {
    match (&backup.warning, backup.paused_millis) {
        (Some(warning), _) => print::warning(&format!(
            "the backup is incomplete: {warning}; stop the pods that write to the volume and back up again"
        )),
        (None, Some(0)) => print::note("The backup is point-in-time; no container was paused."),
        (None, Some(millis)) => print::note(&format!(
            "The backup is point-in-time; containers were paused for {millis} ms."
        )),
        (None, None) => print::note(
            "The backup is not point-in-time, so that of a running database may be inconsistent: the claim allows no pause.",
        ),
    }
}

/// Copies a local file to `pv/NAME`.
pub(super) async fn upload(client: &Client, from: &str, to: &str) -> Result<Written, CliError> {
    let file = File::open(from).map_err(CliError::file("read", Path::new(from)))?;
    let size = file.metadata().ok().map(|file| file.len());
    send(client, skiff_image::chunks(Box::new(file)), size, to).await
}

/// Copies an archive of about `size` bytes to `pv/NAME`.
pub(crate) async fn send(
    client: &Client,
    pieces: Upload,
    size: Option<u64>,
    to: &str,
) -> Result<Written, CliError> {
    let response = progress::upload(client, request().query("to", to), pieces, size).await?;
    Ok(serde_json::from_slice(&response).map_err(ClientError::Decode)?)
}

/// Downloads an archive of about `size` bytes. The file is renamed to `path` only after
/// it is complete and synced, and never replaces a sound backup with one that has a warning.
pub(super) async fn download(
    client: &Client,
    from: &str,
    path: &Path,
    size: Option<u64>,
) -> Result<Written, CliError> {
    let failed = CliError::file("write", path);
    if path.exists() && !path.is_file() {
        return Err(failed(io::Error::other("it is not a regular file")));
    }
    let mut file = temporary(path, ".skiff-volume-")?;
    let stream = client.stream(request().query("from", from)).await?;
    let received =
        progress::download(stream, size, |piece| file.write_all(piece).map_err(failed)).await;
    if let Err(CliError::Client(_)) = &received {
        print::note("The volume may be unreadable; `skiff status` and its node's log say why.");
    }
    received?;
    let trailer = trailer_of(file.path()).map_err(failed)?;
    if !trailer.is_whole() {
        return Err(failed(io::Error::other("the archive is truncated")));
    }
    if let Some(warning) = trailer.warning()
        && path.exists()
        && trailer_of(path).map_err(CliError::file("read", path))?.is_sound()
    {
        return Err(CliError::Failed(Discarded { warning }.to_string()));
    }
    persist(file, path).map_err(failed)?;
    Ok(Written { taken: None, warning: trailer.warning(), paused_millis: trailer.paused_millis() })
}

fn trailer_of(path: &Path) -> io::Result<Trailer> {
    let mut file = File::open(path)?;
    let start = file.metadata()?.len().saturating_sub(trailer::LENGTH as u64);
    file.seek(SeekFrom::Start(start))?;
    let mut end = Vec::new();
    file.read_to_end(&mut end)?;
    let mut trailer = Trailer::default();
    trailer.push(&end);
    Ok(trailer)
}
