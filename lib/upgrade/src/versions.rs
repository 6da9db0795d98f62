//! The installed binaries of this machine: receives, checks and removes them. A binary appears under its build id only
//! after it has passed every check, so an interrupted transfer leaves nothing that could be started.

use std::fs;
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use skiff_util::layout::{self, Role};
use tokio::io::AsyncWriteExt as _;
use tokio::sync::{Mutex, MutexGuard};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use crate::compatibility::{self, TooOld};
use crate::wire::{Description, SUBCOMMAND};
use crate::{UpgradeError, build, elf, program, switch};

/// Size limit of a binary. It leaves room for a build with debug information.
const BYTES_MAX: usize = 1 << 30;
/// Idle timeout for the sender of a binary.
const STALL: Duration = Duration::from_secs(60);
/// Time limit for a binary to print its description.
const PROBE_MAX: Duration = Duration::from_secs(15);
/// Time for which a child process that is just starting may still hold a written file open.
const BUSY_DELAY: Duration = Duration::from_millis(500);

/// Held while this process receives a binary.
static RECEIVING: Mutex<()> = Mutex::const_new(());

/// Stores a binary whose hash must be `sha256`, and returns its description.
///
/// # Errors
/// If the transfer or a check fails. The installed binaries are then unchanged.
pub async fn receive(
    role: Role,
    sha256: &str,
    body: impl Stream<Item = io::Result<Bytes>>,
) -> Result<Description, UpgradeError> {
    let id = build::id_of(sha256).ok_or_else(|| UpgradeError::Malformed(sha256.to_owned()))?;
    let partial = Partial::begin(role).await?;
    write(&partial.path, body).await?;
    let description = check(&partial.path, sha256).await?;
    let path = layout::binary(id);
    publish(&partial.path, &path).map_err(UpgradeError::file("install", &path))?;
    prune(id);
    tracing::info!(build = id, version = description.version, "received a binary");
    Ok(description)
}

/// A binary for another architecture, which a server passes on. It has no name, so it cannot be installed, and it is
/// gone when this value is dropped.
#[derive(Debug)]
pub struct Foreign(fs::File);

impl Foreign {
    /// Receives a binary whose hash must be `sha256`. Never runs it.
    ///
    /// # Errors
    /// If the transfer fails, or the hash differs.
    pub async fn receive(
        sha256: &str,
        body: impl Stream<Item = io::Result<Bytes>>,
    ) -> Result<Self, UpgradeError> {
        build::id_of(sha256).ok_or_else(|| UpgradeError::Malformed(sha256.to_owned()))?;
        let partial = Partial::begin(Role::Server).await?;
        write(&partial.path, body).await?;
        check_hash(&partial.path, sha256).await?;
        let file = fs::File::open(&partial.path);
        Ok(Self(file.map_err(UpgradeError::file("read", &partial.path))?))
    }

    /// The path at which this process can open the file, each time with its own offset.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.0.as_raw_fd()).into()
    }
}

/// The file that is being received. It is removed when this value is dropped, as when its request is cancelled.
struct Partial {
    path: PathBuf,
    _receiving: MutexGuard<'static, ()>,
}

impl Partial {
    async fn begin(role: Role) -> Result<Self, UpgradeError> {
        switch::installed_build(role)?;
        // The sender of an interrupted transfer may not have been noticed as gone yet.
        let locked = timeout(STALL, RECEIVING.lock()).await;
        Ok(Self {
            path: Path::new(layout::VERSIONS).join(format!(".{role}.partial")),
            _receiving: locked.map_err(|_| UpgradeError::Busy)?,
        })
    }
}

impl Drop for Partial {
    fn drop(&mut self) {
        drop(fs::remove_file(&self.path));
    }
}

async fn write(
    path: &Path,
    body: impl Stream<Item = io::Result<Bytes>>,
) -> Result<(), UpgradeError> {
    let failed = UpgradeError::file("write", path);
    let mut file = tokio::fs::File::create(path).await.map_err(failed)?;
    let (mut body, mut bytes) = (pin!(body), 0);
    let stalled = |_| UpgradeError::Receive(io::ErrorKind::TimedOut.into());
    while let Some(piece) = timeout(STALL, body.next()).await.map_err(stalled)? {
        let piece = piece.map_err(UpgradeError::Receive)?;
        bytes += piece.len();
        if bytes > BYTES_MAX {
            return Err(UpgradeError::Receive(io::ErrorKind::FileTooLarge.into()));
        }
        file.write_all(&piece).await.map_err(failed)?;
    }
    file.flush().await.map_err(failed)?;
    file.set_permissions(executable()).await.map_err(failed)?;
    file.sync_all().await.map_err(failed)
}

fn executable() -> fs::Permissions {
    fs::Permissions::from_mode(0o755)
}

/// Moves a checked binary to its path, durably.
fn publish(partial: &Path, path: &Path) -> io::Result<()> {
    let directory = path.parent().unwrap_or(path);
    fs::create_dir_all(directory)?;
    fs::set_permissions(directory, executable())?;
    fs::rename(partial, path)?;
    fs::File::open(directory)?.sync_all()?;
    fs::File::open(layout::VERSIONS)?.sync_all()
}

/// Checks an installed binary again, and returns its description.
///
/// # Errors
/// If the machine does not have that binary, or a check fails.
pub async fn describe(id: &str) -> Result<Description, UpgradeError> {
    if !build::is_id(id) {
        return Err(UpgradeError::Malformed(id.to_owned()));
    }
    check(&layout::binary(id), id).await
}

async fn check_hash(path: &Path, expected: &str) -> Result<(), UpgradeError> {
    let owned = path.to_owned();
    let hashed = spawn_blocking(move || build::sha256(&owned)).await;
    let hashed = hashed.unwrap_or_else(|error| Err(io::Error::other(error)));
    let found = hashed.map_err(UpgradeError::file("read", path))?;
    if !found.starts_with(expected) {
        let expected = expected.to_owned();
        return Err(UpgradeError::Checksum { expected, found });
    }
    Ok(())
}

/// Checks that a file's hash starts with `expected`, that it is an executable for this machine, and that it runs.
async fn check(path: &Path, expected: &str) -> Result<Description, UpgradeError> {
    check_hash(path, expected).await?;
    elf::check(path)?;
    let probe = || program::run(path, &[SUBCOMMAND, "describe"], PROBE_MAX);
    let printed = match probe().await {
        Err(error) if error.kind() == io::ErrorKind::ExecutableFileBusy => {
            sleep(BUSY_DELAY).await;
            probe().await
        }
        printed => printed,
    };
    let printed = printed.map_err(UpgradeError::Probe)?;
    serde_json::from_str(&printed).map_err(|error| UpgradeError::Probe(error.into()))
}

/// Refuses if a service of this machine is too old to be upgraded to this build. A running service calls this through
/// `describe`, so that the `skiff upgrade` of any version stops before it restarts a process.
///
/// # Errors
/// [`TooOld`].
pub async fn check_installed() -> Result<(), TooOld> {
    for role in [Role::Server, Role::Agent] {
        let printed = program::run(role.link(), &["--version"], PROBE_MAX).await;
        // A machine need not have both services.
        let printed = printed.unwrap_or_default();
        let version = printed.split_whitespace().nth(1).unwrap_or_default();
        compatibility::check(&format!("the installed {role}"), version)?;
    }
    Ok(())
}

/// The build ids of the installed binaries.
pub(crate) fn list() -> Vec<String> {
    let entries = fs::read_dir(layout::VERSIONS).into_iter().flatten();
    let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    let is_binary = |id: &String| build::is_id(id) && layout::binary(id).exists();
    names.filter(is_binary).collect()
}

/// The build id of the binary that a symbolic link points to.
pub(crate) fn linked(link: &Path) -> Option<String> {
    let target = fs::read_link(link).ok()?;
    let id = target.parent()?.file_name()?.to_str()?;
    build::is_id(id).then(|| id.to_owned())
}

/// Removes the binaries that no service runs or ran before, except `keep`.
pub(crate) fn prune(keep: &str) {
    let links = Role::ALL.map(|role| [role.link(), role.previous_link()]);
    let used: Vec<String> = links.iter().flatten().filter_map(|link| linked(link)).collect();
    for id in list() {
        if id != keep
            && !used.contains(&id)
            && let Err(error) = fs::remove_dir_all(Path::new(layout::VERSIONS).join(&id))
        {
            tracing::warn!(build = id, %error, "cannot remove an unused binary");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_with_another_hash_is_not_run() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("skiff");
        let pieces = ["a", "bc"].map(|piece| Ok(Bytes::from(piece)));
        write(&path, futures_util::stream::iter(pieces)).await.unwrap();
        let error = check(&path, &"0".repeat(64)).await.unwrap_err();
        assert!(error.to_string().contains("hash is ba7816bf8f01"), "{error}");
        let error = check(&path, "ba7816bf8f01").await.unwrap_err();
        assert!(matches!(error, UpgradeError::Elf(_)), "{error}");
    }
}
