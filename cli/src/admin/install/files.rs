//! The files of an installation. Each is written under another name, synced and renamed, so none is ever incomplete.

use std::fs::{self, File, OpenOptions, Permissions, TryLockError};
use std::io::{self, Read, Write as _};
use std::os::unix::fs::{
    MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown, symlink,
};
use std::path::{Path, PathBuf};

use ring::digest::{Context, SHA256};
use skiff_commands::client::connect::{ADMIN, INSTALLED_KUBECONFIG};
use skiff_commands::output::error::CliError;
use skiff_commands::output::print;
use skiff_util::layout::{self, Role};

use super::plan::{Existing, Service};
use super::systemd;
use crate::args::config;

/// The running binary. This path works even if its file has been replaced.
const OWN_BINARY: &str = "/proc/self/exe";
/// The directory that is locked against a second `install` or `uninstall`. Locking it
/// leaves no file behind.
const LOCKED: &str = "/run/systemd/system";
/// The `PATH` of systemd's services.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Finds a program where a service would.
pub(super) fn find_program(name: &str) -> Option<PathBuf> {
    PATH.split(':').map(|dir| Path::new(dir).join(name)).find(|path| path.is_file())
}

/// Excludes other runs of `install` and `uninstall` until the returned file is dropped.
pub(super) fn lock() -> Result<File, CliError> {
    let failed = CliError::file("lock", Path::new(LOCKED));
    let file = File::open(LOCKED).map_err(failed)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::Error(error)) => Err(failed(error)),
        Err(TryLockError::WouldBlock) => Err(CliError::usage(
            "another `skiff install` or `skiff uninstall` is running; wait for it to finish",
        )),
    }
}

/// A file next to a role's configuration file, with another extension.
pub(super) fn beside_config(role: Role, extension: &str) -> PathBuf {
    role.config().with_extension(extension)
}

/// Whether a directory holds a cluster's state or a node's identity.
pub(super) fn has_data(role: Role, directory: &Path) -> bool {
    let has = |name: &str| directory.join(name).exists();
    match role {
        Role::Server => has("member.json") || has("db"),
        Role::Agent => has("agent.pem"),
    }
}

/// Whether the role has a unit file that `skiff install` did not write.
pub(super) fn has_foreign_unit(role: Role) -> bool {
    fs::read_to_string(role.unit_file()).is_ok_and(|text| !text.starts_with(systemd::HEADER))
}

/// The previous contents of a role's settings and token; `None` if a file did not exist.
pub(super) struct Replaced {
    /// The role.
    pub role: Role,
    files: Vec<(PathBuf, Option<Vec<u8>>)>,
}

impl Replaced {
    /// Puts the previous contents back.
    pub(super) fn restore(&self) -> Result<(), CliError> {
        self.files.iter().try_for_each(|(path, bytes)| match bytes {
            Some(bytes) => write(path, bytes, 0o600),
            None => remove(path),
        })
    }
}

/// Writes a service's configuration file, its token and its environment.
pub(super) fn write_settings(service: &Service, existing: &Existing) -> Result<Replaced, CliError> {
    let role = service.role;
    let (file, token_file) = (role.config(), beside_config(role, "token"));
    let files = [&file, &token_file].map(|path| (path.clone(), fs::read(path).ok()));
    let mut settings = service.settings.clone();
    if let Some(token) = settings.take("token") {
        write(&token_file, format!("{token}\n").as_bytes(), 0o600)?;
        settings.set("token-file", token_file.to_string_lossy());
    }
    let variables = existing.running.iter().flat_map(|running| &running.environment);
    let lines: String =
        variables.map(|(name, value)| format!("{name}={}\n", print::quote(value))).collect();
    if !lines.is_empty() {
        write(&beside_config(role, "env"), lines.as_bytes(), 0o600)?;
    }
    if existing.stored.as_ref() != Some(&settings) {
        let old = config::read_text(&file).unwrap_or_default();
        let text = config::rewrite(role, &old, &settings);
        write(&file, text.as_bytes(), 0o600)?;
    }
    if role == Role::Server {
        let kubeconfig = service.data_dir().join(ADMIN);
        link(Path::new(INSTALLED_KUBECONFIG), &kubeconfig)?;
    }
    let files = files.into();
    Ok(Replaced { role, files })
}

/// Writes a role's unit files. One that was written by hand is saved in the configuration directory.
pub(super) fn write_unit(role: Role) -> Result<(), CliError> {
    let file = role.unit_file();
    if has_foreign_unit(role) {
        let copy = beside_config(role, "service.old");
        let text = fs::read(&file).map_err(CliError::file("read", &file))?;
        write(&copy, &text, 0o600)?;
        let (file, copy) = (file.display(), copy.display());
        print::note(&format!("Replacing {file}; the old file is {copy}"));
    }
    super::units::all(role).iter().try_for_each(|(path, text)| write(path, text.as_bytes(), 0o644))
}

/// Installs the running binary for a role. A service that has run keeps its binary: only `skiff upgrade` changes the
/// version, because it can roll back.
pub(super) fn install_binary(role: Role) -> Result<(), CliError> {
    let failed = CliError::file("read", Path::new(OWN_BINARY));
    let open = || File::open(OWN_BINARY).map_err(failed);
    let mut id = sha256(open()?).map_err(failed)?;
    id.truncate(layout::BUILD_ID_LENGTH);
    let binary = layout::binary(&id);
    if !has_started(role) || !role.link().exists() {
        if super::selinux::is_enabled() {
            let versions = Path::new(layout::VERSIONS);
            redirect(versions, Path::new(layout::SELINUX_VERSIONS))?;
        }
        if !binary.exists() {
            let copied =
                replace(&binary, 0o755, |to| io::copy(&mut File::open(OWN_BINARY)?, to).map(drop));
            copied.map_err(CliError::file("write", &binary))?;
        }
        link(&role.link(), &binary)?;
    } else if fs::canonicalize(role.link()).ok() != fs::canonicalize(&binary).ok() {
        print::note(&format!(
            "The {role} keeps its installed version; to change it, run `skiff upgrade FILE`"
        ));
    }
    let first = Role::ALL.into_iter().map(Role::link).find(|link| link.exists());
    link(Path::new(layout::COMMAND), &first.unwrap_or(binary))
}

/// Makes `directory` a link to `target`, unless it exists. Every version finds the binaries through such a link, and
/// those that it stores there inherit the SELinux label of `target`.
fn redirect(directory: &Path, target: &Path) -> Result<(), CliError> {
    if directory.exists() {
        return Ok(());
    }
    create_directory(target).map_err(CliError::file("create", target))?;
    link(directory, target)
}

/// The file with the [`fingerprint`] of the last successful start. It exists once the service has started.
fn applied_file(role: Role) -> PathBuf {
    role.link().with_extension("applied")
}

/// A hash of the files that a service reads when it starts.
fn fingerprint(role: Role) -> String {
    let files = [role.unit_file(), role.config(), beside_config(role, "env")];
    let contents = files.map(|file| fs::read(file).unwrap_or_default());
    sha256(contents.concat().as_slice()).unwrap_or_default()
}

/// Whether the service has ever started.
pub(super) fn has_started(role: Role) -> bool {
    applied_file(role).exists()
}

/// Whether the service's process was started with the current binary and files.
pub(super) fn is_applied(role: Role, pid: u32) -> bool {
    let binary = fs::read_link(format!("/proc/{pid}/exe")).ok();
    fs::read_to_string(applied_file(role)).is_ok_and(|applied| applied == fingerprint(role))
        && binary == fs::canonicalize(role.link()).ok()
}

/// Records that the service is about to restart, so that the next run restarts it if this one is interrupted.
pub(super) fn mark_unapplied(role: Role) -> Result<(), CliError> {
    if has_started(role) { write(&applied_file(role), b"", 0o600) } else { Ok(()) }
}

/// Records that the service has started with the current files.
pub(super) fn mark_applied(role: Role) -> Result<(), CliError> {
    write(&applied_file(role), fingerprint(role).as_bytes(), 0o600)
}

fn sha256(mut from: impl Read) -> io::Result<String> {
    let (mut hash, mut buffer) = (Context::new(&SHA256), vec![0; 1 << 16]);
    loop {
        match from.read(&mut buffer)? {
            0 => return Ok(hex::encode(hash.finish())),
            count => hash.update(buffer.get(..count).unwrap_or_default()),
        }
    }
}

fn write(path: &Path, bytes: &[u8], mode: u32) -> Result<(), CliError> {
    if fs::read(path).is_ok_and(|found| found == bytes) {
        return Ok(());
    }
    replace(path, mode, |file| file.write_all(bytes)).map_err(CliError::file("write", path))
}

/// Writes another program's file. One that exists keeps its owner and mode, and the links to it.
pub(super) fn rewrite(path: &Path, text: &str) -> io::Result<()> {
    let (path, old) = match fs::symlink_metadata(path) {
        Ok(_) => (fs::canonicalize(path)?, Some(fs::metadata(path)?)),
        Err(_) => (path.to_owned(), None),
    };
    replace(&path, old.as_ref().map_or(0o644, |old| old.mode() & 0o777), |file| {
        fchown(&*file, old.as_ref().map(|old| old.uid()), old.as_ref().map(|old| old.gid()))?;
        file.write_all(text.as_bytes())
    })
}

fn replace(
    path: &Path,
    mode: u32,
    fill: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    rename_into_place(path, |draft| {
        let mut options = OpenOptions::new();
        let mut file = options.write(true).create_new(true).mode(mode).open(draft)?;
        file.set_permissions(Permissions::from_mode(mode))?;
        fill(&mut file)?;
        file.sync_all()
    })
}

fn link(path: &Path, target: &Path) -> Result<(), CliError> {
    if fs::read_link(path).is_ok_and(|found| found == target) {
        return Ok(());
    }
    rename_into_place(path, |draft| symlink(target, draft)).map_err(CliError::file("link", path))
}

/// The name under which a file is written.
pub(super) fn draft_of(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".draft");
    name.into()
}

fn rename_into_place(path: &Path, create: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
    let (directory, draft) = (path.parent().unwrap_or(path), draft_of(path));
    create_directory(directory)?;
    // An interrupted run may have left a draft.
    fs::remove_file(&draft).ok();
    let placed = create(&draft).and_then(|()| fs::rename(&draft, path));
    if placed.is_err() {
        fs::remove_file(&draft).ok();
    }
    placed.and_then(|()| File::open(directory)?.sync_all())
}

/// Creates a directory and its parents, readable by all users whatever the umask is.
fn create_directory(directory: &Path) -> io::Result<()> {
    if directory.is_dir() {
        return Ok(());
    }
    directory.parent().map_or(Ok(()), create_directory)?;
    fs::create_dir(directory)?;
    fs::set_permissions(directory, Permissions::from_mode(0o755))
}

/// Removes a file, a link or a directory tree, if it exists.
pub(super) fn remove(path: &Path) -> Result<(), CliError> {
    let removed = match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) | Err(_) => fs::remove_file(path),
    };
    removed.map_err(CliError::file("remove", path))
}
