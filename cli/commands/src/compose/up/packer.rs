//! Reads the volumes and directories of the user's Docker with Skiff's own program, in a container there. `docker cp` would lose extended
//! attributes, ACLs and holes.

use std::process::Stdio;
use std::{fmt, io};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use skiff_api::protocol;
use skiff_client::{Client, Request, Upload};
use skiff_image::packer::{self, ARCHITECTURE, COMMAND, ENVIRONMENT, VOLUME};
use skiff_operations::Progress;
use skiff_operations::data::{Session, transfer::next_chunk};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::docker::{docker, output};
use crate::admin::volume::data;
use crate::output::error::CliError;

/// The label of the temporary image.
const LABEL: &str = "io.skiff.import=true";
/// How much of an archive is read at once.
const CHUNK_BYTES: usize = 256 << 10;

/// The ID of an image with the program.
pub(super) struct Packer(String);

/// What Docker can mount.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Source {
    Volume(String),
    /// A path on Docker's machine.
    Directory(String),
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Volume(name) => write!(f, "the volume {name}"),
            Self::Directory(path) => write!(f, "the directory {path}"),
        }
    }
}

fn failed(source: io::Error) -> CliError {
    CliError::process("cannot run `docker`", source)
}

/// The files of a program for an architecture: the server's, or else this one's.
async fn program(client: &Client, architecture: &str) -> Result<Upload, CliError> {
    match client.stream(Request::get(protocol::VOLUME_PACKER).query("arch", architecture)).await {
        Ok(files) => Ok(stream::try_unfold(files, async |mut files| {
            let chunk = next_chunk(&mut files).await.map_err(io::Error::other)?;
            Ok(chunk.map(|chunk| (chunk, files)))
        })
        .boxed()),
        Err(error) if !error.is_not_found() => Err(error.into()),
        Err(_) if cfg!(target_os = "linux") && architecture == ARCHITECTURE => {
            let files = packer::files();
            Ok(skiff_image::chunks(
                files.map_err(|source| CliError::process("cannot read this program", source))?,
            ))
        }
        Err(_) => Err(CliError::Usage(format!(
            "neither the cluster nor this machine has Skiff for Docker's architecture, {architecture}; run this command on Docker's machine"
        ))),
    }
}

impl Packer {
    /// Loads the image into Docker.
    pub(super) async fn load(session: &Session) -> Result<Self, CliError> {
        let refused =
            || CliError::Failed("Docker cannot load the program that reads its volumes".into());
        let printed =
            output(&["version", "--format={{.Server.Arch}}"]).await.ok_or_else(refused)?;
        let mut files = program(&session.client, String::from_utf8_lossy(&printed).trim()).await?;
        (session.observer)(Progress::Waiting("Loading a temporary image into Docker...".into()));
        let label = format!("--change=LABEL {LABEL}");
        let mut import = docker(&["import", &label, &format!("--change=ENV {ENVIRONMENT}"), "-"]);
        let mut import =
            import.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().map_err(failed)?;
        let mut input = import.stdin.take().ok_or_else(refused)?;
        while let Some(chunk) = files.try_next().await.map_err(failed)? {
            input.write_all(&chunk).await.map_err(|_| refused())?;
        }
        drop(input);
        let imported = import.wait_with_output().await.map_err(failed)?;
        if !imported.status.success() {
            return Err(refused());
        }
        Ok(Self(String::from_utf8_lossy(&imported.stdout).trim().to_owned()))
    }

    /// Copies data to `pv/NAME`. The node checks the archive's checksum, so one that breaks off is refused.
    pub(super) async fn copy(
        &self,
        client: &Client,
        source: &Source,
        to: &str,
    ) -> Result<(), CliError> {
        let unreadable = |why: &str| CliError::Failed(format!("cannot read {source}: {why}"));
        let fields = match source {
            Source::Volume(name) => format!("type=volume,source={name},volume-nocopy"),
            // Docker reads the flag as a line of CSV.
            Source::Directory(path) => {
                format!("type=bind,\"source={}\"", path.replace('"', "\"\""))
            }
        };
        let mount = format!("--mount={fields},target={VOLUME},readonly");
        let mut run =
            docker(&["run", "--rm", "--network=none", "--log-driver=none", &mount, &self.0]);
        let mut container = run.args(COMMAND).stdout(Stdio::piped()).spawn().map_err(failed)?;
        let archive = container.stdout.take().ok_or_else(|| unreadable("Docker has no output"))?;
        let pieces = stream::try_unfold(archive, async |mut archive| {
            let mut piece = bytes::BytesMut::with_capacity(CHUNK_BYTES);
            let count = archive.read_buf(&mut piece).await?;
            Ok((count > 0).then(|| (piece.freeze(), archive)))
        });
        let written = data::send(client, pieces.boxed(), None, to).await?;
        written.warning.map_or(Ok(()), |warning| Err(unreadable(&warning)))
    }

    /// Deletes the image, and those of interrupted commands.
    pub(super) async fn remove(&self) {
        output(&["image", "prune", "--force", &format!("--filter=label={LABEL}")]).await;
    }
}
