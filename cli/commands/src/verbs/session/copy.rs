//! `skiff cp`: copies files to and from a container by streaming an archive through the container's `tar`.

use std::io;
use std::path::{Path, PathBuf};

use skiff_api::{Key, Kind};
use tokio::task::spawn_blocking;

use super::unpack::unpack;
use super::{Container, pick, relay_streams};
use crate::args::{CopyArgs, PodArgs};
use crate::client::connect::Cluster;
use crate::client::resource;
use crate::output::error::CliError;
use crate::output::progress::Metered;
use std::time::Duration;

/// Symlinks that are followed to reach the named file; the same limit as Linux has.
const LINKS_MAX: usize = 40;

/// Runs `skiff cp`.
pub(crate) async fn run(cluster: &Cluster, args: &CopyArgs) -> Result<(), CliError> {
    let (from, to) = (in_pod(&args.from), in_pod(&args.to));
    let Some((pod, path)) = from.xor(to).filter(|(pod, path)| !pod.is_empty() && !path.is_empty())
    else {
        return Err(CliError::usage("specify one local path and one POD:PATH"));
    };
    let (namespace, name) = pod.split_once('/').unwrap_or((&cluster.namespace, pod));
    let key = Key::new(Kind::Pod, namespace, name);
    let pod = match cluster.client.get(&key).await {
        Err(error) if error.is_not_found() && *key.namespace == *cluster.namespace => {
            let workload = crate::client::find::workload(cluster, name).await.ok_or(error)?;
            let target = PodArgs {
                pod: resource::display(workload.kind, name),
                pod_running_timeout: Duration::ZERO,
            };
            skiff_objects::Pod(
                pick::pod(cluster, &target, &pick::named(cluster, &target).await?).await?,
            )
        }
        found => found?,
    };
    let container = pick::container(cluster, &pod, args.container.as_deref(), false)?;
    match from {
        Some(_) => download(&container, path, args.to.clone().into()).await,
        None => upload(&container, args, path).await,
    }
}

/// The pod and the path, unless the location is a local one.
pub(crate) fn in_pod(location: &str) -> Option<(&str, &str)> {
    if location.starts_with(['/', '.']) { None } else { location.split_once(':') }
}

/// Splits a path into its directory and file name. The name is `.` for paths such as `/` or `a/..`.
fn split(path: &str) -> (&str, &str) {
    let trimmed = path.trim_end_matches('/');
    match trimmed.rsplit_once('/').unwrap_or((".", trimmed)) {
        (_, "" | "..") => (path, "."),
        ("", name) => ("/", name),
        parts => parts,
    }
}

async fn upload(container: &Container<'_>, args: &CopyArgs, to: &str) -> Result<(), CliError> {
    let unreadable = CliError::file("read", Path::new(&args.from));
    let from = Path::new(&args.from).canonicalize().map_err(unreadable)?;
    let test = container.open(&["test", "-d", to], false, false).await?;
    let (dir, name) = if to.ends_with('/') || relay_streams(test, None, [None, None]).await.is_ok()
    {
        (to, split(&args.from).1)
    } else {
        split(to)
    };
    let mut command = vec!["tar", "-xmf", "-", "-C", dir];
    if args.no_preserve {
        command.extend(["--no-same-permissions", "--no-same-owner"]);
    }
    let server = container.open(&command, true, false).await?;
    let ((reader, writer), name) = (io::pipe().map_err(unreadable)?, name.to_owned());
    let packing = spawn_blocking(move || {
        let mut archive = tar::Builder::new(writer);
        archive.follow_symlinks(false);
        // BusyBox tar cannot read sparse files.
        archive.sparse(false);
        if from.is_dir() {
            archive.append_dir_all(name, from)
        } else {
            archive.append_path_with_name(from, name)
        }
    });
    relay_streams(server, Some(Box::new(Metered::new(reader))), [None, None]).await?;
    packing.await.unwrap_or_else(|panic| Err(panic.into())).map_err(unreadable)
}

async fn download(container: &Container<'_>, from: &str, mut to: PathBuf) -> Result<(), CliError> {
    if to.is_dir() {
        to.push(split(from).1);
    }
    // The files of ConfigMaps and Secrets are symlinks.
    let mut path = from.to_owned();
    for _ in 0..LINKS_MAX {
        let Some(target) = download_once(container, &path, to.clone()).await? else {
            return Ok(());
        };
        path = Path::new(split(&path).0).join(target).display().to_string();
    }
    Err(CliError::Failed(format!("cannot copy {from}: too many levels of symbolic links")))
}

/// Copies a file or a directory, or returns the target of a symlink.
async fn download_once(
    container: &Container<'_>,
    from: &str,
    to: PathBuf,
) -> Result<Option<PathBuf>, CliError> {
    let broken =
        |why: io::Error| CliError::process(format!("cannot copy {}", from.escape_debug()), why);
    let (dir, name) = split(from);
    let name = format!("./{name}");
    let server = container.open(&["tar", "-cf", "-", "-C", dir, &name], false, false).await?;
    let (reader, writer) = io::pipe().map_err(broken)?;
    let unpacking = spawn_blocking(move || unpack(Metered::new(reader), Path::new(&name), &to));
    let carried = relay_streams(server, None, [Some(writer.into()), None]).await;
    let unpacked = unpacking.await.unwrap_or_else(|panic| Err(panic.into()));
    match carried {
        Ok(()) | Err(CliError::Closed) => unpacked.map_err(broken),
        Err(error) => Err(error),
    }
}
