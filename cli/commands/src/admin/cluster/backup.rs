//! `skiff cluster backup`: downloads a backup. It is written to a temporary file, which is renamed only after it has
//! been read back, verified and synced.

use std::fs::File;
use std::io::{self, IsTerminal as _, Read as _, Write as _};
use std::path::Path;

use skiff_api::protocol;
use skiff_backup::file::{Backup, BackupError, Decoder, Keys, Reader};
use skiff_client::{ByteStream, Request};

use crate::args::BackupArgs;
use crate::client::connect::Cluster;
use crate::output::error::CliError;
use crate::output::file::{persist, temporary};
use crate::output::print;
use crate::output::progress::download;

/// Buffer size for reading a backup file.
const CHUNK_BYTES: usize = 1 << 20;

/// Runs `skiff cluster backup`. `D` decodes the state, to verify it.
pub async fn run<D: Decoder>(cluster: &Cluster, args: &BackupArgs) -> Result<(), CliError> {
    let to_stdout = args.file == Path::new("-");
    if to_stdout && io::stdout().is_terminal() {
        let message = "refusing to write a binary backup to a terminal; specify a file or redirect the output";
        return Err(CliError::usage(message));
    }
    let mut request = Request::get(protocol::CLUSTER_BACKUP).accept("application/octet-stream");
    if args.with_keys {
        request = request.query("keys", "true");
    }
    let stream = cluster.client.stream(request).await?;
    if to_stdout {
        let backup = stream_to_stdout::<D>(stream).await?;
        summary(&backup, "standard output").into_iter().for_each(|line| print::note(&line));
        return Ok(());
    }
    let backup = save::<D>(stream, &args.file).await?;
    let lines = summary(&backup, &args.file.display().to_string());
    lines.into_iter().try_for_each(|line| print::line(&line))
}

/// Streams a backup to standard output. A corrupt backup may be detected only after all of its bytes have been written.
async fn stream_to_stdout<D: Decoder>(stream: ByteStream) -> Result<Backup<D::State>, CliError> {
    let mut reader = Reader::<D>::default();
    let write = |piece: &[u8]| {
        reader.push(piece).map_err(unusable)?;
        print::bytes(piece)
    };
    download(stream, None, write).await?;
    reader.finish().map_err(unusable)
}

async fn save<D: Decoder>(stream: ByteStream, path: &Path) -> Result<Backup<D::State>, CliError> {
    let failed = CliError::file("write", path);
    let mut file = temporary(path, ".skiff-backup-")?;
    download(stream, None, |piece| file.write_all(piece).map_err(failed)).await?;
    let backup = read::<D>(file.path(), None)?;
    persist(file, path).map_err(failed)?;
    Ok(backup)
}

/// Reads and verifies a backup file; `-` is standard input. Decrypting a backup needs the CA key in `keys`. If the backup
/// cannot be decrypted, the result contains no cluster state.
pub fn read<D: Decoder>(path: &Path, keys: Option<&Keys>) -> Result<Backup<D::State>, CliError> {
    let failed = CliError::file("read", path);
    let mut input: Box<dyn io::Read> = if path == Path::new("-") {
        Box::new(io::stdin().lock())
    } else {
        Box::new(File::open(path).map_err(failed)?)
    };
    let mut reader = Reader::<D>::with(keys);
    let mut piece = vec![0; CHUNK_BYTES];
    loop {
        let len = match input.read(&mut piece) {
            Ok(0) => break,
            Ok(len) => len,
            Err(err) if err.kind() == io::ErrorKind::Interrupted => continue,
            Err(err) => return Err(failed(err)),
        };
        let piece = piece.get(..len).unwrap_or_default();
        reader.push(piece).map_err(unusable)?;
    }
    reader.finish().map_err(unusable)
}

fn unusable(err: BackupError) -> CliError {
    CliError::process("cannot use the backup", err)
}

fn summary<S>(backup: &Backup<S>, destination: &str) -> Vec<String> {
    let sealed = backup.header.sealed.as_ref();
    let counted = sealed.map(|sealed| (sealed.revision, sealed.objects));
    let (revision, objects) = counted.unwrap_or_default();
    let what = match (sealed.is_some(), backup.keys.is_some()) {
        (_, true) => {
            "The backup contains the cluster's CA certificate and key: anyone with this file has full \
                 admin access and can read every Secret. Store it securely. It can also decrypt backups that \
                 were made without keys."
        }
        (true, false) => {
            "The backup is encrypted and cannot be restored without the cluster's CA key. Store the key \
                 separately: either pki/ca.crt and pki/ca.key from any server's data directory, or one backup \
                 made with --with-keys."
        }
        (false, false) => {
            "The backup is not encrypted and contains every Secret. Store \
                 it securely, together with pki/ca.crt and pki/ca.key from a server's data directory."
        }
    };
    vec![
        format!(
            "Backed up revision {revision}: {objects} objects, {} bytes in {destination}",
            backup.bytes
        ),
        what.to_owned(),
        "The backup does not contain logs, images or volume data, which are stored on the nodes."
            .to_owned(),
    ]
}
