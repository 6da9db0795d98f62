//! `skiff cluster restore`: offline, creates a new server's data directory from a backup.

use std::path::Path;

use skiff_backup::file::Keys;
use skiff_commands::admin::cluster::backup;
use skiff_commands::output::error::CliError;
use skiff_commands::output::print;
use skiff_control_plane::backup::recovery::{self, Restored};
use skiff_control_plane::backup::{Backup, StateDecoder};

use crate::args::{LogArgs, RestoreArgs};
use crate::log;

/// Runs `skiff cluster restore`.
pub(crate) fn run(args: &RestoreArgs) -> Result<(), CliError> {
    log::start(&LogArgs::from_env(), "warn");
    let failed = |source| CliError::process("cannot restore the backup", source);
    let given = args.pki.as_deref().map(given).transpose()?;
    let backup = backup::read::<StateDecoder>(&args.file, given.as_ref())?;
    let Some(revision) = backup.at.as_ref().map(|at| at.mark.revision) else {
        return Err(CliError::usage(ENCRYPTED_BACKUP_MESSAGE));
    };
    let keys = keys(&backup, given, args)?;
    let name = args.name.as_deref();
    let head = format!(
        "Restored the backup of {} at revision {} into {}",
        backup.header.time,
        revision,
        args.data_dir.display()
    );
    let margin = args.bump_revision;
    let restored = recovery::restore_into(&args.data_dir, backup, keys.as_ref(), name, margin)
        .map_err(failed)?;
    print::line(&head)?;
    print::line(&next_steps(args, &restored, keys.is_some()))
}

/// Error message for an encrypted backup when no key was given.
const ENCRYPTED_BACKUP_MESSAGE: &str = "the backup is encrypted with the cluster's CA key: pass --pki with the directory that contains ca.crt \
     and ca.key, or with a backup made with --with-keys";

/// Reads the CA certificate and key from a directory or from another backup.
fn given(path: &Path) -> Result<Keys, CliError> {
    if path.is_file() {
        let keys = backup::read::<StateDecoder>(path, None)?.keys;
        return keys.ok_or_else(|| {
            let path = path.display();
            CliError::Usage(format!(
                "the backup {path} contains no keys: it was made without --with-keys"
            ))
        });
    }
    recovery::read_keys(path).map_err(|source| {
        CliError::process("cannot read the CA certificate and key given with --pki", source)
    })
}

/// Chooses the CA of the restored cluster. `None` only with `--new-ca`.
fn keys(
    backup: &Backup,
    given: Option<Keys>,
    args: &RestoreArgs,
) -> Result<Option<Keys>, CliError> {
    if args.new_ca {
        return Ok(None);
    }
    let keys = given.or_else(|| backup.keys.clone());
    if keys.is_none() {
        return Err(CliError::usage(
            "the backup contains no keys: pass --pki with the directory that contains the cluster's \
                 ca.crt and ca.key, or create a new CA with --new-ca (every agent then needs a new token and \
                 every kubeconfig must be replaced)",
        ));
    }
    Ok(keys)
}

fn next_steps(args: &RestoreArgs, restored: &Restored, same_ca: bool) -> String {
    let dir = args.data_dir.display();
    let Restored { member, revision, objects } = restored;
    let ca = if same_ca {
        "The CA is unchanged: agents and kubeconfigs keep working if the server has an address that they \
             know. If the CA was rotated after the backup, agents need a new token and kubeconfigs must be \
             replaced. Nodes removed after the backup are back, with valid certificates: remove them again \
             with `skiff node remove`. Old join tokens are invalid; create new ones with `skiff token \
             create`."
    } else {
        "The first start creates a new CA. Containers keep running, but every agent needs a new token \
             (`skiff token create`) and every kubeconfig must be replaced. Old join tokens are invalid."
    };
    format!(
        "{objects} objects; the server is member {member}, resourceVersions continue at \
             {revision}\n{ca}\nMake sure that no server of the old cluster is running. Then start the new \
             one:\n  skiff server --data-dir {dir} --advertise HOST:PORT\nJoin other servers to it with empty \
             data directories; `skiff cluster add` on this machine prints the command."
    )
}
